//! Cluster-wide settings. The planner defines their names. Only the setting that the catalog itself reads is checked
//! here.

use meridian_proto::Refusal;
use meridian_proto::catalog::{CatalogObjectKey, REPLICATION_FACTOR_DEFAULT};
use meridian_proto::command::Reply;
use meridian_proto::sqlstate::{INVALID_PARAMETER_VALUE, SYNTAX_ERROR};

use super::{Catalog, Outcome};

/// TimescaleDB's limit of the default replication factor.
const REPLICATION_FACTOR_MAX: u32 = 65_536;

impl Catalog {
    pub(super) fn default_factor(&self) -> u16 {
        self.setting(REPLICATION_FACTOR_DEFAULT).and_then(|value| value.parse().ok()).unwrap_or(1)
    }

    pub(super) fn set_setting(&mut self, name: String, value: Option<String>) -> Outcome {
        if name.is_empty() {
            return Err(Refusal::catalog(SYNTAX_ERROR, "zero-length delimited identifier"));
        }
        if let (REPLICATION_FACTOR_DEFAULT, Some(value)) = (name.as_str(), &value) {
            check_replication_factor(value)?;
        }
        if self.settings.get(&name) == value.as_ref() {
            return Ok(Reply::Done);
        }
        match value {
            Some(value) => self.settings.insert(name.clone(), value),
            None => self.settings.remove(&name),
        };
        self.changed.insert(CatalogObjectKey::Setting(name));
        Ok(Reply::Done)
    }
}

fn check_replication_factor(value: &str) -> Result<(), Refusal> {
    let name = REPLICATION_FACTOR_DEFAULT;
    match value.parse::<u32>() {
        Err(_) => Err(Refusal::catalog(
            INVALID_PARAMETER_VALUE,
            format!("invalid value for parameter \"{name}\": \"{value}\""),
        )),
        Ok(1..=REPLICATION_FACTOR_MAX) => Ok(()),
        Ok(factor) => {
            let range = format!("(1 .. {REPLICATION_FACTOR_MAX})");
            let message = format!("{factor} is outside the valid range for parameter \"{name}\" {range}");
            Err(Refusal::catalog(INVALID_PARAMETER_VALUE, message))
        }
    }
}
