//! What the catalog knows of its archive: the head, whether its chain has a base, and what can be restored (R54, R82).

use meridian_cluster::CatalogView;
use meridian_proto::archive::{ARCHIVE_FAILURES, ARCHIVE_HEAD, ARCHIVE_START, ArchiveFailures, StepName};
use meridian_proto::command::MetaCommand;
use meridian_proto::transfer::LAST_BACKUP;

use crate::runner::set;

/// The setting that describes the first times which the last audit has found not to be restorable.
pub(crate) const ARCHIVE_HOLE: &str = "archive.hole";
/// The setting that is present if the head cannot be restored: the last backup, and the newest step that can be. It
/// means nothing after another backup.
pub(crate) const ARCHIVE_BREAK: &str = "archive.break";
/// The setting with a head whose marker could not be written, and its parent. It means nothing at another head.
const ARCHIVE_UNLISTED: &str = "archive.unlisted";

pub(crate) fn head_of(view: &CatalogView) -> Option<StepName> {
    view.setting(ARCHIVE_HEAD).and_then(StepName::parse)
}

/// The start of a chain: its first number, and the last backup before it. Times cannot order the two, since a clock
/// may have been set back.
pub(crate) fn chain_start(number: u64, view: &CatalogView) -> String {
    format!("{number} {}", view.setting(LAST_BACKUP).unwrap_or_default())
}

/// The number of the first step of the head's chain; `None` if that chain has ended.
pub(crate) fn first_number(view: &CatalogView) -> Option<u64> {
    view.setting(ARCHIVE_START)?.split(' ').next()?.parse().ok()
}

/// Whether a backup was completed since the head's chain began.
pub(crate) fn has_first_backup(view: &CatalogView) -> bool {
    first_number(view).is_some_and(|number| view.setting(ARCHIVE_START) != Some(&chain_start(number, view)))
}

/// Whether further steps can be restored only after another backup.
pub(crate) fn needs_base(view: &CatalogView) -> bool {
    !has_first_backup(view) || noted_step(view, ARCHIVE_BREAK, LAST_BACKUP).is_some()
}

/// Whether an attempt at a step has failed since the head was written.
pub(crate) fn has_failed_since_head(view: &CatalogView) -> bool {
    let failures = view.setting(ARCHIVE_FAILURES).and_then(ArchiveFailures::parse);
    let is_unlisted = noted_step(view, ARCHIVE_UNLISTED, ARCHIVE_HEAD).is_some();
    is_unlisted || failures.zip(head_of(view)).is_some_and(|(failures, head)| failures.time > head.time)
}

/// The newest step that can be restored, as far as the cluster knows.
#[must_use]
pub fn restorable_head(view: &CatalogView) -> Option<StepName> {
    if !has_first_backup(view) {
        return None;
    }
    let earlier = noted_step(view, ARCHIVE_BREAK, LAST_BACKUP).or(noted_step(view, ARCHIVE_UNLISTED, ARCHIVE_HEAD));
    earlier.map_or_else(|| head_of(view), StepName::parse)
}

/// The times within the archive that the last audit has found not to be restorable, and why.
#[must_use]
pub fn archive_hole(view: &CatalogView) -> Option<&str> {
    view.setting(ARCHIVE_HOLE)
}

pub(crate) fn note_unlisted(head: StepName, parent: Option<StepName>) -> MetaCommand {
    set(ARCHIVE_UNLISTED, note_for(&head.to_string(), parent))
}

/// The value of a setting that names a step, or none, for as long as another setting has the value `key`.
pub(crate) fn note_for(key: &str, step: Option<StepName>) -> String {
    format!("{key} {}", step.map_or_default(|step| step.to_string()))
}

/// The text of the step in a value of [`note_for`], unless the setting `key_name` has changed since.
fn noted_step<'a>(view: &'a CatalogView, name: &str, key_name: &str) -> Option<&'a str> {
    let (key, step) = view.setting(name)?.split_once(' ')?;
    (view.setting(key_name) == Some(key)).then_some(step)
}
