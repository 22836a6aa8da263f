//! Finds the backup that a user means, and the timestamp at which its chunk backups are cut (R37).

use std::collections::BTreeSet;
use std::sync::Arc;

use meridian_cluster::{CatalogView, sequence_reached};
use meridian_proto::archive::StepName;
use meridian_proto::catalog::{CatalogObject, Chunk, Table};
use meridian_proto::database::{Databases, stored_or_initial};
use meridian_proto::object::{ObjectKind, SchemaObject};
use meridian_proto::role::{EVERYBODY, PREDEFINED};
use meridian_proto::sqlstate::{AMBIGUOUS_PARAMETER, DATA_CORRUPTED, SNAPSHOT_TOO_OLD, UNDEFINED_OBJECT};
use meridian_proto::time_index::TimeIndexEntry;
use meridian_proto::timeline::CatalogTimeline;
use meridian_proto::{ClusterId, Rejection, RoleId, TableId, TimeUs, Ts, wire};
use meridian_store::{Backup, BlobStore, UrlSetting};

use crate::flaws::{RestoreAttempts, read_confirmed};
use crate::row_names::RowNames;
use crate::runner::{BackupRunner, format_time, with_hint};

/// The state to restore. With no field set it is the newest one in the store.
#[derive(Clone, Debug, Default)]
pub struct RecoveryTarget {
    /// The base, as `NAME` or `CLUSTER/NAME`. Without `as_of` it is also the state.
    pub backup: Option<String>,
    pub as_of: Option<TimeUs>,
    /// The cluster whose backups are meant, where a store has those of several.
    pub cluster: Option<ClusterId>,
    /// Whether the state may lack the chunks that are damaged or unreadable.
    pub skips_damaged: bool,
}

/// The backups in the stores that a node reads.
#[derive(Debug, Default)]
pub struct AvailableBackups {
    /// Oldest first, each with its store.
    pub backups: Vec<(UrlSetting, Backup)>,
    /// The errors of descriptors that could not be read, each with its cluster and number.
    pub unreadable: Vec<((ClusterId, u64), Rejection)>,
    /// The notice that the choice has passed over backups of other timelines.
    pub(crate) fork_notice: Option<String>,
}

/// A backup that is read.
pub(crate) struct RestoreSource {
    pub url: UrlSetting,
    pub store: BlobStore,
    pub backup: Backup,
    /// The backup before it.
    pub earlier: Option<Backup>,
    pub catalog: Vec<CatalogObject>,
    /// The contents without their catalog.
    pub contents: wire::BackupContents,
    /// The archived steps that are replayed onto the backup. The catalog is then that of the last one.
    pub steps: Vec<StepName>,
    /// The cut of the last step, or else of the backup.
    pub cut: TimeIndexEntry,
    /// The chunks whose rows are older than the cut (R80).
    pub stale: Vec<wire::StaleChunk>,
    /// The requested time, if it lies before the last step, with that step's last changes.
    pub within_step: Option<(TimeUs, wire::LastChanges)>,
    /// What the user must know about the choice of this state.
    pub notices: Vec<String>,
    pub warnings: Vec<String>,
    /// The notice that the archive has later steps.
    pub later_notice: Option<String>,
    pub attempts: RestoreAttempts,
}

impl BackupRunner {
    pub async fn list(&self) -> Result<AvailableBackups, Rejection> {
        let mut listed = AvailableBackups::default();
        for url in self.locations.readable() {
            let store = self.locations.open(url).await?;
            for cluster in store.clusters().await? {
                let listing = store.checked_backups(cluster).await?;
                listed.backups.extend(listing.backups.into_iter().map(|backup| (url, backup)));
                listed
                    .unreadable
                    .extend(listing.unreadable.into_iter().map(|(number, rejection)| ((cluster, number), rejection)));
            }
        }
        // One store may be a copy of the other.
        listed.backups.sort_by_key(|(_, backup)| (backup.cluster.0, backup.number()));
        listed.backups.dedup_by_key(|(_, backup)| (backup.cluster, backup.number()));
        Ok(listed)
    }

