//! Times as SQL/JSON paths have them. A text must match its template exactly, and the template decides the type.

use std::cmp::Ordering;
use std::fmt;
use std::sync::LazyLock;
use std::time::{SystemTime, UNIX_EPOCH};

use datafusion::common::Result;
use meridian_types::calendar::date_of;
use meridian_types::sqlstate::{FEATURE_NOT_SUPPORTED, INVALID_DATETIME_FORMAT};
use meridian_types::time::{US_PER_DAY, US_PER_SECOND};
use meridian_types::zone::ZoneRules;

use super::time_reading::read_exactly;
use super::time_template::{TemplateNode, TemplatePart, parse, parse_noting_unquoted};
use crate::failures::function_error;

/// The characters that may stand between the fields of a template without quotes.
const SEPARATORS: &str = "-./,':; ";
const SECONDS_PER_DAY: i64 = 86_400;

/// A date, a time of day or a timestamp. The last two may have a zone.
#[derive(Clone, Copy, Debug)]
pub(crate) struct StandardTime {
    /// Days since 1970-01-01.
    days: Option<i64>,
    /// The local time of day.
    us: Option<i64>,
    /// Seconds east of Greenwich.
    offset_s: Option<i64>,
}

pub(crate) struct StandardTemplate {
    nodes: Vec<TemplateNode>,
}

/// The part of a time that a field of a template gives.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Component {
    Date,
    Time,
    Zone,
}

impl StandardTemplate {
    pub(crate) fn try_new(template: &str) -> Result<Self> {
        let mut unquoted = Vec::new();
        let nodes = parse_noting_unquoted(template, &mut unquoted);

        if let Some(wrong) = unquoted.into_iter().find(|letter| !SEPARATORS.contains(*letter)) {
            let message = format!("invalid datetime format separator: \"{wrong}\"");
            return Err(function_error(INVALID_DATETIME_FORMAT, message));
        }
        Ok(Self { nodes })
    }

    pub(crate) fn read(&self, text: &str) -> Result<StandardTime> {
        let parsed = read_exactly(text, &self.nodes)?;

        let has_date = self.has(Component::Date);
        let has_time = self.has(Component::Time);
        if self.has(Component::Zone) && !has_time {
            return Err(function_error(INVALID_DATETIME_FORMAT, "datetime format is zoned but not timed"));
        }
        if !has_date && !has_time {
            return Err(function_error(INVALID_DATETIME_FORMAT, "datetime format is not dated and not timed"));
        }

        if has_date && has_time {
            parsed.timestamp(ZoneRules::UTC)?;
        } else if has_date {
            parsed.date(text)?;
        }

        // A rounded fraction can reach the end of the day.
        let carried_days = if has_date { parsed.us / US_PER_DAY } else { 0 };
        Ok(StandardTime {
            days: has_date.then_some(parsed.days + carried_days),
            us: has_time.then_some(parsed.us - carried_days * US_PER_DAY),
            offset_s: parsed.offset_seconds,
        })
    }

    fn has(&self, component: Component) -> bool {
        let gives_it = |node: &TemplateNode| match node {
            TemplateNode::Field(field) => component_of(field.part) == Some(component),
            _ => false,
        };
        self.nodes.iter().any(gives_it)
    }
}

impl StandardTime {
    /// Reads a text in one of the forms of ISO 8601.
    pub(crate) fn recognize(text: &str) -> Option<Self> {
        static TEMPLATES: LazyLock<Vec<StandardTemplate>> = LazyLock::new(iso_templates);
        TEMPLATES.iter().find_map(|template| template.read(text).ok())
    }

