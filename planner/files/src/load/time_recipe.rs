//! The columns of which a load puts a time together. The table keeps them as the comment of that time, since the values
//! of a later file could suggest other columns, or another reading of them.

use serde_json::{Map, Value};

use super::time_parts::TimePart;

/// The parts of a time, with the names of their columns in the table.
pub(super) type TimeRecipe = Vec<(TimePart, String)>;

const COMMENT_START: &str = "meridian load computes this from ";
/// Tables keep these names, in the order of the parts.
const PART_NAMES: [(TimePart, &str); 21] = [
    (TimePart::Date, "date"),
    (TimePart::Period, "period"),
    (TimePart::Year, "year"),
    (TimePart::ShortYear, "YY"),
    (TimePart::Quarter, "quarter"),
    (TimePart::Month, "month"),
    (TimePart::Week, "ISO week"),
    (TimePart::Day, "day"),
    (TimePart::DayOfYear, "day of year"),
    (TimePart::MonthDayYear, "MMDDYYYY"),
    (TimePart::DayMonthYear, "DDMMYYYY"),
    (TimePart::CompactDate, "YYYYMMDD"),
    (TimePart::Span, "span"),
    (TimePart::Epoch, "epoch"),
    (TimePart::CompactTime, "YYYYMMDDHH"),
    (TimePart::Clock, "clock"),
    (TimePart::HourMinute, "HHMM"),
    (TimePart::HourMinuteSecond, "HHMMSS"),
    (TimePart::Hour, "hour"),
    (TimePart::Minute, "minute"),
    (TimePart::Second, "second"),
];

pub(super) fn to_comment(recipe: &TimeRecipe) -> String {
    let member = |(part, column): &(TimePart, String)| {
        let (_, name) = PART_NAMES.iter().find(|(named, _)| named == part).expect("each part has a name");
        ((*name).to_owned(), Value::from(column.as_str()))
    };
    format!("{COMMENT_START}{}", Value::Object(recipe.iter().map(member).collect()))
}

/// `None` for a comment that [`to_comment`] has not written.
pub(super) fn parse_comment(comment: &str) -> Option<TimeRecipe> {
    let members: Map<String, Value> = serde_json::from_str(comment.strip_prefix(COMMENT_START)?).ok()?;
    let column_of = |(part, name): &(TimePart, &str)| Some((*part, members.get(*name)?.as_str()?.to_owned()));
    let recipe: TimeRecipe = PART_NAMES.iter().filter_map(column_of).collect();
    (!recipe.is_empty() && recipe.len() == members.len()).then_some(recipe)
}

pub(super) fn has_clock(recipe: &TimeRecipe) -> bool {
    recipe.iter().any(|(part, _)| *part >= TimePart::Span)
}
