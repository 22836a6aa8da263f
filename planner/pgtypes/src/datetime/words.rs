//! The words of date and interval literals. Only their first ten letters count.

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum DateKeyword {
    /// `at` and `on`, which are ignored.
    Ignored,
    Now,
    Today,
    Tomorrow,
    Yesterday,
    Epoch,
    Infinity,
    NegInfinity,
    /// `allballs`: midnight UTC.
    AllBalls,
    Month(i64),
    DayOfWeek,
    Am,
    Pm,
    Ad,
    Bc,
    /// `dst` after a zone, which moves it one hour further east.
    SummerTime,
    /// The meaning of the next number, as in `y2001m02d04`.
    Label(FieldLabel),
    /// `t` before a time.
    IsoTime,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum FieldLabel {
    Year,
    Month,
    Day,
    Hour,
    Minute,
    Second,
    Julian,
    Time,
    /// Words that date literals cannot use: `dow`, `isoyear`.
    Unusable,
}

/// Number of letters that distinguish words.
const LETTERS: usize = 10;

fn shortened(word: &str) -> &str {
    word.get(..LETTERS).unwrap_or(word)
}

pub(super) fn date_word(word: &str) -> Option<DateKeyword> {
    Some(match shortened(word) {
        "at" | "on" => DateKeyword::Ignored,
        "now" => DateKeyword::Now,
        "today" => DateKeyword::Today,
        "tomorrow" => DateKeyword::Tomorrow,
        "yesterday" => DateKeyword::Yesterday,
        "epoch" => DateKeyword::Epoch,
        "infinity" => DateKeyword::Infinity,
        "-infinity" => DateKeyword::NegInfinity,
        "allballs" => DateKeyword::AllBalls,
        "jan" | "january" => DateKeyword::Month(1),
        "feb" | "february" => DateKeyword::Month(2),
        "mar" | "march" => DateKeyword::Month(3),
        "apr" | "april" => DateKeyword::Month(4),
        "may" => DateKeyword::Month(5),
        "jun" | "june" => DateKeyword::Month(6),
        "jul" | "july" => DateKeyword::Month(7),
        "aug" | "august" => DateKeyword::Month(8),
        "sep" | "sept" | "september" => DateKeyword::Month(9),
        "oct" | "october" => DateKeyword::Month(10),
        "nov" | "november" => DateKeyword::Month(11),
        "dec" | "december" => DateKeyword::Month(12),
        "sun" | "sunday" | "mon" | "monday" | "tue" | "tues" | "tuesday" | "wed" | "weds" | "wednesday" | "thu"
        | "thur" | "thurs" | "thursday" | "fri" | "friday" | "sat" | "saturday" => DateKeyword::DayOfWeek,
        "am" => DateKeyword::Am,
        "pm" => DateKeyword::Pm,
        "ad" => DateKeyword::Ad,
        "bc" => DateKeyword::Bc,
        "dst" => DateKeyword::SummerTime,
        "y" => DateKeyword::Label(FieldLabel::Year),
        "m" => DateKeyword::Label(FieldLabel::Month),
        "d" => DateKeyword::Label(FieldLabel::Day),
        "h" => DateKeyword::Label(FieldLabel::Hour),
        "mm" => DateKeyword::Label(FieldLabel::Minute),
        "s" => DateKeyword::Label(FieldLabel::Second),
        "j" | "jd" | "julian" => DateKeyword::Label(FieldLabel::Julian),
        "dow" | "doy" | "isodow" | "isoyear" => DateKeyword::Label(FieldLabel::Unusable),
        "t" => DateKeyword::IsoTime,
        _ => return None,
    })
}

pub(super) fn is_date_word(word: &str) -> bool {
    date_word(word).is_some()
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum IntervalLiteralUnit {
    Microsecond,
    Millisecond,
    Second,
    Minute,
    Hour,
    Day,
    Week,
    Month,
    Year,
    Decade,
    Century,
    Millennium,
}

pub(super) fn interval_unit(word: &str) -> Option<IntervalLiteralUnit> {
    Some(match shortened(word) {
        "us" | "usec" | "usecs" | "usecond" | "useconds" | "microsecon" => IntervalLiteralUnit::Microsecond,
        "ms" | "msec" | "msecs" | "msecond" | "mseconds" | "millisecon" => IntervalLiteralUnit::Millisecond,
        "s" | "sec" | "secs" | "second" | "seconds" => IntervalLiteralUnit::Second,
        "m" | "min" | "mins" | "minute" | "minutes" => IntervalLiteralUnit::Minute,
        "h" | "hr" | "hrs" | "hour" | "hours" => IntervalLiteralUnit::Hour,
        "d" | "day" | "days" => IntervalLiteralUnit::Day,
        "w" | "week" | "weeks" => IntervalLiteralUnit::Week,
        "mon" | "mons" | "month" | "months" => IntervalLiteralUnit::Month,
        "y" | "yr" | "yrs" | "year" | "years" => IntervalLiteralUnit::Year,
        "dec" | "decs" | "decade" | "decades" => IntervalLiteralUnit::Decade,
        "c" | "cent" | "century" | "centuries" => IntervalLiteralUnit::Century,
        "mil" | "mils" | "millennium" | "millennia" => IntervalLiteralUnit::Millennium,
        _ => return None,
    })
}