    pub(crate) fn type_name(self) -> &'static str {
        match (self.days, self.us, self.offset_s) {
            (_, None, _) => "date",
            (None, _, None) => "time without time zone",
            (None, _, Some(_)) => "time with time zone",
            (Some(_), _, None) => "timestamp without time zone",
            (Some(_), _, Some(_)) => "timestamp with time zone",
        }
    }

    /// `None` if only one of the two has a date. If only one has a zone, the other needs `zone`.
    pub(crate) fn compare(self, other: Self, zone: Option<ZoneRules>) -> Result<Option<Ordering>> {
        if self.days.is_some() != other.days.is_some() {
            return Ok(None);
        }
        if self.offset_s.is_none() && other.offset_s.is_none() {
            return Ok(Some(self.local_us().cmp(&other.local_us())));
        }
        Ok(Some(self.utc_key(zone)?.cmp(&other.utc_key(zone)?)))
    }

    fn local_us(self) -> i128 {
        i128::from(self.days.unwrap_or(0)) * i128::from(US_PER_DAY) + i128::from(self.us.unwrap_or(0))
    }

    /// Times of day that are the same in UTC sort from east to west. Such timestamps are equal.
    fn utc_key(self, zone: Option<ZoneRules>) -> Result<(i128, i64)> {
        let offset_s = match (self.offset_s, zone) {
            (Some(offset_s), _) => offset_s,
            (None, Some(zone)) => {
                let midnight_s = self.days.unwrap_or_else(today) * SECONDS_PER_DAY;
                zone.offset_s_at_local(midnight_s + self.us.unwrap_or(0) / US_PER_SECOND).into()
            }
            (None, None) => {
                let name = self.type_name();
                let message = format!("cannot convert value from {name} to a zoned type without time zone usage");
                return Err(function_error(FEATURE_NOT_SUPPORTED, message));
            }
        };

        let utc_us = self.local_us() - i128::from(offset_s * US_PER_SECOND);
        Ok((utc_us, if self.days.is_some() { 0 } else { -offset_s }))
    }
}

/// The form that times have in JSON.
impl fmt::Display for StandardTime {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let date = self.days.map(date_of);
        if let Some((year, month, day)) = date {
            write!(out, "{:04}-{month:02}-{day:02}", if year > 0 { year } else { 1 - year })?;
        }

        if let Some(us) = self.us {
            let separator = if date.is_some() { "T" } else { "" };
            let seconds = us / US_PER_SECOND;
            write!(out, "{separator}{:02}:{:02}:{:02}", seconds / 3600, seconds / 60 % 60, seconds % 60)?;
            out.write_str(format!(".{:06}", us % US_PER_SECOND).trim_end_matches('0').trim_end_matches('.'))?;
        }

        if let Some(offset_s) = self.offset_s {
            let sign = if offset_s < 0 { '-' } else { '+' };
            write!(out, "{sign}{:02}:{:02}", offset_s.abs() / 3600, offset_s.abs() / 60 % 60)?;
        }

        if date.is_some_and(|(year, ..)| year <= 0) {
            out.write_str(" BC")?;
        }
        Ok(())
    }
}

fn iso_templates() -> Vec<StandardTemplate> {
    let mut templates = vec!["YYYY-MM-DD".to_owned()];
    for date in ["", "YYYY-MM-DD ", "YYYY-MM-DD\"T\""] {
        for zone in ["TZH:TZM", "TZH", ""] {
            for fraction in [".US", ""] {
                templates.push(format!("{date}HH24:MI:SS{fraction}{zone}"));
            }
        }
    }
    templates.iter().map(|template| StandardTemplate { nodes: parse(template) }).collect()
}

fn component_of(part: TemplatePart) -> Option<Component> {
    use TemplatePart::{Fraction, HalfDay, Hour12, Hour24, Microsecond, Millisecond, Minute, Second, SecondOfDay};
    use TemplatePart::{Offset, ZoneHour, ZoneMinute, ZoneName};

    match part {
        TemplatePart::Exact => None,
        Fraction(_) | HalfDay { .. } | Hour12 | Hour24 | Microsecond | Millisecond | Minute | Second | SecondOfDay => {
            Some(Component::Time)
        }
        Offset | ZoneHour | ZoneMinute | ZoneName => Some(Component::Zone),
        _ => Some(Component::Date),
    }
}

/// Days since 1970-01-01. A time of day without a date gets the offset that its zone has today.
fn today() -> i64 {
    let now_s = SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |since| since.as_secs());
    now_s as i64 / SECONDS_PER_DAY
}
