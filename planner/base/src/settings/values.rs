//! Checks the values of parameters, and converts between their stored form and the form that clients see.

use meridian_pgtypes::{DateStyle, TextEncoding, TimeZone};
use meridian_proto::sqlstate::{CANT_CHANGE_RUNTIME_PARAM, INVALID_PARAMETER_VALUE, UNDEFINED_OBJECT};

use super::definition::{SettingType, SettingUnit};
use super::registry::{BY_NAME, IDENTITY};
use crate::error::SqlError;

/// Checks a value, and returns it in the form in which it is stored.
pub(super) fn check(key: &str, value: &str) -> Result<String, SqlError> {
    let Some(definition) = BY_NAME.get(key) else {
        // Names with a dot are free for clients.
        return if key.contains('.') { Ok(value.to_owned()) } else { Err(unrecognized(key)) };
    };
    let name = definition.name;
    match definition.kind {
        SettingType::Fixed if value == definition.default() && !IDENTITY.contains(&key) => Ok(value.to_owned()),
        SettingType::Fixed => Err(cannot_change(name)),
        SettingType::Bool => parse_bool(value).map(|on| if on { "on" } else { "off" }.to_owned()).ok_or_else(|| {
            SqlError::new(INVALID_PARAMETER_VALUE, format!("parameter \"{name}\" requires a Boolean value"))
        }),
        SettingType::Integer { min, max, unit } => {
            let number = parse_integer(value, unit).ok_or_else(|| invalid(name, value))?;
            if (min..=max).contains(&number) {
                return Ok(number.to_string());
            }
            let message = format!("{number} is outside the valid range for parameter \"{name}\" ({min} .. {max})");
            Err(SqlError::new(INVALID_PARAMETER_VALUE, message))
        }
        SettingType::Real { min, max } => match value.trim().parse::<f64>() {
            Ok(number) if (min..=max).contains(&number) => Ok(number.to_string()),
            _ => Err(invalid(name, value)),
        },
        SettingType::Enum(values) => check_enum(name, value, values),
        SettingType::Text => Ok(value.to_owned()),
        SettingType::TimeZone => {
            TimeZone::parse(value).map(|zone| zone.name().to_owned()).ok_or_else(|| invalid(name, value))
        }
        SettingType::DateStyle => Ok(date_style(value).to_string()),
        SettingType::Encoding => {
            let invalid = || format!("invalid value for parameter \"{name}\": \"{value}\"");
            Ok(TextEncoding::parse(value, invalid)?.name().to_owned())
        }
    }
}

/// Rejects a valid value whose guarantee Meridian does not give.
pub(super) fn check_supported(key: &str, value: String) -> Result<String, SqlError> {
    let locale = value.split('.').next().unwrap_or_default();
    let is_kept = match key {
        "array_nulls" => value == "on",
        "default_with_oids" => value == "off",
        "transaction_timeout" => value == "0",
        "backslash_quote" => value != "off",
        "default_table_access_method" => value == "heap",
        "password_encryption" => value != "md5",
        "lc_monetary" | "lc_numeric" => ["", "C", "POSIX"].contains(&locale),
        // The names of days and months are English.
        "lc_time" => ["", "C", "POSIX"].contains(&locale) || locale.starts_with("en_"),
        _ => true,
    };
    if is_kept { Ok(value) } else { Err(SqlError::unsupported(format!("{key} = \"{value}\" is not supported"))) }
}

fn check_enum(name: &str, value: &str, values: &[&str]) -> Result<String, SqlError> {
    if let Some(known) = values.iter().find(|known| known.eq_ignore_ascii_case(value)) {
        return Ok((*known).to_owned());
    }
    if name.ends_with("transaction_isolation") && value.eq_ignore_ascii_case("serializable") {
        return Err(SqlError::unsupported("isolation level SERIALIZABLE is not supported")
            .with_hint("REPEATABLE READ is snapshot isolation."));
    }
    // PostgreSQL accepts booleans for enums with the values on and off.
    if let Some(on) = parse_bool(value) {
        let word = if on { "on" } else { "off" };
        if values.contains(&word) {
            return Ok(word.to_owned());
        }
    }
    if name == "standard_conforming_strings" {
        return Err(SqlError::unsupported(format!("{name} can only be {}", values.join(" or "))));
    }
    Err(invalid(name, value).with_hint(format!("Available values: {}.", values.join(", "))))
}

