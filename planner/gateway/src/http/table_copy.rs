//! The commands that create an empty copy of a table in another schema, with the same owner and grants. SQL would not
//! do: the sender may lack the privileges, and no expression of the table may run with those of another role.

use meridian_cluster::CatalogView;
use meridian_planner_catalog::copied_sequences::redirect_sequences;
use meridian_proto::ColumnId;
use meridian_proto::catalog::{Table, table_of_batch};
use meridian_proto::command::{CreateHypertable, CreateTable, MetaCommand, SetCompression};
use meridian_proto::compression::{CompressionChange, OrderBy, OrderByName};
use meridian_proto::object::{ObjectKind, SchemaObject, Sequence};
use meridian_proto::role::{AccessChange, ObjectAcl, ObjectName};
use meridian_proto::schema::Column;

/// The copy must be the first table of its batch. It has no foreign keys, triggers or jobs.
pub fn copy_table(view: &CatalogView, source: &Table, schema: &str) -> Vec<MetaCommand> {
    let relation = |name: &str| ObjectName::Relation { namespace: schema.to_owned(), name: name.to_owned() };
    let copy_of = |object| Some((object, copy_sequence(object, source, schema)?));
    let sequences: Vec<_> = view.objects().map(AsRef::as_ref).filter_map(copy_of).collect();
    let mut table = Table { namespace: schema.to_owned(), ..source.clone() };
    redirect_sequences(&mut table, &sequences);
    let mut commands = vec![create_table(&table)];
    commands.extend(create_hypertable(view, &table).into_iter().chain(set_compression(&table)));

    let mut access = ObjectAcl::clone(&view.access(source.id.0));
    for grant in &mut access.grants {
        grant.column = new_id(source, grant.column);
    }
    commands.extend(copy_access(&access, &relation(&table.name)));
    for (old, object) in sequences {
        commands.push(MetaCommand::CreateObject { object, replaces: false, if_not_exists: false });
        commands.extend(copy_access(&view.access(old.oid), &relation(&old.name)));
    }
    commands
}

pub fn copy_access(access: &ObjectAcl, object: &ObjectName) -> Vec<MetaCommand> {
    let grants = access.grants.iter().copied().map(AccessChange::Grant);
    let changes = [AccessChange::Own(access.owner)].into_iter().chain(grants);
    changes.map(|change| MetaCommand::ChangeAccess { object: object.clone(), change }).collect()
}

/// `None` unless the object is a sequence of the table.
fn copy_sequence(object: &SchemaObject, table: &Table, schema: &str) -> Option<SchemaObject> {
    let ObjectKind::Sequence(sequence) = &object.kind else { return None };
    let (_, column) = sequence.owner.filter(|(owner, _)| *owner == table.id)?;
    let owner = Some((table_of_batch(0), new_id(table, column)));
    let kind = ObjectKind::Sequence(Sequence { next: Some(sequence.start), owner, ..sequence.clone() });
    Some(SchemaObject::new(schema.to_owned(), object.name.clone(), kind))
}

fn create_table(table: &Table) -> MetaCommand {
    let Table { namespace, name, schema, mut constraints, mut generated, .. } = table.clone();
    constraints.retain(|constraint| constraint.foreign().is_none());
    for constraint in &mut constraints {
        constraint.oid = 0;
        constraint.columns.iter_mut().for_each(|id| *id = new_id(table, *id));
    }
    generated.iter_mut().for_each(|generated| generated.column = new_id(table, generated.column));
    let columns = schema.columns.into_iter().map(|column| Column { missing: None, ..column }).collect();
    MetaCommand::CreateTable(CreateTable { namespace, name, columns, if_not_exists: false, constraints, generated })
}

fn create_hypertable(view: &CatalogView, table: &Table) -> Option<MetaCommand> {
    let hypertable = table.hypertable()?;
    let nodes = u16::try_from(view.data_nodes().count()).unwrap_or(u16::MAX);
    Some(MetaCommand::CreateHypertable(CreateHypertable {
        namespace: table.namespace.clone(),
        table: table.name.clone(),
        time_column: name_of(table, hypertable.time_column),
        space: hypertable
            .space
            .iter()
            .map(|space| (name_of(table, space.column), (!hypertable.chosen.follows_cluster).then_some(space.cells)))
            .collect(),
        chunk_interval_us: Some(hypertable.chunk_interval_us),
        replication_factor: Some(table.replication_factor.min(nodes)),
        data_nodes: Vec::new(),
        if_not_exists: false,
        sealed: Vec::new(),
        indexes: Vec::new(),
    }))
}

fn set_compression(table: &Table) -> Option<MetaCommand> {
    let compression = table.hypertable()?.compression.as_ref()?;
    let by_name = |&OrderBy { column, descending, nulls_first }: &OrderBy| OrderByName {
        column: name_of(table, column),
        descending,
        nulls_first,
    };
    let change = Some(CompressionChange {
        segment_by: Some(compression.segment_by.iter().map(|id| name_of(table, *id)).collect()),
        order_by: Some(compression.order_by.iter().map(by_name).collect()),
    });
    Some(MetaCommand::SetCompression(SetCompression {
        namespace: table.namespace.clone(),
        table: table.name.clone(),
        change,
        is_by_time_alone: table.hypertable()?.is_by_time_alone(),
    }))
}

/// The catalog numbers the columns of a new table from 1, without the gaps that dropped columns have left.
fn new_id(table: &Table, old: ColumnId) -> ColumnId {
    table.schema.position_of(old).and_then(|position| u16::try_from(position + 1).ok()).map_or(old, ColumnId)
}

fn name_of(table: &Table, id: ColumnId) -> String {
    table.schema.column(id).map_or_default(|column| column.name.clone())
}
