//! The time index, and the versions at which definitions last changed (R33). Neither changes the catalog's version.

use std::collections::BTreeSet;
use std::sync::Arc;

use imbl::OrdMap;
use meridian_proto::Ts;
use meridian_proto::catalog::{CatalogObjectKey, Chunk, Table, TableKind};
use meridian_proto::command::CommandReply;
use meridian_proto::job::Job;
use meridian_proto::object::{ObjectKind, SchemaObject};
use meridian_proto::pending_ddl::pending_ddl_of;
use meridian_proto::release::ClusterVersion;
use meridian_proto::time::US_PER_DAY;
use meridian_proto::time_index::{RESTORE_POINT_PREFIX, TIME_INDEX_SPACING_US, TimeIndexEntry, TimeIndexGap};
use meridian_proto::{CatalogVersion, ChunkId, GroupId, JobId, TableId, TimeUs};

use super::compatible_changes::without_compatible_changes;
use super::{Catalog, CommandOutcome};

/// Age up to which no entry is thinned out.
const RECENT_US: i64 = 3_600_000_000;
/// Period of which a thinning keeps the last entry.
const THINNED_SPACING_US: i64 = 10_000_000;
/// Entries above which the older ones are thinned out, to 36,000 recent + 8,280 older ones. 50,000 x 24 bytes = 1.2 MB.
const ENTRIES_MAX: usize = 50_000;
/// Lead over the clock from which an entry shows that the clock was set back, and not just that two clocks differ.
const SKEW_MAX_US: i64 = 60_000_000;

/// Entries in the order of their times, which is that of their snapshots.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TimeIndex(pub(super) OrdMap<TimeUs, LoggedTimeEntry>);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct LoggedTimeEntry {
    pub entry: TimeIndexEntry,
    /// Whether entries before this one may have been lost.
    pub follows_gap: bool,
}

/// The versions of the last DDL or dropped chunk.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct AlterationVersions {
    /// Versions by the OID of a table or an object outside of private schemas.
    pub by_oid: OrdMap<u32, CatalogVersion>,
    /// Earlier versions from which on today's definition can read the past, where the last changes were compatible.
    pub readable_since: OrdMap<u32, CatalogVersion>,
    pub last: CatalogVersion,
    /// Version of the last alteration or moved watermark.
    pub last_noted: CatalogVersion,
}

/// The parts of the catalog before a command by which its alterations are told from its other changes.
pub(super) struct PriorDefinitions {
    pub tables: OrdMap<TableId, Arc<Table>>,
    objects: OrdMap<u32, Arc<SchemaObject>>,
    jobs: OrdMap<JobId, Arc<Job>>,
    chunks: OrdMap<ChunkId, Arc<Chunk>>,
}

/// The meaning of a changed key for readers of the past.
enum Alteration {
    /// The table or object with this OID has another definition, or fewer chunks.
    Of(u32),
    /// Like `Of`, but earlier rows can be read with the new definition.
    Compatible(u32),
    /// A real-time aggregate now takes other buckets from its stored rows.
    Watermark(u32),
    /// A database, a role, a privilege, a comment or a job has changed.
    Other,
}

impl TimeIndex {
    /// Appends the entries that are newer than the last one. `follows_gap` concerns the first of `entries`.
    pub fn append(&mut self, entries: &[TimeIndexEntry], follows_gap: bool) {
        for (place, entry) in entries.iter().enumerate() {
            self.push(LoggedTimeEntry { entry: *entry, follows_gap: follows_gap && place == 0 });
        }
    }

    fn push(&mut self, mut next: LoggedTimeEntry) {
        if let Some((time, last)) = self.0.get_max().copied() {
            if next.entry.snapshot <= last.entry.snapshot {
                return;
            }
            // A clock that was set back must not put a later commit under an earlier time.
            next.entry.time = next.entry.time.max(TimeUs(time.0.saturating_add(1)));
            if !next.follows_gap && is_same_period(time, next.entry.time, TIME_INDEX_SPACING_US) {
                self.0.remove(&time);
                next.follows_gap = last.follows_gap;
            }
        }
        self.0.insert(next.entry.time, next);
    }

