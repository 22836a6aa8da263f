//! The cut of a backup: a timestamp, and the catalog as a statement at that timestamp sees it (R35).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use meridian_cluster::CatalogView;
use meridian_cluster::sequence_reached;
use meridian_proto::archive::STANDBY_STALE_TABLES;
use meridian_proto::catalog::ClusterSetting;
use meridian_proto::catalog::{CatalogObject, Chunk, Table};
use meridian_proto::database::{Database, bucket_setting};
use meridian_proto::job::Job;
use meridian_proto::object::{ObjectComment, ObjectKind, SchemaObject, Sequence};
use meridian_proto::pending_ddl::pending_ddl_of;
use meridian_proto::time_index::TimeIndexEntry;
use meridian_proto::{CatalogVersion, DatabaseId, FIRST_OID, Rejection, TableId, Ts, wire};

use crate::promotions::PROMOTIONS;
use crate::runner::{BackupRunner, deadline, now};

const RETRY_PAUSE: Duration = Duration::from_millis(20);

pub(crate) struct BackupCut {
    pub time_entry: TimeIndexEntry,
    pub view: Arc<CatalogView>,
    facts: wire::CutFacts,
}

impl BackupRunner {
    /// The time index entries reach back to the timestamp `marks_from`.
    pub(crate) async fn cut(&self, marks_from: Ts) -> Result<BackupCut, Rejection> {
        let until = deadline();
        while tokio::time::Instant::now() < until {
            if let Some(cut) = self.try_cut(marks_from).await? {
                return Ok(cut);
            }
            tokio::time::sleep(RETRY_PAUSE).await;
        }
        Err(Rejection::Unavailable(
            "could not take a consistent snapshot: a DDL transaction is still in doubt".to_owned(),
        ))
    }

    async fn try_cut(&self, marks_from: Ts) -> Result<Option<BackupCut>, Rejection> {
        let before = self.cluster.catalog.current();
        let (snapshot, version, view) = self.transactions.snapshot(deadline()).await?;
        view.check_replayed()?;
        if view.setting(STANDBY_STALE_TABLES).is_some() {
            return Err(Rejection::Unavailable("the standby's source has lost a data node".to_owned()));
        }
        let time = now();
        let has_later_drop =
            view.version() > version && view.all_dropping().any(|chunk| before.dropping(chunk.id).is_none());
        if has_later_drop || view.pending_ddls().any(|pending_ddl| pending_ddl.in_doubt().is_some()) {
            return Ok(None);
        }
        let facts = self.cluster.meta.cut(marks_from, deadline()).await?;
        // A sequence that was restarted since the snapshot would give the values of the backup's rows again.
        let after = self.cluster.confirmed_view(deadline()).await?;
        let cut = BackupCut { time_entry: TimeIndexEntry { time, snapshot, version: view.version() }, view, facts };
        let later: Vec<_> = after.objects().collect();
        let is_kept = |object: &Arc<SchemaObject>| {
            later.binary_search_by_key(&object.oid, |other| other.oid).is_ok_and(|at| continues(later[at], object))
        };
        let is_whole = cut.objects().filter(|object| is_sequence(object)).all(is_kept);
        Ok(is_whole.then_some(cut))
    }
}

impl BackupCut {
    /// Temporary objects, those of open transactions, and those of unfinished databases are left out.
    fn has(&self, database: DatabaseId, namespace: &str) -> bool {
        pending_ddl_of(namespace).is_none()
            && self.view.database(database).is_some_and(|database| database.builder.is_none())
    }

    pub fn tables(&self) -> impl Iterator<Item = &Arc<Table>> {
        self.view.tables().filter(|table| self.has(table.database, &table.namespace))
    }

    pub fn chunks(&self) -> impl Iterator<Item = &Arc<Chunk>> {
        self.tables().flat_map(|table| self.view.chunks_of(table.id))
    }

    fn objects(&self) -> impl Iterator<Item = &Arc<SchemaObject>> {
        self.view.objects().filter(|object| self.has(object.database, &object.namespace))
    }