    /// The sound backups of one cluster that fit a point, the best first. `own` is preferred over other clusters.
    pub(crate) async fn candidates(
        &self,
        point: &RecoveryTarget,
        own: Option<ClusterId>,
        attempts: &RestoreAttempts,
    ) -> Result<(AvailableBackups, Vec<usize>), Rejection> {
        let mut listed = self.list().await?;
        let named = point.cluster.or_else(|| point.backup.as_ref()?.split_once('/')?.0.parse().ok());
        listed.unreadable.retain(|((cluster, _), _)| named.is_none_or(|named| named == *cluster));
        let is_meant = |backup: &Backup| {
            point.cluster.is_none_or(|cluster| cluster == backup.cluster)
                && point.backup.as_ref().is_none_or(|name| backup.is_called(name))
        };
        let clusters = listed.backups.iter().filter(|(_, backup)| is_meant(backup)).map(|(_, backup)| backup.cluster);
        let cluster = match one_cluster(clusters.collect(), own)? {
            Some(cluster) => cluster,
            None => return Err(listed.unreadable.pop().map_or_else(|| missing(point), |(_, rejection)| rejection)),
        };
        // Another cluster's damaged backup may be the one that is meant.
        if let Some((_, rejection)) =
            listed.unreadable.iter().find(|((cluster_id, _), _)| *cluster_id != cluster && own != Some(cluster))
        {
            return Err(with_hint(
                rejection.sqlstate(),
                rejection.to_string(),
                "Name the cluster to restore.".to_owned(),
            ));
        }
        listed.unreadable.retain(|((cluster_id, _), _)| *cluster_id == cluster);
        listed.backups.retain(|(_, backup)| backup.cluster == cluster);
        let own_timeline = if own == Some(cluster) { Some(self.timeline().await?) } else { None };
        listed.keep_one_timeline(point.backup.as_deref(), own_timeline)?;
        let flaws = attempts.flaws().clone();
        let is_usable = |backup: &Backup| is_meant(backup) && flaws.of_backup(backup).is_none();
        let meant = (0..listed.backups.len()).filter(|at| is_usable(&listed.backups[*at].1));
        let Some(time) = point.as_of else {
            if point.backup.is_none() {
                listed.check_newest_is_known()?;
            }
            let newest_first = meant.rev().collect();
            return Ok((listed, newest_first));
        };
        let covering = meant.into_iter().find(|at| listed.backups[*at].1.cut().time >= time);
        Ok((listed, Vec::from_iter(covering)))
    }

    /// The source lacks its catalog and its contents.
    pub(crate) async fn bare_source(
        &self,
        listed: &AvailableBackups,
        at: usize,
        attempts: &RestoreAttempts,
    ) -> Result<RestoreSource, Rejection> {
        let (url, backup) = listed.backups[at].clone();
        Ok(RestoreSource {
            url,
            store: self.locations.open(url).await?,
            earlier: None,
            catalog: Vec::new(),
            contents: wire::BackupContents::default(),
            steps: Vec::new(),
            cut: backup.cut(),
            stale: backup.descriptor.stale.clone(),
            within_step: None,
            notices: Vec::new(),
            warnings: Vec::new(),
            later_notice: None,
            attempts: attempts.clone(),
            backup,
        })
    }

    pub(crate) async fn open_source(
        &self,
        listed: &AvailableBackups,
        at: usize,
        attempts: &RestoreAttempts,
    ) -> Result<RestoreSource, Rejection> {
        let mut source = self.bare_source(listed, at, attempts).await?;
        source.contents = source.read_contents().await?;
        source.catalog = source.contents.catalog.drain(..).map(TryInto::try_into).collect::<Result<_, _>>()?;
        let earlier = listed.backups[..at].last().filter(|(url, _)| *url == source.url);
        source.earlier = earlier.map(|(_, backup)| backup.clone());
        source.notices.extend(listed.fork_notice.clone());
        Ok(source)
    }
}

impl AvailableBackups {
    /// The error for a time after all backups and steps.
    pub(crate) fn too_early_for(&self, point: &RecoveryTarget, time: TimeUs) -> Rejection {
        let is_meant = |backup: &&Backup| point.backup.as_ref().is_none_or(|name| backup.is_called(name));
        let newest = self.backups.iter().map(|(_, backup)| backup).rfind(is_meant).map_or_default(describe_backup);
        let hint = format!("The newest is {newest}. A cluster that still runs can take one now.");
        with_hint(SNAPSHOT_TOO_OLD, format!("no backup reaches up to {}", format_time(time)), hint)
    }

    /// Rejects a choice among the backups if a newer one needs only another key, release or try to be read.
    fn check_newest_is_known(&self) -> Result<(), Rejection> {
        let newest = self.backups.last().map_or(0, |(_, backup)| backup.number());
        let mut newer = self.unreadable.iter().filter(|((_, number), _)| *number > newest);
        match newer.find(|(_, rejection)| rejection.sqlstate() != DATA_CORRUPTED) {
            Some((_, rejection)) => {
                let hint =
                    "If that cannot be mended, name an earlier backup, with as_of => now() for its steps.".to_owned();
                Err(with_hint(rejection.sqlstate(), rejection.to_string(), hint))
            }
            None => Ok(()),
        }
    }

