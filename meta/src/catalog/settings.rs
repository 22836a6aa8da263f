//! Cluster-wide settings. The planner defines their names. Only the setting that the catalog itself reads is checked
//! here.

use meridian_proto::Rejection;
use meridian_proto::catalog::{CatalogObjectKey, REPLICATION_FACTOR_DEFAULT};
use meridian_proto::command::CommandReply;
use meridian_proto::database::bucket_setting;
use meridian_proto::release::ClusterVersion;
use meridian_proto::sqlstate::{INVALID_PARAMETER_VALUE, SYNTAX_ERROR};
use meridian_proto::time_index::RESTORE_POINT_PREFIX;

use super::{Catalog, CommandOutcome};

/// TimescaleDB's limit of the default replication factor.
const REPLICATION_FACTOR_MAX: u32 = 65_536;

/// Restore points that keep their names. Every node holds them: 1,000 x 100 bytes = 100 KB.
const RESTORE_POINTS_MAX: usize = 1000;

impl Catalog {
    pub(super) fn default_factor(&self) -> u16 {
        self.setting(REPLICATION_FACTOR_DEFAULT).and_then(|value| value.parse().ok()).unwrap_or(1)
    }

    pub(super) fn set_setting(&mut self, name: String, value: Option<String>) -> CommandOutcome {
        if name.is_empty() {
            return Err(Rejection::catalog(SYNTAX_ERROR, "zero-length delimited identifier"));
        }
        if let (REPLICATION_FACTOR_DEFAULT, Some(value)) = (name.as_str(), &value) {
            check_replication_factor(value)?;
        }
        if self.settings.get(&name) == value.as_ref() {
            return Ok(CommandReply::Done);
        }
        match value {
            Some(value) => self.settings.insert(name.clone(), value),
            None => self.settings.remove(&name),
        };
        if name.starts_with(RESTORE_POINT_PREFIX) {
            self.forget_restore_point();
        }
        self.changed.insert(CatalogObjectKey::Setting(name));
        Ok(CommandReply::Done)
    }

    /// Forgets the bucket of a dropped table or schema. Members of 0.2.0 would keep it, and catalogs must agree (R43).
    pub(super) fn forget_bucket(&mut self, oid: u32) {
        if self.cluster_version() >= ClusterVersion::SECOND {
            // No setting is rejected when it is removed.
            _ = self.set_setting(bucket_setting(oid), None);
        }
    }

    /// Gives the copy of a table or schema the bucket of its original. Members of 0.2.0 would not (R43).
    pub(super) fn copy_bucket(&mut self, original: u32, copy: u32) {
        if self.cluster_version() >= ClusterVersion::SECOND {
            // The value of a bucket's setting is never rejected.
            _ = self.set_setting(bucket_setting(copy), self.settings.get(&bucket_setting(original)).cloned());
        }
    }

    /// Forgets the oldest restore point if there are too many. Its backup stays.
    fn forget_restore_point(&mut self) {
        let points = || self.settings.iter().filter(|(name, _)| name.starts_with(RESTORE_POINT_PREFIX));
        let oldest = points().min_by_key(|(_, time)| time.parse::<i64>().ok()).map(|(name, _)| name.clone());
        if let Some(name) = oldest.filter(|_| points().count() > RESTORE_POINTS_MAX) {
            self.settings.remove(&name);
            self.changed.insert(CatalogObjectKey::Setting(name));
        }
    }
}

fn check_replication_factor(value: &str) -> Result<(), Rejection> {
    let name = REPLICATION_FACTOR_DEFAULT;
    match value.parse::<u32>() {
        Err(_) => Err(Rejection::catalog(
            INVALID_PARAMETER_VALUE,
            format!("invalid value for parameter \"{name}\": \"{value}\""),
        )),
        Ok(1..=REPLICATION_FACTOR_MAX) => Ok(()),
        Ok(factor) => {
            let range = format!("(1 .. {REPLICATION_FACTOR_MAX})");
            let message = format!("{factor} is outside the valid range for parameter \"{name}\" {range}");
            Err(Rejection::catalog(INVALID_PARAMETER_VALUE, message))
        }
    }
}
