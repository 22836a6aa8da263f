//! An archived step with the catalog at its cut. A descriptor has the changes since a checkpoint, so any step's catalog
//! takes two reads.

use std::collections::BTreeMap;
use std::sync::Arc;

use meridian_cluster::CatalogView;
use meridian_proto::archive::StepName;
use meridian_proto::catalog::{CatalogObject, CatalogObjectKey, Chunk, Table};
use meridian_proto::job::{Job, JobHistory};
use meridian_proto::role::Role;
use meridian_proto::time_index::TimeIndexEntry;
use meridian_proto::wire::{CatalogCheckpoint, StepDescriptor};
use meridian_proto::{ChunkId, Epoch, JobId, NodeId, Rejection, RoleId};
use meridian_store::ArchiveFiles;

#[derive(Clone)]
pub(crate) struct ArchivedStep {
    pub name: StepName,
    pub descriptor: StepDescriptor,
    pub catalog: Arc<StepCatalog>,
    /// The catalog in the descriptor's checkpoint.
    pub checkpoint: Arc<StepCatalog>,
}

/// The objects of a backup's catalog, without the places of chunks and the past runs of jobs.
#[derive(Clone, Default)]
pub(crate) struct StepCatalog {
    /// Shared by the steps between which no chunk has come or gone, so that their cost does not grow with the chunks.
    chunks: Arc<ObjectMap>,
    others: ObjectMap,
    /// The view of the cut, if this node has taken it.
    view: Option<Arc<CatalogView>>,
}

type ObjectMap = BTreeMap<CatalogObjectKey, CatalogObject>;

#[derive(Default)]
pub(crate) struct CatalogChanges {
    pub changed: Vec<CatalogObject>,
    pub removed: Vec<CatalogObjectKey>,
}

impl ArchivedStep {
    /// `known` spares the read of its checkpoint.
    pub async fn read(files: &ArchiveFiles, name: StepName, known: Option<&Self>) -> Result<Self, Rejection> {
        let descriptor = files.descriptor(&name).await?;
        let checkpoint = match known.filter(|known| known.descriptor.checkpoint == descriptor.checkpoint) {
            Some(known) => Arc::clone(&known.checkpoint),
            None => {
                let stored: CatalogCheckpoint = files.read(&descriptor.checkpoint.clone().unwrap_or_default()).await?;
                Arc::new(StepCatalog::new(stored.objects.into_iter().map(TryInto::try_into).collect::<Result<_, _>>()?))
            }
        };
        let mut catalog = StepCatalog { view: None, ..StepCatalog::clone(&checkpoint) };
        for key in &descriptor.removed {
            let key = key.clone().try_into()?;
            catalog.map_of(&key).remove(&key);
        }
        for object in &descriptor.changed {
            let object = CatalogObject::try_from(object.clone())?;
            catalog.map_of(&object.key()).insert(object.key(), object);
        }
        Ok(Self { name, descriptor, catalog: Arc::new(catalog), checkpoint })
    }

    pub fn cut(&self) -> TimeIndexEntry {
        self.descriptor.cut.unwrap_or_default().into()
    }
}

impl StepCatalog {
    pub fn new(objects: Vec<CatalogObject>) -> Self {
        let keyed = objects.into_iter().map(|mut object| {
            if let CatalogObject::Job(job) = &mut object {
                job.history = without_runs(&job.history);
            }
            (object.key(), object)
        });
        let (chunks, others): (Vec<_>, Vec<_>) = keyed.partition(|(key, _)| matches!(key, CatalogObjectKey::Chunk(_)));
        Self { chunks: Arc::new(chunks.into_iter().collect()), others: others.into_iter().collect(), view: None }
    }

    /// The catalog of a cut. `objects` is asked for chunks only if they may differ from those of `earlier`.
    pub fn of_view(
        view: &Arc<CatalogView>,
        earlier: Option<&Self>,
        objects: impl FnOnce(bool) -> Result<Vec<CatalogObject>, Rejection>,
    ) -> Result<Self, Rejection> {
        let known = earlier.filter(|earlier| earlier.has_chunks_of(view)).map(|earlier| Arc::clone(&earlier.chunks));
        let Self { chunks, others, .. } = Self::new(objects(known.is_none())?);
        Ok(Self { chunks: known.unwrap_or(chunks), others, view: Some(Arc::clone(view)) })
    }

