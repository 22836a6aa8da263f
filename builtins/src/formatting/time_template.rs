//! Templates of times: keywords with modifiers, and the text between them.

/// The case in which a name is written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Letters {
    Upper,
    Lower,
    /// `Monday`
    Capital,
}

/// A part of a time, as named by a keyword.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Part {
    /// AM or PM, with points or without.
    HalfDay {
        has_points: bool,
    },
    /// AD or BC.
    Era {
        has_points: bool,
    },
    Century,
    DayName,
    ShortDayName,
    DayOfYear,
    Day,
    /// 1 is Sunday.
    DayOfWeek,
    /// Digits of the second's fraction.
    Fraction(u8),
    /// `FX`: the rest of the text must match the template exactly.
    Exact,
    Hour24,
    Hour12,
    IsoDayOfYear,
    /// 1 is Monday.
    IsoDayOfWeek,
    IsoWeek,
    /// Last digits of the ISO year, to which the ISO week belongs.
    IsoYear(u8),
    /// Days since 4714-11-24 BC.
    Julian,
    Minute,
    Month,
    MonthName,
    ShortMonthName,
    Millisecond,
    /// The zone's offset from UTC, such as `+05:30`.
    Offset,
    Quarter,
    RomanMonth,
    SecondOfDay,
    Second,
    ZoneHour,
    ZoneMinute,
    ZoneName,
    Microsecond,
    /// Week of the year, in periods of seven days from January 1 on.
    Week,
    WeekOfMonth,
    /// Year with a comma, such as `2,024`.
    YearWithComma,
    /// The last digits of the year.
    Year(u8),
}

impl Part {
    /// Whether the text of this part consists of digits. A number before it must then not consume them.
    pub(super) fn is_digits(self) -> bool {
        !matches!(
            self,
            Self::HalfDay { .. }
                | Self::Era { .. }
                | Self::DayName
                | Self::ShortDayName
                | Self::Exact
                | Self::MonthName
                | Self::ShortMonthName
                | Self::Offset
                | Self::RomanMonth
                | Self::ZoneHour
                | Self::ZoneName
        )
    }
}

/// A keyword of a template.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Field {
    pub part: Part,
    pub letters: Letters,
    /// The keyword as in the template, without modifiers.
    pub keyword: String,
    /// `FM`: no blanks or zeros for padding.
    pub is_unpadded: bool,
    /// `TM`: names are not padded either.
    pub is_translated: bool,
    /// Set if `TH` or `th` follows.
    pub ordinal: Option<Letters>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Node {
    Field(Field),
    /// A blank or punctuation mark outside of quotes. When a text is parsed, it matches any other one, or nothing.
    Separator(char),
    Letter(char),
}

/// Keywords in capital letters. A keyword comes before its own prefixes.
const KEYWORDS: &[(&str, Part)] = &[
    ("A.D.", Part::Era { has_points: true }),
    ("A.M.", Part::HalfDay { has_points: true }),
    ("AD", Part::Era { has_points: false }),
    ("AM", Part::HalfDay { has_points: false }),
    ("B.C.", Part::Era { has_points: true }),
    ("BC", Part::Era { has_points: false }),
    ("CC", Part::Century),
    ("DAY", Part::DayName),
    ("DDD", Part::DayOfYear),
    ("DD", Part::Day),
    ("DY", Part::ShortDayName),
    ("D", Part::DayOfWeek),
    ("FF1", Part::Fraction(1)),
    ("FF2", Part::Fraction(2)),
    ("FF3", Part::Fraction(3)),
    ("FF4", Part::Fraction(4)),
    ("FF5", Part::Fraction(5)),
    ("FF6", Part::Fraction(6)),
    ("FX", Part::Exact),
    ("HH24", Part::Hour24),
    ("HH12", Part::Hour12),
    ("HH", Part::Hour12),
    ("IDDD", Part::IsoDayOfYear),
    ("ID", Part::IsoDayOfWeek),
    ("IW", Part::IsoWeek),
    ("IYYY", Part::IsoYear(4)),
    ("IYY", Part::IsoYear(3)),
    ("IY", Part::IsoYear(2)),
    ("I", Part::IsoYear(1)),
    ("J", Part::Julian),
    ("MI", Part::Minute),
    ("MM", Part::Month),
    ("MONTH", Part::MonthName),
    ("MON", Part::ShortMonthName),
    ("MS", Part::Millisecond),
    ("OF", Part::Offset),
    ("P.M.", Part::HalfDay { has_points: true }),
    ("PM", Part::HalfDay { has_points: false }),
    ("Q", Part::Quarter),
    ("RM", Part::RomanMonth),
    ("SSSSS", Part::SecondOfDay),
    ("SSSS", Part::SecondOfDay),
    ("SS", Part::Second),
    ("TZH", Part::ZoneHour),
    ("TZM", Part::ZoneMinute),
    ("TZ", Part::ZoneName),
    ("US", Part::Microsecond),
    ("WW", Part::Week),
    ("W", Part::WeekOfMonth),
    ("Y,YYY", Part::YearWithComma),
    ("YYYY", Part::Year(4)),
    ("YYY", Part::Year(3)),
    ("YY", Part::Year(2)),
    ("Y", Part::Year(1)),
];

