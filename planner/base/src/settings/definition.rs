//! The definition of a parameter: its name, its default and the type of its values.

/// The type of a parameter, which determines how values are checked.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum SettingType {
    Bool,
    Integer {
        min: i64,
        max: i64,
        unit: SettingUnit,
    },
    Real {
        min: f64,
        max: f64,
    },
    Enum(&'static [&'static str]),
    Text,
    TimeZone,
    DateStyle,
    Encoding,
    /// A parameter that can be read but not set.
    Fixed,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum SettingUnit {
    None,
    S,
    Ms,
    KiB,
}

pub(super) struct SettingDefinition {
    pub name: &'static str,
    pub default: &'static str,
    pub kind: SettingType,
    /// Whether changes are reported to clients (ParameterStatus).
    pub reported: bool,
    /// Description in SHOW ALL.
    pub about: &'static str,
}

impl SettingDefinition {
    pub fn default(&self) -> &'static str {
        match self.name {
            "meridian.time_zone_rules" => &meridian_proto::zone::ZoneDatabase::get().version,
            _ => self.default,
        }
    }
}

pub(super) const INTEGER_MAX: i64 = i32::MAX as i64;

macro_rules! definitions {
    ($($name:literal = $default:literal, $kind:expr, $reported:literal, $about:literal;)*) => {
        &[$(SettingDefinition { name: $name, default: $default, kind: $kind, reported: $reported, about: $about },)*]
    };
}

pub(super) const fn integer(min: i64, max: i64, unit: SettingUnit) -> SettingType {
    SettingType::Integer { min, max, unit }
}
