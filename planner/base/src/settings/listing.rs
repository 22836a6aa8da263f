//! The rows of `pg_settings`.

use super::definition::{SettingDefinition, SettingType, SettingUnit};
use super::inert::INERT;
use super::registry::{BY_NAME, all_definitions};
use super::{OF_SUPERUSERS, SessionSettings};

/// A row of `pg_settings`. Values are in the parameter's own unit.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SettingRow {
    pub name: &'static str,
    pub value: String,
    pub unit: Option<&'static str>,
    pub description: &'static str,
    /// False for a parameter that is accepted and ignored.
    pub has_effect: bool,
    /// `user` or `superuser` for a parameter that SET can change, `internal` for a fixed one.
    pub context: &'static str,
    pub kind: &'static str,
    /// Source of the current value.
    pub source: &'static str,
    pub limits: Option<(String, String)>,
    pub words: Option<&'static [&'static str]>,
    pub default: &'static str,
    /// Value to which RESET returns.
    pub at_start: String,
}

impl SessionSettings {
    pub fn listed(&self) -> Vec<SettingRow> {
        let mut listed: Vec<_> = all_definitions().map(|definition| self.list(definition)).collect();
        listed.sort_by_key(|setting| setting.name.to_ascii_lowercase());
        listed
    }

    fn list(&self, definition: &SettingDefinition) -> SettingRow {
        let key = definition.name.to_ascii_lowercase();
        let at_start = self.start.get(&key).cloned();
        let source = match (self.current.get(&key), &at_start) {
            (Some(_), _) => "session",
            (None, Some(_)) => "client",
            (None, None) => "default",
        };
        SettingRow {
            name: definition.name,
            value: self.raw(&key).to_owned(),
            unit: definition.kind.unit(),
            description: definition.about,
            has_effect: INERT.iter().all(|inert| inert.name != definition.name),
            context: match definition.kind {
                SettingType::Fixed => "internal",
                _ if OF_SUPERUSERS.contains(&definition.name) => "superuser",
                _ => "user",
            },
            kind: definition.kind.name(),
            source,
            limits: definition.kind.limits(),
            words: match definition.kind {
                SettingType::Enum(words) => Some(words),
                _ => None,
            },
            default: BY_NAME.get(&key).map_or("", |definition| definition.default()),
            at_start: at_start.unwrap_or_else(|| definition.default().to_owned()),
        }
    }
}

impl SettingType {
    fn name(self) -> &'static str {
        match self {
            Self::Bool => "bool",
            Self::Integer { .. } => "integer",
            Self::Real { .. } => "real",
            Self::Enum(_) => "enum",
            _ => "string",
        }
    }

    fn unit(self) -> Option<&'static str> {
        match self {
            Self::Integer { unit: SettingUnit::S, .. } => Some("s"),
            Self::Integer { unit: SettingUnit::Ms, .. } => Some("ms"),
            Self::Integer { unit: SettingUnit::KiB, .. } => Some("kB"),
            _ => None,
        }
    }

    fn limits(self) -> Option<(String, String)> {
        match self {
            Self::Integer { min, max, .. } => Some((min.to_string(), max.to_string())),
            Self::Real { min, max } => Some((min.to_string(), max.to_string())),
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_listed_parameter_says_where_its_value_is_from() {
        let mut settings = SessionSettings::new("meridian", &[("work_mem".to_owned(), "8MB".to_owned())]).unwrap();
        settings.set("statement_timeout", "1min", false).unwrap();
        let find = |name: &str| settings.listed().into_iter().find(|listed| listed.name == name).unwrap();
        let timeout = find("statement_timeout");
        assert_eq!((timeout.value.as_str(), timeout.unit, timeout.source), ("60000", Some("ms"), "session"));
        let memory = find("work_mem");
        assert_eq!((memory.value.as_str(), memory.default, memory.source), ("8192", "4096", "client"));
        assert_eq!(find("jit").source, "default");
    }
}
