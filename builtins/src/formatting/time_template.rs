//! Templates of times: keywords with modifiers, and the text between them.

/// The case in which a name is written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum LetterCase {
    Upper,
    Lower,
    /// `Monday`
    Capital,
}

/// A part of a time, as named by a keyword.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum TemplatePart {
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

impl TemplatePart {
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
pub(super) struct TemplateField {
    pub part: TemplatePart,
    pub letters: LetterCase,
    /// The keyword as in the template, without modifiers.
    pub keyword: String,
    /// `FM`: no blanks or zeros for padding.
    pub is_unpadded: bool,
    /// `TM`: names are not padded either.
    pub is_translated: bool,
    /// Set if `TH` or `th` follows.
    pub ordinal: Option<LetterCase>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum TemplateNode {
    Field(TemplateField),
    /// A blank or punctuation mark outside of quotes. When a text is parsed, it matches any other one, or nothing.
    Separator(char),
    Letter(char),
}

/// Keywords in capital letters. A keyword comes before its own prefixes.
const KEYWORDS: &[(&str, TemplatePart)] = &[
    ("A.D.", TemplatePart::Era { has_points: true }),
    ("A.M.", TemplatePart::HalfDay { has_points: true }),
    ("AD", TemplatePart::Era { has_points: false }),
    ("AM", TemplatePart::HalfDay { has_points: false }),
    ("B.C.", TemplatePart::Era { has_points: true }),
    ("BC", TemplatePart::Era { has_points: false }),
    ("CC", TemplatePart::Century),
    ("DAY", TemplatePart::DayName),
    ("DDD", TemplatePart::DayOfYear),
    ("DD", TemplatePart::Day),
    ("DY", TemplatePart::ShortDayName),
    ("D", TemplatePart::DayOfWeek),
    ("FF1", TemplatePart::Fraction(1)),
    ("FF2", TemplatePart::Fraction(2)),
    ("FF3", TemplatePart::Fraction(3)),
    ("FF4", TemplatePart::Fraction(4)),
    ("FF5", TemplatePart::Fraction(5)),
    ("FF6", TemplatePart::Fraction(6)),
    ("FX", TemplatePart::Exact),
    ("HH24", TemplatePart::Hour24),
    ("HH12", TemplatePart::Hour12),
    ("HH", TemplatePart::Hour12),
    ("IDDD", TemplatePart::IsoDayOfYear),
    ("ID", TemplatePart::IsoDayOfWeek),
    ("IW", TemplatePart::IsoWeek),
    ("IYYY", TemplatePart::IsoYear(4)),
    ("IYY", TemplatePart::IsoYear(3)),
    ("IY", TemplatePart::IsoYear(2)),
    ("I", TemplatePart::IsoYear(1)),
    ("J", TemplatePart::Julian),
    ("MI", TemplatePart::Minute),
    ("MM", TemplatePart::Month),
    ("MONTH", TemplatePart::MonthName),
    ("MON", TemplatePart::ShortMonthName),
    ("MS", TemplatePart::Millisecond),
    ("OF", TemplatePart::Offset),
    ("P.M.", TemplatePart::HalfDay { has_points: true }),
    ("PM", TemplatePart::HalfDay { has_points: false }),
    ("Q", TemplatePart::Quarter),
    ("RM", TemplatePart::RomanMonth),
    ("SSSSS", TemplatePart::SecondOfDay),
    ("SSSS", TemplatePart::SecondOfDay),
    ("SS", TemplatePart::Second),
    ("TZH", TemplatePart::ZoneHour),
    ("TZM", TemplatePart::ZoneMinute),
    ("TZ", TemplatePart::ZoneName),
    ("US", TemplatePart::Microsecond),
    ("WW", TemplatePart::Week),
    ("W", TemplatePart::WeekOfMonth),
    ("Y,YYY", TemplatePart::YearWithComma),
    ("YYYY", TemplatePart::Year(4)),
    ("YYY", TemplatePart::Year(3)),
    ("YY", TemplatePart::Year(2)),
    ("Y", TemplatePart::Year(1)),
];

pub(super) fn parse(template: &str) -> Vec<TemplateNode> {
    parse_noting_unquoted(template, &mut Vec::new())
}

/// `unquoted` gets the characters that stand outside of keywords and quotes.
pub(super) fn parse_noting_unquoted(template: &str, unquoted: &mut Vec<char>) -> Vec<TemplateNode> {
    let mut nodes = Vec::new();
    let mut rest = template;
    while !rest.is_empty() {
        let prefix = take_any(&mut rest, &["FM", "fm", "TM", "tm"]);
        if let Some(mut field) = take_field(&mut rest) {
            field.is_unpadded = prefix.is_some_and(|prefix| prefix.eq_ignore_ascii_case("FM"));
            field.is_translated = prefix.is_some() && !field.is_unpadded;
            nodes.push(TemplateNode::Field(field));
        } else if let Some(quoted) = rest.strip_prefix('"') {
            rest = take_quoted(quoted, &mut nodes);
        } else {
            // A backslash is an ordinary character unless a quote follows.
            rest = rest.strip_prefix('\\').filter(|behind| behind.starts_with('"')).unwrap_or(rest);
            let Some(letter) = rest.chars().next() else { break };
            rest = &rest[letter.len_utf8()..];
            unquoted.push(letter);
            nodes.push(if is_separator(letter) {
                TemplateNode::Separator(letter)
            } else {
                TemplateNode::Letter(letter)
            });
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

fn take_field(rest: &mut &str) -> Option<TemplateField> {
    let (part, keyword) = KEYWORDS.iter().find_map(|(keyword, part)| {
        let found = rest.get(..keyword.len()).filter(|found| found.eq_ignore_ascii_case(keyword))?;
        letters_of(found, *part).map(|letters| ((*part, letters), found))
    })?;
    *rest = &rest[keyword.len()..];
    let ordinal = match take_any(rest, &["TH", "th", "SP"]) {
        Some("TH") => Some(LetterCase::Upper),
        Some("th") => Some(LetterCase::Lower),
        _ => None,
    };
    let (part, letters) = part;
    Some(TemplateField {
        part,
        letters,
        keyword: keyword.to_owned(),
        is_unpadded: false,
        is_translated: false,
        ordinal,
    })
}

/// The case in which a keyword is written; `None` if that combination of letters is not allowed.
fn letters_of(keyword: &str, part: TemplatePart) -> Option<LetterCase> {
    let is_name = matches!(
        part,
        TemplatePart::DayName | TemplatePart::ShortDayName | TemplatePart::MonthName | TemplatePart::ShortMonthName
    );
    if !keyword.bytes().any(|byte| byte.is_ascii_lowercase()) {
        return Some(LetterCase::Upper);
    }
    if !keyword.bytes().any(|byte| byte.is_ascii_uppercase()) {
        return Some(LetterCase::Lower);
    }
    let is_capital = !keyword[1..].bytes().any(|byte| byte.is_ascii_uppercase());
    (is_name && is_capital).then_some(LetterCase::Capital)
}

/// Adds the text up to the closing quote, and returns the rest after it.
fn take_quoted<'a>(quoted: &'a str, nodes: &mut Vec<TemplateNode>) -> &'a str {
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
        nodes.push(TemplateNode::Letter(letter));
    }
    letters.as_str()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn shown(template: &str) -> String {
        let one = |node: &TemplateNode| match node {
            TemplateNode::Field(field) => format!("<{}>", field.keyword),
            TemplateNode::Separator(letter) => format!("[{letter}]"),
            TemplateNode::Letter(letter) => letter.to_string(),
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