    /// Keeps the backups on the timeline of the named one, else on the `own` timeline, else on the newest one's (R45).
    pub(crate) fn keep_one_timeline(
        &mut self,
        name: Option<&str>,
        own: Option<CatalogTimeline>,
    ) -> Result<(), Rejection> {
        let backups = || self.backups.iter().map(|(_, backup)| backup);
        let meant = || backups().filter(|backup| name.is_none_or(|name| backup.is_called(name)));
        let own = own.filter(|own| name.is_none() || meant().any(|backup| !backup.is_foreign_to(own)));
        let Some(timeline) = own.or_else(|| meant().next_back()?.timeline()) else { return Ok(()) };
        let Some(foreign) = backups().rfind(|backup| backup.is_foreign_to(&timeline)).map(describe_backup) else {
            return Ok(());
        };
        self.backups.retain(|(_, backup)| !backup.is_foreign_to(&timeline));
        if self.backups.is_empty() {
            let hint = format!("A backup of another timeline is restored only by its name. The newest is {foreign}.");
            return Err(with_hint(UNDEFINED_OBJECT, "this timeline of the cluster has no backup".to_owned(), hint));
        }
        self.fork_notice = name.is_none().then(|| {
            format!("backups of another timeline of the cluster were passed over; the newest of them is {foreign}")
        });
        Ok(())
    }
}

impl RestoreSource {
    pub async fn read_contents(&self) -> Result<wire::BackupContents, Rejection> {
        let contents = read_confirmed(&self.store, &self.backup, || self.store.contents(&self.backup)).await?;
        contents.inspect_err(|flaw| self.attempts.flaws().note_backup(&self.backup, &flaw.to_string()))
    }