    /// The times from which on the tables have been as at this cut, for those that have changed after the catalog
    /// version `since` or have a commit in `last_commits` (R55).
    pub fn last_changes(&self, since: CatalogVersion, last_commits: &BTreeMap<TableId, Ts>) -> wire::LastChanges {
        let entries: Vec<TimeIndexEntry> = self.facts.marks.iter().map(|entry| TimeIndexEntry::from(*entry)).collect();
        let first_time_with = |commit: Ts, version: u64| {
            let before = entries.partition_point(|entry| entry.snapshot < commit || entry.version.0 < version);
            entries.get(before).unwrap_or(&self.time_entry).time.0
        };

        let alterations = self.facts.alterations.clone().unwrap_or_default();
        let mut changes = wire::LastChanges { catalog: first_time_with(Ts(0), alterations.last), ..Default::default() };
        for table in self.tables() {
            let altered = alterations.tables.get(&table.id.0).copied().unwrap_or(u64::MAX);
            let commit = last_commits.get(&table.id).copied();
            if commit.is_some() || altered > since.0 {
                changes.tables.insert(table.id.0, first_time_with(commit.unwrap_or_default(), altered));
            }
        }
        changes
    }

    /// The backup's contents, given the backup of each chunk.
    pub fn contents(&self, chunk_backups: Vec<wire::ChunkImage>) -> Result<wire::BackupContents, Rejection> {
        let wire::CutFacts { marks, alterations, gaps, .. } = self.facts.clone();
        let catalog =
            self.catalog(self.chunks().map(|chunk| Chunk::clone(chunk)))?.into_iter().map(Into::into).collect();
        Ok(wire::BackupContents { catalog, images: chunk_backups, marks, alterations, gaps })
    }

    pub fn catalog(&self, chunks: impl IntoIterator<Item = Chunk>) -> Result<Vec<CatalogObject>, Rejection> {
        let view = &self.view;
        let mut oids: BTreeSet<u32> =
            view.databases().flat_map(|database| [database.id.0, database.id.public_schema()]).collect();
        oids.extend(self.tables().map(|table| table.id.0).chain(self.objects().map(|object| object.oid)));
        let mut catalog: Vec<_> = oids.iter().map(|oid| CatalogObject::Access((*view.access(*oid)).clone())).collect();
        catalog.extend(view.databases().map(|database| CatalogObject::Database(Database::clone(database))));
        catalog.extend(self.tables().map(|table| CatalogObject::Table(Table::clone(table))));
        catalog.extend(chunks.into_iter().map(CatalogObject::Chunk));
        for object in self.objects() {
            catalog.push(CatalogObject::Object(self.with_position(object)?));
            let name = sequence_reached(object.oid);
            let reached = view.setting(&name).map(str::to_owned);
            catalog.extend(reached.map(|value| CatalogObject::Setting(ClusterSetting { name, value })));
        }
        for name in oids.iter().copied().map(bucket_setting).chain([PROMOTIONS.to_owned()]) {
            let value = view.setting(&name).map(str::to_owned);
            catalog.extend(value.map(|value| CatalogObject::Setting(ClusterSetting { name, value })));
        }
        catalog.extend(view.roles().map(|role| CatalogObject::Role((*role).clone())));
        let home = |job: &Job| if job.action.is_some() { job.database.0 } else { job.table.0 };
        let jobs = view.jobs().filter(|job| job.is_backup_policy() || oids.contains(&home(job)));
        catalog.extend(jobs.map(|job| CatalogObject::Job((**job).clone())));
        oids.extend(self.tables().flat_map(|table| table.part_oids()));
        let comments = view.comments().filter(|((object, _), _)| *object < FIRST_OID || oids.contains(object));
        let comments = comments.map(|((object, column), text)| ObjectComment { object, column, text: text.to_owned() });
        catalog.extend(comments.map(CatalogObject::Comment));
        Ok(catalog)
    }

    fn with_position(&self, object: &SchemaObject) -> Result<SchemaObject, Rejection> {
        if !is_sequence(object) {
            return Ok(object.clone());
        }
        let found = self.facts.sequences.binary_search_by_key(&object.oid, |sequence| sequence.oid);
        let at = found.map_err(|_| Rejection::Protocol(format!("sequence \"{}\" has no position", object.name)))?;
        Ok(self.facts.sequences[at].clone().try_into()?)
    }
}

/// Whether a sequence has at most advanced. Views get its position now and then.
fn continues(later: &SchemaObject, earlier: &SchemaObject) -> bool {
    let (ObjectKind::Sequence(now), ObjectKind::Sequence(was)) = (&later.kind, &earlier.kind) else { return false };
    let has_advanced = match now.next.zip(was.next) {
        Some((now, before)) => now == before || (now > before) == (was.increment > 0),
        None => now.next.is_none(),
    };
    (has_advanced || was.cycles) && Sequence { next: was.next, ..now.clone() } == *was
}

fn is_sequence(object: &SchemaObject) -> bool {
    matches!(object.kind, ObjectKind::Sequence(_))
}
