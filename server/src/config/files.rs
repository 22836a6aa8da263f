//! The prefixes below which COPY may read and write files. None overlaps a place where the cluster keeps its own.

use std::path::{Path, PathBuf};
use std::time::Duration;

use meridian_store::{KeyRing, S3Options, StoreLocation, StorePurpose, resolve_links};

use super::keys::{ConfigValueForm, KEYS};
use super::layers::LayeredConfig;
use crate::failure::CommandFailure;

const KEY: &str = "files.urls";
const STORES: [&str; 3] = ["backup.url", "restore.url", "tier.url"];

pub(super) fn prefixes(settings: &LayeredConfig, options: &S3Options) -> Result<Vec<StoreLocation>, CommandFailure> {
    let timeout = Duration::from_millis(settings.count("backup.timeout"));
    let prefix = |url: &String| {
        let paths = KEYS.iter().filter(|key| matches!(key.form, ConfigValueForm::Path)).map(|key| key.name);
        if let Some(key) = paths.chain(STORES).find(|key| overlap(url, &settings.text(key))) {
            return Err(settings.reject(KEY, &format!("must not overlap `{key}`")));
        }
        if settings.file().is_some_and(|file| overlap(url, &file.to_string_lossy())) {
            return Err(settings.reject(KEY, "must not contain the configuration file"));
        }
        let location = StoreLocation::parse(url, options, timeout);
        let location = location.map_err(|reason| settings.reject(KEY, &format!("cannot be used: {reason}")))?;
        Ok(location.used_for(StorePurpose::Files, KeyRing::default()))
    };
    settings.list(KEY).iter().map(prefix).collect()
}

fn overlap(url: &str, protected: &str) -> bool {
    !protected.is_empty() && (parts(url).starts_with(parts(protected)) || parts(protected).starts_with(parts(url)))
}

fn parts(place: &str) -> PathBuf {
    if place.starts_with("s3://") {
        return place.into();
    }
    resolve_links(Path::new(place.strip_prefix("file://").unwrap_or(place)))
}
