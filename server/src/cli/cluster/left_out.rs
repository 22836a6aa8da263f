//! Repeats a recovery that has left out a data node (R29). That node had joined after the view on which the recovery
//! was founded, so its own view is the better base. The other nodes have followed the recovered catalog since, and
//! the better base may replace that catalog only if they lose no row by it.

use meridian_cluster::CatalogView;
use meridian_proto::CatalogVersion;
use meridian_proto::catalog::{CatalogDelta, CatalogObject, ClusterSetting};
use meridian_proto::object::{ObjectKind, SchemaObject};
use meridian_proto::timeline_segment::{self, MetaRecovery};

/// Whether `missed` continues the view on which the last recovery of `recovered` was founded.
pub fn continues_base(missed: &CatalogView, recovered: &CatalogView) -> bool {
    let (recovery, timeline) = (MetaRecovery::of(recovered.setting(timeline_segment::RECOVERED)), recovered.timeline());
    let Some(leap) = timeline.segments.iter().find(|first| first.segment == recovery.nonce) else { return false };
    let (base, missed) = (timeline.point_at(CatalogVersion(leap.version.0 - 1)), missed.timeline());
    missed.contains(base) && !timeline.contains(missed.tip()) && missed.version < recovery.version
}

/// The view `missed`, with the catalog timelines of `recovered` in the versions that the next leap skips. The next
/// catalog then continues what any data node has seen (R15), and is on one timeline with both views (R44).
pub fn merge(missed: &CatalogView, recovered: &CatalogView) -> Result<CatalogView, String> {
    check_no_loss(missed, recovered)?;
    let recovery = MetaRecovery::of(recovered.setting(timeline_segment::RECOVERED));
    let later = recovered.timeline().segments.into_iter().filter(|first| first.version > recovery.version);
    let mut settings = vec![timeline_segment::setting(recovery.version, recovery.nonce)];
    settings.extend(later.map(|first| timeline_segment::setting(first.version, first.segment)));
    for name in missed.data_nodes().map(|node| timeline_segment::given_up(node.id)) {
        settings.extend(recovered.setting(&name).map(|value| ClusterSetting { name, value: value.to_owned() }));
    }
    let sequences = missed.objects().filter_map(|object| advanced(object, recovered)).map(CatalogObject::Object);
    let changed = settings.into_iter().map(CatalogObject::Setting).chain(sequences).collect();
    let delta = CatalogDelta { from: missed.version(), to: missed.version(), changed, removed: Vec::new() };
    missed.apply(&delta).map_err(|gap| gap.to_string())
}

fn check_no_loss(missed: &CatalogView, recovered: &CatalogView) -> Result<(), String> {
    if missed.cluster_version() != recovered.cluster_version() {
        return Err("the cluster version".to_owned());
    }
    if let Some(node) = recovered.data_nodes().find(|node| missed.node(node.id).is_none()) {
        return Err(format!("data node \"{}\"", node.name));
    }
    for table in recovered.tables() {
        let has_columns = missed.table(table.id).is_some_and(|other| other.schema == table.schema);
        let has_chunks = recovered
            .chunks_of(table.id)
            .all(|chunk| missed.chunk(chunk.id).is_some_and(|other| other.in_sync == chunk.in_sync));
        if !has_columns || !has_chunks {
            return Err(format!("the columns, chunks or replicas of {}.{}", table.namespace, table.name));
        }
    }
    Ok(())
}

/// A sequence at the further of its two positions, since rows may have the values of both.
fn advanced(object: &SchemaObject, recovered: &CatalogView) -> Option<SchemaObject> {
    let ObjectKind::Sequence(mut sequence) = object.kind.clone() else { return None };
    let ObjectKind::Sequence(other) = &recovered.objects().find(|other| other.oid == object.oid)?.kind else {
        return None;
    };
    let further = if sequence.increment > 0 { i64::max } else { i64::min };
    let next = sequence.next.zip(other.next).map(|(own, other)| further(own, other));
    sequence.next = next.filter(|next| (sequence.min..=sequence.max).contains(next));
    Some(SchemaObject { kind: ObjectKind::Sequence(sequence), ..object.clone() })
}
