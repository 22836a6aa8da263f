//! DateStyle: the form in which dates are written, and the order of day, month and year.

use std::fmt;

use meridian_proto::sqlstate::INVALID_PARAMETER_VALUE;

use crate::error::ValueError;

/// A value of the parameter `DateStyle`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DateStyle {
    pub form: DateForm,
    pub order: DateOrder,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum DateForm {
    /// `2024-12-31 23:59:00+01`
    #[default]
    Iso,
    /// `12/31/2024 23:59:00 CET`
    Sql,
    /// `Tue Dec 31 23:59:00 2024 CET`
    Postgres,
    /// `31.12.2024 23:59:00 CET`
    German,
}

/// The order of the numbers in a date that is ambiguous.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum DateOrder {
    #[default]
    Mdy,
    Dmy,
    Ymd,
}

/// The form and the order, as far as a value names them.
#[derive(Default)]
struct PartialDateStyle {
    form: Option<DateForm>,
    order: Option<DateOrder>,
}

impl DateStyle {
    /// Parses a value for SET. A part that is not named keeps its value from `before`, or gets the one from `default`
    /// after the word `DEFAULT`.
    pub fn parse(text: &str, before: Self, default: Self) -> Result<Self, ValueError> {
        let invalid = |detail: String| {
            let message = format!("invalid value for parameter \"DateStyle\": \"{text}\"");
            ValueError::new(INVALID_PARAMETER_VALUE, message).with_detail(detail)
        };
        let mut named = PartialDateStyle::default();
        let (mut rest, mut has_conflict) = (before, false);
        for word in text.split(',').map(|word| word.trim().trim_matches('"')).filter(|word| !word.is_empty()) {
            if word.eq_ignore_ascii_case("default") {
                rest = default;
                continue;
            }
            let (form, order) = form_of(word).map(|form| (Some(form), None)).unwrap_or((None, order_of(word)));
            if form.is_none() && order.is_none() {
                return Err(invalid(format!("Unrecognized key word: \"{}\".", word.to_ascii_lowercase())));
            }
            has_conflict |= conflicts(named.form, form) || conflicts(named.order, order);
            named = PartialDateStyle { form: form.or(named.form), order: order.or(named.order) };
        }
        if has_conflict {
            return Err(invalid("Conflicting \"datestyle\" specifications.".to_owned()));
        }
        // German dates begin with the day unless another order is named.
        let order = named.order.or((named.form == Some(DateForm::German)).then_some(DateOrder::Dmy));
        Ok(Self { form: named.form.unwrap_or(rest.form), order: order.unwrap_or(rest.order) })
    }

    /// Whether the day precedes the month.
    pub(crate) fn is_day_first(self) -> bool {
        self.order == DateOrder::Dmy
    }
}

fn conflicts<T: PartialEq>(before: Option<T>, now: Option<T>) -> bool {
    now.is_some() && before.is_some() && before != now
}

fn begins_with(word: &str, beginning: &str) -> bool {
    word.get(..beginning.len()).is_some_and(|start| start.eq_ignore_ascii_case(beginning))
}

fn form_of(word: &str) -> Option<DateForm> {
    match word.to_ascii_uppercase().as_str() {
        "ISO" => Some(DateForm::Iso),
        "SQL" => Some(DateForm::Sql),
        "GERMAN" => Some(DateForm::German),
        _ => begins_with(word, "POSTGRES").then_some(DateForm::Postgres),
    }
}

fn order_of(word: &str) -> Option<DateOrder> {
    match word.to_ascii_uppercase().as_str() {
        "YMD" => Some(DateOrder::Ymd),
        "DMY" => Some(DateOrder::Dmy),
        "MDY" | "US" => Some(DateOrder::Mdy),
        _ if begins_with(word, "EURO") => Some(DateOrder::Dmy),
        _ => begins_with(word, "NONEURO").then_some(DateOrder::Mdy),
    }
}

/// Writes the value as SHOW does: `ISO, MDY`.
impl fmt::Display for DateStyle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let form = match self.form {
            DateForm::Iso => "ISO",
            DateForm::Sql => "SQL",
            DateForm::Postgres => "Postgres",
            DateForm::German => "German",
        };
        let order = match self.order {
            DateOrder::Mdy => "MDY",
            DateOrder::Dmy => "DMY",
            DateOrder::Ymd => "YMD",
        };
        write!(f, "{form}, {order}")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parts_that_are_not_named_stay() {
        let check = |text: &str, expected: &str| {
            let before = DateStyle { form: DateForm::Sql, order: DateOrder::Ymd };
            let style = DateStyle::parse(text, before, DateStyle::default()).unwrap();
            assert_eq!(style.to_string(), expected, "{text}");
        };
        check("ISO, DMY", "ISO, DMY");
        check("dmy", "SQL, DMY");
        check("postgresql", "Postgres, YMD");
        check("german", "German, DMY");
        check("MDY, German", "German, MDY");
        check("European", "SQL, DMY");
        check("NonEuropean", "SQL, MDY");
        check("default", "ISO, MDY");
        check("DEFAULT, DMY", "ISO, DMY");
        check("\"ISO\"", "ISO, YMD");
    }

    #[test]
    fn unknown_and_contradictory_words_are_rejected() {
        let detail = |text: &str| {
            let rejected = DateStyle::parse(text, DateStyle::default(), DateStyle::default()).unwrap_err();
            assert_eq!(rejected.sqlstate, "22023");
            rejected.detail.unwrap()
        };
        assert_eq!(detail("ISO, XYZ"), "Unrecognized key word: \"xyz\".");
        assert_eq!(detail("DMY, MDY"), "Conflicting \"datestyle\" specifications.");
        assert_eq!(detail("SQL, ISO"), "Conflicting \"datestyle\" specifications.");
    }
}