    /// The time index entry of the state at `time`. `now` is the leader's clock.
    ///
    /// # Errors
    /// When that state is unknown.
    pub fn at(&self, time: TimeUs, now: TimeUs) -> Result<TimeIndexEntry, TimeIndexGap> {
        let next = self.0.get_next(&TimeUs(time.0.saturating_add(1))).map(|(_, next)| next);
        let is_unsure =
            |next: &LoggedTimeEntry| next.follows_gap || next.entry.time.0.saturating_sub(now.0) > SKEW_MAX_US;
        match self.0.get_prev(&time).map(|(_, last)| last.entry) {
            Some(last) if last.time == time || !next.is_some_and(is_unsure) => Ok(last),
            last => Err(TimeIndexGap { earlier: last.map(|last| last.time), later: next.map(|next| next.entry.time) }),
        }
    }

    /// The entries from the last one at or below `from` on, each with whether entries before it may have been lost.
    pub fn since(&self, from: Ts) -> impl Iterator<Item = (TimeIndexEntry, bool)> {
        let older = self.0.values().take_while(|logged| logged.entry.snapshot <= from).count();
        self.0.values().skip(older.saturating_sub(1)).map(|logged| (logged.entry, logged.follows_gap))
    }

    /// Forgets the entries that ended more than a day before `now`.
    fn expire(&mut self, now: TimeUs) {
        let Some((&oldest, _)) = self.0.get_prev(&TimeUs(now.0.saturating_sub(US_PER_DAY))) else { return };
        let expired: Vec<TimeUs> = self.0.range(..oldest).map(|(time, _)| *time).collect();
        for time in expired {
            self.0.remove(&time);
        }
    }

    /// Keeps of the older entries the last of each period, those of `restore_points`, and those around a gap.
    fn thin(&mut self, now: TimeUs, restore_points: &BTreeSet<TimeUs>) {
        let older = || self.0.range(..TimeUs(now.0.saturating_sub(RECENT_US))).map(|(_, logged)| logged);
        let is_spare = |(this, next): &(&LoggedTimeEntry, &LoggedTimeEntry)| {
            is_same_period(this.entry.time, next.entry.time, THINNED_SPACING_US)
                && !(this.follows_gap || next.follows_gap)
                && restore_points.range(this.entry.time..next.entry.time).next().is_none()
        };
        let spare: Vec<TimeUs> =
            older().zip(older().skip(1)).filter(is_spare).map(|(indexed, _)| indexed.entry.time).collect();
        for time in spare {
            self.0.remove(&time);
        }
    }
}

impl Catalog {
    /// The logged entries, oldest first.
    pub fn time_entries(&self) -> impl Iterator<Item = TimeIndexEntry> {
        self.time_index.0.values().map(|logged| logged.entry)
    }

    /// Version of the table's last DDL or dropped chunk. For a table that is gone or private, the catalog's version.
    #[must_use]
    pub fn table_altered(&self, table: TableId) -> CatalogVersion {
        self.alterations.by_oid.get(&table.0).copied().unwrap_or(self.version)
    }

    /// Version of the last DDL or dropped chunk in the whole catalog.
    #[must_use]
    pub fn last_altered(&self) -> CatalogVersion {
        self.alterations.last
    }

    /// The least version with which a time index entry lets every table and object be read.
    pub(crate) fn last_noted(&self) -> CatalogVersion {
        self.alterations.last_noted
    }

    pub(crate) fn time_index(&self) -> TimeIndex {
        self.time_index.clone()
    }

    /// OIDs of the tables and objects that have changed at most compatibly since `version`, in order.
    pub(crate) fn unaltered_since(&self, version: CatalogVersion) -> Vec<u32> {
        self.alterations.by_oid.keys().copied().filter(|oid| self.readable_since(*oid) <= version).collect()
    }

    fn readable_since(&self, oid: u32) -> CatalogVersion {
        let AlterationVersions { readable_since, by_oid, .. } = &self.alterations;
        readable_since.get(&oid).or(by_oid.get(&oid)).copied().unwrap_or(CatalogVersion(0))
    }

