//! The keys that say where backups and tiered chunks are, and how to log in there.

use std::io;
use std::os::unix::fs::MetadataExt;
use std::time::Duration;

use meridian_datanode::TierOptions;
use meridian_store::{KeyRing, S3Credentials, S3Options, StoreLocation, StoreLocations, StorePurpose};

use super::layers::LayeredConfig;
use crate::failure::CommandFailure;

const TIMEOUT_MIN: Duration = Duration::from_millis(100);
const TIMEOUT_MAX: Duration = Duration::from_secs(3600);
/// Every data node lists the tier once in each period of grace.
const GRACE_MIN: Duration = Duration::from_secs(1);

/// Checks the keys without opening a store, since a node must start while its store is down.
pub fn locations(settings: &LayeredConfig) -> Result<StoreLocations, CommandFailure> {
    let backup_keys = key_ring(settings, "backup.key_file")?.unwrap_or_default();
    let restore_keys = key_ring(settings, "restore.key_file")?.unwrap_or_else(|| backup_keys.clone());
    Ok(StoreLocations {
        backup: location(settings, StorePurpose::Backup, "backup.timeout", backup_keys)?,
        restore: location(settings, StorePurpose::Restore, "backup.timeout", restore_keys)?,
        files: super::files::prefixes(settings, &s3_options(settings, "s3")?)?,
        resume_within: Duration::from_millis(settings.count("restore.resume_within")),
    })
}

pub fn tier(settings: &LayeredConfig) -> Result<Option<TierOptions>, CommandFailure> {
    let grace = Duration::from_millis(settings.count("tier.grace"));
    if grace < GRACE_MIN {
        return Err(settings.reject("tier.grace", "must be at least 1s"));
    }
    let cache_bytes_max = Some(settings.count("tier.cache_size")).filter(|bytes| *bytes > 0);
    let location = location(settings, StorePurpose::Tier, "tier.timeout", KeyRing::default())?;
    Ok(location.map(|location| TierOptions {
        location,
        cache_bytes_max,
        grace,
        scrub_rate: settings.count("tier.scrub_rate"),
    }))
}

fn location(
    settings: &LayeredConfig,
    purpose: StorePurpose,
    timeout_key: &str,
    keys: KeyRing,
) -> Result<Option<StoreLocation>, CommandFailure> {
    let timeout = Duration::from_millis(settings.count(timeout_key));
    if !(TIMEOUT_MIN..=TIMEOUT_MAX).contains(&timeout) {
        return Err(settings.reject(timeout_key, "must be from 100ms to 1h"));
    }
    let (key, options) = (format!("{}.url", purpose.name()), s3_options(settings, purpose.name())?);
    let parsed = given(settings, &key).map(|url| StoreLocation::parse(&url, &options, timeout)).transpose();
    let parsed = parsed.map_err(|reason| settings.reject(&key, &format!("cannot be used: {reason}")))?;
    Ok(parsed.map(|location| location.used_for(purpose, keys)))
}

/// The keys of a store's own section, and else those of `s3`. Credentials come from one section as a whole.
fn s3_options(settings: &LayeredConfig, section: &str) -> Result<S3Options, CommandFailure> {
    let keys = |name: &str| [format!("{section}.{name}"), format!("s3.{name}")];
    let text = |name: &str| keys(name).iter().find_map(|key| given(settings, key));
    let is_on = |name: &str| keys(name).iter().any(|key| settings.is_on(key));
    Ok(S3Options {
        endpoint: text("endpoint"),
        region: text("region"),
        credentials: credentials(settings, section)?.or(credentials(settings, "s3")?),
        sends_checksums: is_on("checksums"),
        deletes_singly: is_on("single_deletes"),
    })
}

fn credentials(settings: &LayeredConfig, section: &str) -> Result<Option<S3Credentials>, CommandFailure> {
    let key = |name: &str| format!("{section}.{name}");
    let ways = [
        ("access_key_id", access_key(settings, section)?),
        ("credentials_file", given(settings, &key("credentials_file")).map(|path| S3Credentials::File(path.into()))),
        ("role", role(settings, &key("role"))?),
        ("instance_role", settings.is_on(&key("instance_role")).then_some(S3Credentials::Instance)),
    ];
    let mut ways = ways.into_iter().filter_map(|(name, credentials)| Some((key(name), credentials?)));
    match (ways.next(), ways.next()) {
        (Some((first, _)), Some((second, _))) => Err(settings.reject(&second, &format!("excludes `{first}`"))),
        (only, _) => Ok(only.map(|(_, credentials)| credentials)),
    }
}

fn access_key(settings: &LayeredConfig, section: &str) -> Result<Option<S3Credentials>, CommandFailure> {
    let keys = ["access_key_id", "secret_access_key", "session_token"].map(|name| format!("{section}.{name}"));
    let [id_key, secret_key, token_key] = &keys;
    let lacks = |key: &str, needed: &str| Err(settings.reject(key, &format!("needs `{needed}`")));
    match keys.each_ref().map(|key| settings.secret(key)) {
        [None, None, None] => Ok(None),
        [Some(id), Some(secret), session_token] => Ok(Some(S3Credentials::Keys { id, secret, session_token })),
        [Some(_), None, _] => lacks(id_key, secret_key),
        [None, Some(_), _] => lacks(secret_key, id_key),
        [None, None, Some(_)] => lacks(token_key, id_key),
    }
}

fn role(settings: &LayeredConfig, key: &str) -> Result<Option<S3Credentials>, CommandFailure> {
    let variable = |name: &str| std::env::var(name).ok().filter(|value| !value.is_empty());
    let role = match settings.text(key).as_str() {
        "instance" => Ok(S3Credentials::Instance),
        "web_identity" => S3Credentials::web_identity(variable),
        "container" => S3Credentials::container(variable),
        _ => return Ok(None),
    };
    role.map(Some).map_err(|reason| settings.reject(key, &reason))
}

fn key_ring(settings: &LayeredConfig, key: &str) -> Result<Option<KeyRing>, CommandFailure> {
    let Some(path) = given(settings, key) else { return Ok(None) };
    let keys = read_private(&path).map_err(|error| error.to_string()).and_then(|text| KeyRing::parse(&text));
    keys.map(Some).map_err(|reason| settings.reject(key, &format!("cannot be used: {path}: {reason}")))
}

fn read_private(path: &str) -> io::Result<String> {
    match std::fs::metadata(path)? {
        file if !file.is_file() => Err(io::Error::other("it is not a file")),
        file if file.mode() & libc::S_IRWXO != 0 => Err(io::Error::other("every user has access; run chmod o= on it")),
        _ => std::fs::read_to_string(path),
    }
}

fn given(settings: &LayeredConfig, key: &str) -> Option<String> {
    Some(settings.text(key)).filter(|text| !text.is_empty())
}
