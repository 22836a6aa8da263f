//! The keys that say where backups and tiered chunks are, and how to log in there.

use std::time::Duration;

use meridian_datanode::TierOptions;
use meridian_store::{Credentials, Location, Locations, S3Options};

use super::layers::Settings;
use crate::failure::Failure;

const TIMEOUT_MIN: Duration = Duration::from_millis(100);
const TIMEOUT_MAX: Duration = Duration::from_secs(3600);
/// Every data node lists the tier once in each period of grace.
const GRACE_MIN: Duration = Duration::from_secs(1);

/// Checks the keys without opening a store, since a node must start while its store is down.
pub fn locations(settings: &Settings) -> Result<Locations, Failure> {
    let of = |key| location(settings, key, "backup.timeout");
    Ok(Locations { backup: of("backup.url")?, restore: of("restore.url")? })
}

pub fn tier(settings: &Settings) -> Result<Option<TierOptions>, Failure> {
    let grace = Duration::from_millis(settings.count("tier.grace"));
    if grace < GRACE_MIN {
        return Err(settings.refuse("tier.grace", "must be at least 1s"));
    }
    let cache_bytes_max = Some(settings.count("tier.cache_size")).filter(|bytes| *bytes > 0);
    Ok(location(settings, "tier.url", "tier.timeout")?.map(|location| TierOptions { location, cache_bytes_max, grace }))
}

fn location(settings: &Settings, key: &str, timeout_key: &str) -> Result<Option<Location>, Failure> {
    let timeout = Duration::from_millis(settings.count(timeout_key));
    if !(TIMEOUT_MIN..=TIMEOUT_MAX).contains(&timeout) {
        return Err(settings.refuse(timeout_key, "must be from 100ms to 1h"));
    }
    let given = |key: &str| Some(settings.text(key)).filter(|text| !text.is_empty());
    let options =
        S3Options { endpoint: given("s3.endpoint"), region: given("s3.region"), credentials: credentials(settings)? };
    let parsed = given(key).map(|url| Location::parse(&url, &options, timeout)).transpose();
    parsed.map_err(|reason| settings.refuse(key, &format!("cannot be used: {reason}")))
}

fn credentials(settings: &Settings) -> Result<Option<Credentials>, Failure> {
    let key = (settings.secret("s3.access_key_id"), settings.secret("s3.secret_access_key"));
    match (key, settings.is_on("s3.instance_role")) {
        ((None, None), has_role) => Ok(has_role.then_some(Credentials::Instance)),
        (_, true) => Err(settings.refuse("s3.instance_role", "excludes s3.access_key_id and s3.secret_access_key")),
        ((Some(id), Some(secret)), false) => Ok(Some(Credentials::Keys { id, secret })),
        ((Some(_), None), false) => Err(settings.refuse("s3.access_key_id", "needs `s3.secret_access_key`")),
        ((None, Some(_)), false) => Err(settings.refuse("s3.secret_access_key", "needs `s3.access_key_id`")),
    }
}
