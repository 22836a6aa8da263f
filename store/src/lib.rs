//! A store of backups or of the tier: a shared directory or a prefix on S3. Only this crate imports `object_store`.
//!
//! A `location` says where a `store` is. `objects` never change, and are checked against their SHA-256 when they are
//! read. `backups` has the descriptors, which make backups exist. `verify` checks a backup, and the `collector` deletes
//! the objects that no backup names. docs/internals/format/backup.md describes the bytes. `tier` has the segments of
//! old chunks. `timelines` and `claims` keep a cluster and the copies of its directories apart.
//! `retry` and `encryption` lie below all of these. The `index` spares the collector reading old backups again.
//! `steps` has the files of the continuous archive, and `standbys` the positions of those that follow it.
//!
//! Modules in order; each uses only those above it.

mod shared_disk;
mod counters;
mod retry;
mod credentials;
mod encryption;
mod store;
mod location;
mod objects;
mod inventory;
mod frame;
mod backups;
mod index;
mod timelines;
mod claims;
mod verify;
mod collector;
mod steps;
mod standbys;

mod file_names;
mod files;
mod tier;
#[cfg(test)]
mod tests;

pub use backups::{Backup, BackupListing, objects_of};
pub use claims::{BackupOwnership, NumberClaim};
pub use collector::{BackupRetention, GarbageObjects};
pub use counters::{RequestEvent, StorePurpose};
pub use credentials::S3Credentials;
pub use encryption::KeyRing;
pub use file_names::{is_hidden_or_marker, table_format_of};
pub use files::{FileReader, FileWriter, resolve_links};
pub use frame::BACKUP_FORMAT_VERSION;
pub use inventory::ObjectInventory;
pub use location::{S3Options, StoreLocation, StoreLocations, UrlSetting};
pub use objects::{ObjectDownload, ObjectUpload, stored_bytes};
pub use standbys::StandbyNote;
pub use steps::{ARCHIVE_FORMAT_VERSION, ArchiveFiles, ArchiveInventory, FIRST_ARCHIVE_FORMAT_VERSION, step_nonce};
pub use store::BlobStore;
pub use tier::{ListedObject, TierObject};
pub use verify::VerifyDepth;
