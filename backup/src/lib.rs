//! Backups and restores, as an access node runs them. Data nodes move the files; this crate tells them which.
//!
//! Each operation of the `runner` holds a `lease` in the catalog, and spreads its chunks over their primaries
//! (`spread`). `take` makes a backup of a `cut`, and `remove` deletes backups. `choose` finds the backup and the time
//! index entry that a user means. `load` fills new tables from it, for a whole cluster (`restore`), one table
//! (`restore_table`) or one database (`restore_database`), if need be without the chunks that have `damage`. Only a
//! `writer` changes the store, which the copies of a cluster may share. Dropping the future of an operation cancels it.
//! The next one continues its work (`checkpoint`, `resume`).
//!
//! The `archive` has the `differences` between successive cuts as steps, which the `archiver` writes every few seconds.
//! A restore finds its steps among its `sources`, and `replay`s them (`roll_forward`). A `standby` does so for ever,
//! or until an operator has it `promote` itself. A restore reads the `history` across such `promotions`. Both keep the
//! `job_starts`. The `clones` of a cluster do not continue its archive.
//!
//! A restore that meets `flaws` chooses again among the `chains` of steps. `verify` and the `audit` predict that.
//! `restore_chunks` brings back what a lost data node had.
//!
//! Modules in order; each uses only those above it.

mod step;
mod runner;
mod head;
mod row_names;
mod flaws;
mod job_starts;
mod promotions;
mod lease;
mod writer;
mod clones;
mod spread;
mod cut;
mod differences;
mod archive;
mod checkpoint;
mod remove;
mod inherit;
mod take;
mod archiver;
mod chains;
mod choose;
mod sources;
mod history;
mod damage;
mod resume;
mod replay;
mod roll_forward;
mod load;
mod restore;
mod restore_table;
mod restore_database;
mod restore_chunks;
mod standby_step;
mod promote;
mod position_notes;
mod standby;
mod verify;
mod audit;

pub use choose::{AvailableBackups, RecoveryTarget};
pub use clones::archive_hold;
pub use head::{archive_hole, restorable_head};
pub use job_starts::ESTIMATED_STARTS;
pub use load::{RestoreOutcome, RewindProgress};
pub use promote::HAS_ESTIMATED_STARTS;
pub use restore::ClusterRestore;
pub use restore_database::DatabaseRestore;
pub use restore_table::{RestoreTableName, TableRestore};
pub use runner::{ArchivePeriod, BackupRunner, StartAfter, format_time};
pub use take::{BackupOptions, BackupOutcome};
pub use verify::{RecoveryReport, RestorableRange, verify_recovery};