    /// Whether a view surely has the same chunks.
    pub fn has_chunks_of(&self, view: &CatalogView) -> bool {
        self.view.as_ref().is_some_and(|own| own.has_chunks_of(view))
    }

    fn map_of(&mut self, key: &CatalogObjectKey) -> &mut ObjectMap {
        if matches!(key, CatalogObjectKey::Chunk(_)) { Arc::make_mut(&mut self.chunks) } else { &mut self.others }
    }

    /// In the order of the keys.
    pub fn objects(&self) -> impl Iterator<Item = &CatalogObject> {
        let first_chunk = CatalogObjectKey::Chunk(ChunkId(0));
        let (before, after) = (self.others.range(..&first_chunk), self.others.range(&first_chunk..));
        before.chain(&*self.chunks).chain(after).map(|(_, object)| object)
    }

    pub fn tables(&self) -> impl Iterator<Item = &Table> {
        self.others
            .values()
            .filter_map(|object| if let CatalogObject::Table(table) = object { Some(table) } else { None })
    }

    pub fn chunk(&self, id: ChunkId) -> Option<&Chunk> {
        if let CatalogObject::Chunk(chunk) = self.chunks.get(&CatalogObjectKey::Chunk(id))? {
            Some(chunk)
        } else {
            None
        }
    }

    pub fn role(&self, id: RoleId) -> Option<&Role> {
        if let CatalogObject::Role(role) = self.others.get(&CatalogObjectKey::Role(id))? { Some(role) } else { None }
    }

    pub fn job(&self, id: JobId) -> Option<&Job> {
        if let CatalogObject::Job(job) = self.others.get(&CatalogObjectKey::Job(id))? { Some(job) } else { None }
    }

    /// In the order of the keys.
    pub fn changes_since(&self, earlier: &Self) -> CatalogChanges {
        let mut changes = CatalogChanges::default();
        changes.add(&earlier.others, &self.others);
        if !Arc::ptr_eq(&earlier.chunks, &self.chunks) {
            changes.add(&earlier.chunks, &self.chunks);
            changes.changed.sort_by_cached_key(CatalogObject::key);
            changes.removed.sort();
        }
        changes
    }

    /// Whether the changes drop or rename one of this catalog's tables or databases.
    pub fn loses_name_by(&self, changes: &CatalogChanges) -> bool {
        let is_renamed = |now: &CatalogObject| match (self.others.get(&now.key()), now) {
            (Some(CatalogObject::Table(was)), CatalogObject::Table(now)) => {
                (&was.namespace, &was.name) != (&now.namespace, &now.name)
            }
            (Some(CatalogObject::Database(was)), CatalogObject::Database(now)) => was.name != now.name,
            _ => false,
        };
        let has_name =
            |key: &CatalogObjectKey| matches!(key, CatalogObjectKey::Table(_) | CatalogObjectKey::Database(_));
        changes.removed.iter().any(has_name) || changes.changed.iter().any(is_renamed)
    }
}

impl CatalogChanges {
    pub fn is_empty(&self) -> bool {
        self.changed.is_empty() && self.removed.is_empty()
    }

    fn add(&mut self, earlier: &ObjectMap, later: &ObjectMap) {
        let mut earlier = earlier.iter().peekable();
        for (key, object) in later {
            while let Some((removed, _)) = earlier.next_if(|(other, _)| *other < key) {
                self.removed.push(removed.clone());
            }
            if earlier.next_if(|(other, _)| *other == key).is_none_or(|(_, was)| was != object) {
                self.changed.push(object.clone());
            }
        }
        self.removed.extend(earlier.map(|(removed, _)| removed.clone()));
    }
}

/// A job's history as another cluster takes it over. A run that has not ended is due again, as after a node's loss.
pub(crate) fn without_runs(history: &JobHistory) -> JobHistory {
    JobHistory { next_start: history.next_start.or(history.last_start), ..JobHistory::default() }
}

/// A chunk without its replicas, so that no failover or move changes the archive's catalog.
pub(crate) fn unplaced(chunk: &Chunk) -> Chunk {
    Chunk {
        epoch: Epoch(0),
        primary: NodeId(0),
        in_sync: Vec::new(),
        lagging: Vec::new(),
        suspects: Vec::new(),
        wanted: Vec::new(),
        operation: None,
        ..*chunk
    }
}
