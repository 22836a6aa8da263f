//! An archived step with the catalog at its cut. A descriptor has the changes since a checkpoint, so any step's catalog
//! takes two reads.

use std::collections::BTreeMap;
use std::sync::Arc;

use meridian_proto::archive::StepName;
use meridian_proto::catalog::{CatalogObject, CatalogObjectKey, Chunk, Table};
use meridian_proto::job::JobHistory;
use meridian_proto::role::Role;
use meridian_proto::time_mark::TimeMark;
use meridian_proto::wire::{CatalogCheckpoint, StepDescriptor};
use meridian_proto::{ChunkId, Epoch, NodeId, Refusal, RoleId};
use meridian_store::ArchiveFiles;

#[derive(Clone)]
pub(crate) struct ArchivedStep {
    pub name: StepName,
    pub descriptor: StepDescriptor,
    pub catalog: Arc<StepCatalog>,
    /// The catalog in the descriptor's checkpoint.
    pub checkpoint: Arc<StepCatalog>,
}

/// The objects of a backup's catalog, without the places of chunks and the runs of jobs.
#[derive(Clone, Default)]
pub(crate) struct StepCatalog(BTreeMap<CatalogObjectKey, CatalogObject>);

#[derive(Default)]
pub(crate) struct CatalogChanges {
    pub changed: Vec<CatalogObject>,
    pub removed: Vec<CatalogObjectKey>,
}

impl ArchivedStep {
    /// `known` spares the read of its checkpoint.
    pub async fn read(files: &ArchiveFiles, name: StepName, known: Option<&Self>) -> Result<Self, Refusal> {
        let descriptor = files.descriptor(&name).await?;
        let checkpoint = match known.filter(|known| known.descriptor.checkpoint == descriptor.checkpoint) {
            Some(known) => Arc::clone(&known.checkpoint),
            None => {
                let stored: CatalogCheckpoint = files.read(&descriptor.checkpoint.clone().unwrap_or_default()).await?;
                Arc::new(StepCatalog::new(stored.objects.into_iter().map(TryInto::try_into).collect::<Result<_, _>>()?))
            }
        };
        let mut catalog = StepCatalog::clone(&checkpoint);
        for key in &descriptor.removed {
            catalog.0.remove(&key.clone().try_into()?);
        }
        for object in &descriptor.changed {
            let object = CatalogObject::try_from(object.clone())?;
            catalog.0.insert(object.key(), object);
        }
        Ok(Self { name, descriptor, catalog: Arc::new(catalog), checkpoint })
    }

    pub fn cut(&self) -> TimeMark {
        self.descriptor.cut.unwrap_or_default().into()
    }
}

impl StepCatalog {
    pub fn new(objects: Vec<CatalogObject>) -> Self {
        let keyed = objects.into_iter().map(|mut object| {
            if let CatalogObject::Job(job) = &mut object {
                job.history = JobHistory::default();
            }
            (object.key(), object)
        });
        Self(keyed.collect())
    }

    pub fn objects(&self) -> impl Iterator<Item = &CatalogObject> {
        self.0.values()
    }

    pub fn tables(&self) -> impl Iterator<Item = &Table> {
        self.objects().filter_map(|object| if let CatalogObject::Table(table) = object { Some(table) } else { None })
    }

    pub fn chunk(&self, id: ChunkId) -> Option<&Chunk> {
        if let CatalogObject::Chunk(chunk) = self.0.get(&CatalogObjectKey::Chunk(id))? { Some(chunk) } else { None }
    }

    pub fn role(&self, id: RoleId) -> Option<&Role> {
        if let CatalogObject::Role(role) = self.0.get(&CatalogObjectKey::Role(id))? { Some(role) } else { None }
    }

    pub fn changes_since(&self, earlier: &Self) -> CatalogChanges {
        let (mut changes, mut earlier) = (CatalogChanges::default(), earlier.0.iter().peekable());
        for (key, object) in &self.0 {
            while let Some((gone, _)) = earlier.next_if(|(other, _)| *other < key) {
                changes.removed.push(gone.clone());
            }
            if earlier.next_if(|(other, _)| *other == key).is_none_or(|(_, was)| was != object) {
                changes.changed.push(object.clone());
            }
        }
        changes.removed.extend(earlier.map(|(gone, _)| gone.clone()));
        changes
    }

    /// Whether the changes drop or rename one of this catalog's tables or databases.
    pub fn loses_name_by(&self, changes: &CatalogChanges) -> bool {
        let is_renamed = |now: &CatalogObject| match (self.0.get(&now.key()), now) {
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
}

/// A chunk without its replicas, so that no failover or move changes the archive's catalog.
pub(crate) fn unplaced(chunk: &Chunk) -> Chunk {
    Chunk {
        epoch: Epoch(0),
        primary: NodeId(0),
        in_sync: Vec::new(),
        followers: Vec::new(),
        suspects: Vec::new(),
        wanted: Vec::new(),
        operation: None,
        ..*chunk
    }
}