    pub(super) fn append_time_entries(&mut self, entries: &[TimeIndexEntry], follows_gap: bool) -> CommandOutcome {
        self.time_index.append(entries, follows_gap);
        let Some(now) = entries.last().map(|entry| entry.time) else { return Ok(CommandReply::Done) };
        self.time_index.expire(now);
        if self.time_index.0.len() > ENTRIES_MAX {
            let named = self.settings.iter().filter(|(name, _)| name.starts_with(RESTORE_POINT_PREFIX));
            let restore_points = named.filter_map(|(_, time)| time.parse().ok().map(TimeUs)).collect();
            self.time_index.thin(now, &restore_points);
        }
        Ok(CommandReply::Done)
    }

    pub(super) fn definitions(&self) -> PriorDefinitions {
        PriorDefinitions {
            tables: self.tables.clone(),
            objects: self.objects.clone(),
            jobs: self.jobs.clone(),
            chunks: self.chunks.clone(),
        }
    }

    /// Notes the alterations among the changes of the last command.
    pub(super) fn note_alterations(&mut self, before: &PriorDefinitions) {
        let alterations: Vec<_> = self.changed.iter().filter_map(|key| self.alteration(before, key)).collect();
        for alteration in alterations {
            if let Alteration::Of(oid) | Alteration::Compatible(oid) | Alteration::Watermark(oid) = alteration {
                if matches!(alteration, Alteration::Compatible(_)) && self.cluster_version() >= ClusterVersion::SECOND {
                    let since = self.readable_since(oid);
                    self.alterations.readable_since.insert(oid, since);
                } else {
                    self.alterations.readable_since.remove(&oid);
                }
                match is_lasting(&self.tables, &self.objects, oid) {
                    Some(true) => self.alterations.by_oid.insert(oid, self.version),
                    _ => self.alterations.by_oid.remove(&oid),
                };
            }
            if !matches!(alteration, Alteration::Watermark(_)) {
                self.alterations.last = self.version;
            }
            self.alterations.last_noted = self.version;
        }
    }

    /// Counts everything as altered at the catalog's version, for a catalog whose past is unknown.
    pub(super) fn note_all_altered(&mut self) {
        let oids = self.tables.keys().map(|table| table.0).chain(self.objects.keys().copied());
        let lasting = oids.filter(|oid| is_lasting(&self.tables, &self.objects, *oid) == Some(true));
        let by_oid = lasting.map(|oid| (oid, self.version)).collect();
        self.alterations =
            AlterationVersions { by_oid, readable_since: OrdMap::new(), last: self.version, last_noted: self.version };
    }

    fn alteration(&self, before: &PriorDefinitions, key: &CatalogObjectKey) -> Option<Alteration> {
        let states =
            |oid| [is_lasting(&before.tables, &before.objects, oid), is_lasting(&self.tables, &self.objects, oid)];
        let counts = |oid| states(oid).contains(&Some(true));
        match key {
            CatalogObjectKey::Table(id) => match before.tables.get(id).zip(self.tables.get(id)) {
                _ if !counts(id.0) => None,
                Some(both) if is_same_table(both) && !has_moved_rows(both) => None,
                Some((was, now)) if is_compatible(was, now) => Some(Alteration::Compatible(id.0)),
                _ => Some(Alteration::Of(id.0)),
            },
            CatalogObjectKey::Chunk(id) => {
                let table = before.chunks.get(id).filter(|_| !self.chunks.contains_key(id))?.table;
                counts(table.0).then_some(Alteration::Of(table.0))
            }
            CatalogObjectKey::Object(oid) if counts(*oid) => match before.objects.get(oid).zip(self.objects.get(oid)) {
                Some((was, now)) if definition_of(was) == definition_of(now) => {
                    (watermark_of(was) != watermark_of(now)).then_some(Alteration::Watermark(*oid))
                }
                // Only a column that is added later can have a new type.
                None if self.objects.get(oid).is_some_and(|new| is_type(new)) => Some(Alteration::Compatible(*oid)),
                _ => Some(Alteration::Of(*oid)),
            },
            // The database, `public` and constraints have OIDs too, but are neither tables nor objects.
            CatalogObjectKey::Access(oid) | CatalogObjectKey::Comment(oid, _) => {
                (counts(*oid) || states(*oid) == [None, None]).then_some(Alteration::Other)
            }
            CatalogObjectKey::Job(id) => {
                let is_same = before.jobs.get(id).zip(self.jobs.get(id)).is_some_and(is_same_job);
                (!is_same).then_some(Alteration::Other)
            }
            CatalogObjectKey::Role(_) | CatalogObjectKey::Database(_) => Some(Alteration::Other),
            _ => None,
        }
    }
}