    pub fn row_names(&self) -> RowNames<'_> {
        RowNames::new(self.tables(), self.objects(), self.databases().values().map(AsRef::as_ref))
    }

    pub fn tables(&self) -> impl Iterator<Item = &Table> {
        self.catalog
            .iter()
            .filter_map(|object| if let CatalogObject::Table(table) = object { Some(table) } else { None })
    }

    pub fn objects(&self) -> impl Iterator<Item = &SchemaObject> {
        self.catalog
            .iter()
            .filter_map(|other| if let CatalogObject::Object(object) = other { Some(object) } else { None })
    }

    pub fn databases(&self) -> Databases {
        let stored = self.catalog.iter().filter_map(|object| match object {
            CatalogObject::Database(database) => Some((database.id, Arc::new(database.clone()))),
            _ => None,
        });
        stored_or_initial(&stored.collect()).clone()
    }

    pub fn role_name(&self, id: RoleId) -> Option<&str> {
        // Roles stand behind the chunks, which may be many.
        self.catalog.iter().rev().find_map(|object| match object {
            CatalogObject::Role(role) if role.id == id => Some(role.name.as_str()),
            _ => None,
        })
    }

    /// The role of `view` with the name that `old` has in the backup.
    pub fn role_in(&self, view: &CatalogView, old: RoleId) -> Option<RoleId> {
        if old == EVERYBODY || PREDEFINED.iter().any(|(id, _)| *id == old) {
            return Some(old);
        }
        view.role_by_name(self.role_name(old)?).map(|role| role.id)
    }

    /// The chunks with their chunk backups, which are in the same order.
    pub fn chunks(&self) -> impl Iterator<Item = (&Chunk, &wire::ChunkImage)> {
        let chunks = self
            .catalog
            .iter()
            .filter_map(|object| if let CatalogObject::Chunk(chunk) = object { Some(chunk) } else { None });
        chunks.zip(&self.contents.images)
    }

    /// The time index entry at which one table, or the whole cluster, is restored.
    pub fn time_entry(&self, as_of: Option<TimeUs>, table: Option<TableId>) -> Result<TimeIndexEntry, Rejection> {
        let cut = self.cut;
        let Some(time) = as_of.filter(|time| *time < cut.time) else { return Ok(cut) };
        if let Some((_, changes)) = &self.within_step {
            let is_later = |table: &TableId| changes.tables.get(&table.0).is_some_and(|changed| *changed > time.0);
            let has_changed = match table {
                Some(table) => is_later(&table),
                None => changes.catalog > time.0 || self.tables().any(|table| is_later(&table.id)),
            };
            return if has_changed { Err(self.out_of_reach(time, "the next step has later commits")) } else { Ok(cut) };
        }

        let (older, newer) =
            self.contents.marks.split_at(self.contents.marks.partition_point(|entry| entry.time <= time.0));
        let is_unsure = newer.first().is_some_and(|next| self.contents.gaps.contains(&next.snapshot));
        let Some(entry) = older.last().filter(|_| !is_unsure).map(|entry| TimeIndexEntry::from(*entry)) else {
            return Err(self.out_of_reach(time, "no backup covers the state at that time"));
        };
        // Two clocks may differ.
        if entry.snapshot >= cut.snapshot {
            return Ok(cut);
        }
        let alterations = self.contents.alterations.clone().unwrap_or_default();
        let altered = table.map_or(Some(alterations.last), |table| alterations.tables.get(&table.0).copied());
        if altered.is_none_or(|altered| altered > entry.version.0) {
            return Err(self.out_of_reach(time, "DDL or a dropped chunk lies between then and the next backup"));
        }
        let chunk_backups = || self.chunks().filter(|(chunk, _)| table.is_none_or(|table| table == chunk.table));
        let stale: BTreeSet<u64> = self.stale.iter().map(|stale| stale.chunk).collect();
        if chunk_backups().any(|(chunk, _)| stale.contains(&chunk.id.0)) {
            return Err(self.out_of_reach(time, "a data node was lost before the next backup"));
        }
        if chunk_backups().any(|(_, chunk_backup)| Ts(chunk_backup.horizon) > entry.snapshot) {
            return Err(self.out_of_reach(time, "rows that were deleted since were purged before the next backup"));
        }
        Ok(entry)
    }

    /// The object for a restore at a past time. A sequence that was set back since would repeat the ids of those rows.
    pub fn object_at(&self, entry: TimeIndexEntry, mut object: SchemaObject) -> SchemaObject {
        let ObjectKind::Sequence(sequence) = &mut object.kind else { return object };
        let name = sequence_reached(object.oid);
        let reached = self.catalog.iter().find_map(|object| match object {
            CatalogObject::Setting(setting) if setting.name == name => Some(setting.value.parse::<i64>().ok()),
            _ => None,
        });
        if let Some(reached) = reached.filter(|_| entry != self.cut || self.within_step.is_some()) {
            let further = if sequence.increment > 0 { i64::max } else { i64::min };
            let next = sequence.next.zip(reached).map(|(next, reached)| further(next, reached));
            sequence.next = next.filter(|next| (sequence.min..=sequence.max).contains(next));
        }
        object
    }

    /// The error for a table or a database that the state at a time lacks.
    pub fn lacks_at(&self, time: TimeUs, what: &str) -> Rejection {
        if self.cut.time > time {
            return self.out_of_reach(time, &format!("the next backup has no {what}"));
        }
        let message = format!("cannot restore to {}: the archive has no {what} at that time", format_time(time));
        with_hint(SNAPSHOT_TOO_OLD, message, format!("Its last step before then is of {}.", format_time(self.cut.time)))
    }

    fn out_of_reach(&self, time: TimeUs, reason: &str) -> Rejection {
        let hint = match &self.earlier {
            Some(earlier) => {
                format!("The nearest backups are {} and {}.", describe_backup(earlier), describe_backup(&self.backup))
            }
            None => format!("The nearest backup is {}.", describe_backup(&self.backup)),
        };
        with_hint(SNAPSHOT_TOO_OLD, format!("cannot restore to {}: {reason}", format_time(time)), hint)
    }
}

fn one_cluster(clusters: Vec<ClusterId>, own: Option<ClusterId>) -> Result<Option<ClusterId>, Rejection> {
    let names: BTreeSet<String> = clusters.iter().map(ToString::to_string).collect();
    match own.filter(|own| clusters.contains(own)) {
        None if names.len() > 1 => {
            let hint = format!("Name one of the clusters {}.", Vec::from_iter(names).join(", "));
            Err(with_hint(AMBIGUOUS_PARAMETER, "backups of several clusters fit".to_owned(), hint))
        }
        own => Ok(own.or(clusters.first().copied())),
    }
}

fn missing(point: &RecoveryTarget) -> Rejection {
    let message = point
        .backup
        .as_ref()
        .map_or("there is no backup".to_owned(), |name| format!("backup \"{name}\" does not exist"));
    with_hint(UNDEFINED_OBJECT, message, "The view meridian_information.backups lists the backups.".to_owned())
}

fn describe_backup(backup: &Backup) -> String {
    format!("\"{}\" of {}", backup.name(), format_time(backup.cut().time))
}