/// Parses a boolean as PostgreSQL does: `on`, `off`, `true`, `false`, `yes`, `no`, `1`, `0`, and their unambiguous
/// prefixes.
#[must_use]
pub fn parse_bool(text: &str) -> Option<bool> {
    let text = text.trim().to_ascii_lowercase();
    let begins = |word: &str, least: usize| text.len() >= least && word.starts_with(&text);
    if text == "1" || begins("true", 1) || begins("yes", 1) || begins("on", 2) {
        Some(true)
    } else if text == "0" || begins("false", 1) || begins("no", 1) || begins("off", 2) {
        Some(false)
    } else {
        None
    }
}

/// Parses an integer with an optional unit. The result is in the parameter's own unit.
fn parse_integer(text: &str, unit: SettingUnit) -> Option<i64> {
    let text = text.trim();
    let digits = text.find(|c: char| !(c.is_ascii_digit() || c == '-' || c == '+' || c == '.')).unwrap_or(text.len());
    let number: f64 = text[..digits].parse().ok()?;
    let factor = match (unit, text[digits..].trim()) {
        (_, "") => 1.0,
        (SettingUnit::S, "us") => 0.000_001,
        (SettingUnit::S, "ms") => 0.001,
        (SettingUnit::S, "s") => 1.0,
        (SettingUnit::S, "min") => 60.0,
        (SettingUnit::S, "h") => 3600.0,
        (SettingUnit::S, "d") => 86_400.0,
        (SettingUnit::Ms, "us") => 0.001,
        (SettingUnit::Ms, "ms") => 1.0,
        (SettingUnit::Ms, "s") => 1000.0,
        (SettingUnit::Ms, "min") => 60_000.0,
        (SettingUnit::Ms, "h") => 3_600_000.0,
        (SettingUnit::Ms, "d") => 86_400_000.0,
        (SettingUnit::KiB, "B") => 1.0 / 1024.0,
        (SettingUnit::KiB, "kB") => 1.0,
        (SettingUnit::KiB, "MB") => 1024.0,
        (SettingUnit::KiB, "GB") => 1_048_576.0,
        (SettingUnit::KiB, "TB") => 1_073_741_824.0,
        _ => return None,
    };
    let value = (number * factor).round();
    (value.abs() < 9e15).then_some(value as i64)
}

/// The value in the largest unit that divides it, as PostgreSQL prints it.
pub(super) fn show_integer(raw: &str, unit: SettingUnit) -> String {
    let units: &[(i64, &str)] = match unit {
        SettingUnit::None => return raw.to_owned(),
        SettingUnit::S => &[(86_400, "d"), (3600, "h"), (60, "min"), (1, "s")],
        SettingUnit::Ms => &[(86_400_000, "d"), (3_600_000, "h"), (60_000, "min"), (1000, "s"), (1, "ms")],
        SettingUnit::KiB => &[(1_073_741_824, "TB"), (1_048_576, "GB"), (1024, "MB"), (1, "kB")],
    };
    match raw.parse::<i64>() {
        Ok(number) if number > 0 => {
            let fitting = units.iter().find(|(size, _)| number % size == 0);
            fitting.map_or_else(|| raw.to_owned(), |(size, name)| format!("{}{name}", number / size))
        }
        _ => raw.to_owned(),
    }
}

/// Parses a DateStyle that was already checked.
pub(super) fn date_style(value: &str) -> DateStyle {
    DateStyle::parse(value, DateStyle::default(), DateStyle::default()).unwrap_or_default()
}

pub(super) fn unrecognized(name: &str) -> SqlError {
    SqlError::new(UNDEFINED_OBJECT, format!("unrecognized configuration parameter \"{name}\""))
}

pub(super) fn cannot_change(name: &str) -> SqlError {
    SqlError::new(CANT_CHANGE_RUNTIME_PARAM, format!("parameter \"{name}\" cannot be changed"))
}

fn invalid(name: &str, value: &str) -> SqlError {
    SqlError::new(INVALID_PARAMETER_VALUE, format!("invalid value for parameter \"{name}\": \"{value}\""))
}
