//! Reads the time zone rules at the start, so that no shard waits for the disk later, and logs where they are from.

use meridian_proto::zone::ZoneDatabase;

pub(super) fn load() {
    let ZoneDatabase { version, directory, .. } = ZoneDatabase::get();
    let source =
        directory.as_ref().map_or_else(|| "the built-in copy".to_owned(), |directory| directory.display().to_string());
    tracing::info!("time zone rules {version} from {source}");
    // A release is named by its year and a letter, so names sort by age.
    let newer = ZoneDatabase::built_in_version();
    if version.as_str() < newer {
        tracing::warn!("the system's time zone rules {version} are older than {newer}: update tzdata");
    }
}