fn is_same_period(one: TimeUs, other: TimeUs, period_us: i64) -> bool {
    one.0.div_euclid(period_us) == other.0.div_euclid(period_us)
}

/// Whether the table or object lies outside of private schemas; `None` if there is none with this OID.
fn is_lasting(
    tables: &OrdMap<TableId, Arc<Table>>,
    objects: &OrdMap<u32, Arc<SchemaObject>>,
    oid: u32,
) -> Option<bool> {
    let of_table = tables.get(&TableId(oid)).map(|table| &table.namespace);
    let namespace = of_table.or_else(|| objects.get(&oid).map(|object| &object.namespace))?;
    Some(pending_ddl_of(namespace).is_none())
}

/// Whether a hidden key has released its columns. An earlier state has its rows in other slots (R68).
fn has_moved_rows((was, now): (&Arc<Table>, &Arc<Table>)) -> bool {
    let kept = now.hidden_columns();
    was.schema.version != now.schema.version && was.hidden_columns().iter().any(|column| !kept.contains(column))
}

/// Compares without the placement, Meridian's own choices, and the counters that an aborted ALTER TABLE raises.
fn is_same_table((was, now): (&Arc<Table>, &Arc<Table>)) -> bool {
    let Table { replication_factor, last_column, .. } = **was;
    let (mut was, mut now) = (was.definition(), Table { replication_factor, last_column, ..now.definition() });
    // Only the leader changes the number of slots without a new schema version.
    let may_be_raised = now.schema.version == was.schema.version;
    now.schema.version = was.schema.version;
    if let (TableKind::Hypertable(was), TableKind::Hypertable(now)) = (&was.kind, &mut now.kind) {
        if may_be_raised && now.slot_count() > was.slot_count() {
            now.set_cells(&was.space.iter().map(|dimension| dimension.cells).collect::<Vec<_>>());
        }
        now.chosen.clone_from(&was.chosen);
        now.past_slots.clone_from(&was.past_slots);
    }
    was.map_groups(|_| GroupId(0));
    now.map_groups(|_| GroupId(0));
    now == was
}

fn is_compatible(was: &Arc<Table>, now: &Table) -> bool {
    without_compatible_changes(was, now).is_some_and(|rest| is_same_table((was, &Arc::new(rest))))
}

fn is_type(object: &SchemaObject) -> bool {
    matches!(object.kind, ObjectKind::Enum(_) | ObjectKind::Composite(_))
}

/// Compares without the runs. A failed run may also unschedule the job.
fn is_same_job((was, now): (&Arc<Job>, &Arc<Job>)) -> bool {
    let has_failed = now.history.failures != was.history.failures;
    has_failed || Job { history: was.history.clone(), ..Job::clone(now) } == **was
}

/// An object without a sequence's position and an aggregate's refresh state.
fn definition_of(object: &SchemaObject) -> SchemaObject {
    let mut object = object.clone();
    if let ObjectKind::Sequence(sequence) = &mut object.kind {
        sequence.next = None;
    }
    if let Some(continuous) = object.continuous_mut() {
        continuous.refresh_state = meridian_proto::continuous::RefreshState::default();
    }
    object
}

fn watermark_of(object: &SchemaObject) -> Option<TimeUs> {
    object.continuous().filter(|aggregate| aggregate.is_real_time).map(|aggregate| aggregate.refresh_state.watermark)
}

#[cfg(test)]
mod tests;