pub(super) fn parse(template: &str) -> Vec<Node> {
    let mut nodes = Vec::new();
    let mut rest = template;
    while !rest.is_empty() {
        let prefix = take_any(&mut rest, &["FM", "fm", "TM", "tm"]);
        if let Some(mut field) = take_field(&mut rest) {
            field.is_unpadded = prefix.is_some_and(|prefix| prefix.eq_ignore_ascii_case("FM"));
            field.is_translated = prefix.is_some() && !field.is_unpadded;
            nodes.push(Node::Field(field));
        } else if let Some(quoted) = rest.strip_prefix('"') {
            rest = take_quoted(quoted, &mut nodes);
        } else {
            // A backslash is an ordinary character unless a quote follows.
            rest = rest.strip_prefix('\\').filter(|behind| behind.starts_with('"')).unwrap_or(rest);
            let Some(letter) = rest.chars().next() else { break };
            rest = &rest[letter.len_utf8()..];
            nodes.push(if is_separator(letter) { Node::Separator(letter) } else { Node::Letter(letter) });
        }
    }
    nodes
}

/// Whether the character is a blank or an ASCII punctuation mark.
pub(super) fn is_separator(letter: char) -> bool {
    is_blank(letter) || letter.is_ascii_punctuation()
}

/// Whether the character is white space in C.
pub(super) fn is_blank(letter: char) -> bool {
    matches!(letter, ' ' | '\t'..='\r')
}

fn take_any<'a>(rest: &mut &'a str, words: &[&str]) -> Option<&'a str> {
    let word = words.iter().find(|word| rest.starts_with(**word))?;
    let (found, behind) = rest.split_at(word.len());
    *rest = behind;
    Some(found)
}

fn take_field(rest: &mut &str) -> Option<Field> {
    let (part, keyword) = KEYWORDS.iter().find_map(|(keyword, part)| {
        let found = rest.get(..keyword.len()).filter(|found| found.eq_ignore_ascii_case(keyword))?;
        letters_of(found, *part).map(|letters| ((*part, letters), found))
    })?;
    *rest = &rest[keyword.len()..];
    let ordinal = match take_any(rest, &["TH", "th", "SP"]) {
        Some("TH") => Some(Letters::Upper),
        Some("th") => Some(Letters::Lower),
        _ => None,
    };
    let (part, letters) = part;
    Some(Field { part, letters, keyword: keyword.to_owned(), is_unpadded: false, is_translated: false, ordinal })
}

/// The case in which a keyword is written; `None` if that combination of letters is not allowed.
fn letters_of(keyword: &str, part: Part) -> Option<Letters> {
    let is_name = matches!(part, Part::DayName | Part::ShortDayName | Part::MonthName | Part::ShortMonthName);
    if !keyword.bytes().any(|byte| byte.is_ascii_lowercase()) {
        return Some(Letters::Upper);
    }
    if !keyword.bytes().any(|byte| byte.is_ascii_uppercase()) {
        return Some(Letters::Lower);
    }
    let is_capital = !keyword[1..].bytes().any(|byte| byte.is_ascii_uppercase());
    (is_name && is_capital).then_some(Letters::Capital)
}

/// Adds the text up to the closing quote, and returns the rest after it.
fn take_quoted<'a>(quoted: &'a str, nodes: &mut Vec<Node>) -> &'a str {
    let mut letters = quoted.chars();
    while let Some(mut letter) = letters.next() {
        if letter == '"' {
            break;
        }
        if letter == '\\'
            && let Some(escaped) = letters.next()
        {
            letter = escaped;
        }
        nodes.push(Node::Letter(letter));
    }
    letters.as_str()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn shown(template: &str) -> String {
        let one = |node: &Node| match node {
            Node::Field(field) => format!("<{}>", field.keyword),
            Node::Separator(letter) => format!("[{letter}]"),
            Node::Letter(letter) => letter.to_string(),
        };
        parse(template).iter().map(one).collect()
    }

    #[test]
    fn the_longest_keyword_is_taken() {
        assert_eq!(shown("YYYY-MM-DD HH24:MI:SS.US"), "<YYYY>[-]<MM>[-]<DD>[ ]<HH24>[:]<MI>[:]<SS>[.]<US>");
        assert_eq!(shown("DDDIDDDIW"), "<DDD><IDDD><IW>");
        assert_eq!(shown("Day DaY day"), "<Day>[ ]<D>a<Y>[ ]<day>");
    }

    #[test]
    fn quoted_text_is_no_keyword() {
        assert_eq!(shown(r#""Day \"D\"" D\"x\y"#), r#"Day "D"[ ]<D>["]x[\]<y>"#);
        assert_eq!(shown("FMxY"), "x<Y>");
    }
}
