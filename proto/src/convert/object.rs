//! Objects of SQL schemas.

use super::{ConvertError, collation_of, error, narrow, required};
use crate::collation::Locale;
use crate::ids::{ColumnId, DatabaseId, TableId};
use crate::object::{Domain, MaterializedStorage};
use crate::object::{ObjectComment, ObjectKind, SchemaObject, Sequence, StoredRoutine, Trigger, View, ViewOptions};
use crate::types::SqlType;
use crate::wire;

impl From<SchemaObject> for wire::Object {
    fn from(object: SchemaObject) -> Self {
        use wire::object::Kind as Wire;
        let kind = match object.kind {
            ObjectKind::Sequence(sequence) => Wire::Sequence(sequence.into()),
            ObjectKind::View(view) => Wire::View(view.into()),
            ObjectKind::Schema => Wire::Schema(wire::Done {}),
            ObjectKind::Enum(labels) => Wire::Labels(wire::EnumLabels { labels }),
            ObjectKind::Domain(domain) => Wire::Domain(wire::Domain {
                value: Some(domain.value.into()),
                checks: domain.checks.into_iter().map(Into::into).collect(),
            }),
            ObjectKind::Composite(attributes) => {
                Wire::Composite(wire::Composite { attributes: attributes.into_iter().map(Into::into).collect() })
            }
            ObjectKind::Routine(StoredRoutine { name, definition }) => {
                Wire::Routine(wire::Routine { name, definition })
            }
            ObjectKind::Collation(Locale { collate, ctype, icu }) => {
                Wire::Collation(wire::Locale { collate, ctype, icu })
            }
            ObjectKind::Trigger(trigger) => Wire::Trigger(trigger.into()),
        };
        Self {
            oid: object.oid,
            database: object.database.wire(),
            namespace: object.namespace,
            name: object.name,
            kind: Some(kind),
        }
    }
}

impl TryFrom<wire::Object> for SchemaObject {
    type Error = ConvertError;

    fn try_from(wire: wire::Object) -> Result<Self, ConvertError> {
        use wire::object::Kind as Wire;
        let kind = match required(wire.kind, "kind of an object")? {
            Wire::Sequence(sequence) => ObjectKind::Sequence(sequence.try_into()?),
            Wire::View(view) => ObjectKind::View(view.try_into()?),
            Wire::Schema(_) => ObjectKind::Schema,
            Wire::Labels(labels) => ObjectKind::Enum(labels.labels),
            Wire::Domain(domain) => ObjectKind::Domain(Box::new(Domain {
                value: required(domain.value, "base type of a domain")?.try_into()?,
                checks: domain.checks.into_iter().map(TryInto::try_into).collect::<Result<_, _>>()?,
            })),
            Wire::Composite(composite) => ObjectKind::Composite(
                composite.attributes.into_iter().map(TryInto::try_into).collect::<Result<_, _>>()?,
            ),
            Wire::Routine(wire::Routine { name, definition }) => {
                ObjectKind::Routine(StoredRoutine { name, definition })
            }
            Wire::Collation(wire::Locale { collate, ctype, icu }) => {
                ObjectKind::Collation(Locale { collate, ctype, icu })
            }
            Wire::Trigger(trigger) => ObjectKind::Trigger(trigger.into()),
        };
        Ok(Self {
            oid: wire.oid,
            database: DatabaseId::of_wire(wire.database),
            namespace: wire.namespace,
            name: wire.name,
            kind,
        })
    }
}

impl From<View> for wire::View {
    fn from(view: View) -> Self {
        let types = view.types.iter().map(SqlType::stored_name).collect();
        let continuous = view.continuous.map(|aggregate| (*aggregate).into());
        let materialized = view
            .materialized
            .map(|storage| wire::Materialized { table: storage.table.0, is_populated: storage.is_populated });
        let ViewOptions { is_invoker, is_barrier, reloptions } = view.options;
        let collations = view.collations.into_iter().map(|own| own.map_or_default(|own| own.stored()));
        Self {
            query: view.query,
            columns: view.columns,
            types,
            collations: collations.collect(),
            continuous,
            materialized,
            is_invoker,
            is_barrier,
            reloptions,
        }
    }
}

impl TryFrom<wire::View> for View {
    type Error = ConvertError;

    fn try_from(wire: wire::View) -> Result<Self, ConvertError> {
        let read = |name: &String| match SqlType::parse_stored(name) {
            Some(sql_type) => Ok(sql_type),
            None => error(format!("unknown type {name:.64?} of a view's column")),
        };
        let types = wire.types.iter().map(read).collect::<Result<Vec<_>, _>>()?;
        if types.len() != wire.columns.len() {
            return error("a view's columns and their types are not as many");
        }
        let continuous = wire.continuous.map(TryInto::try_into).transpose()?.map(Box::new);
        let materialized = wire
            .materialized
            .map(|storage| MaterializedStorage { table: TableId(storage.table), is_populated: storage.is_populated });
        let options =
            ViewOptions { is_invoker: wire.is_invoker, is_barrier: wire.is_barrier, reloptions: wire.reloptions };
        let collations = wire.collations.iter().map(|own| (!own.is_empty()).then(|| collation_of(own)).transpose());
        let collations = collations.collect::<Result<_, _>>()?;
        Ok(Self { query: wire.query, columns: wire.columns, types, collations, continuous, materialized, options })
    }
}

impl From<Sequence> for wire::Sequence {
    fn from(sequence: Sequence) -> Self {
        let owner = sequence.owner;
        Self {
            next: sequence.next,
            start: sequence.start,
            increment: sequence.increment,
            min: sequence.min,
            max: sequence.max,
            cycles: sequence.cycles,
            owner_table: owner.map_or(0, |(table, _)| table.0),
            owner_column: owner.map_or(0, |(_, column)| column.0.into()),
        }
    }
}

impl TryFrom<wire::Sequence> for Sequence {
    type Error = ConvertError;

    fn try_from(wire: wire::Sequence) -> Result<Self, ConvertError> {
        if wire.increment == 0 || wire.min > wire.max {
            return error("a sequence without values");
        }
        let owner = (wire.owner_table != 0).then(|| {
            Ok::<_, ConvertError>((TableId(wire.owner_table), ColumnId(narrow(wire.owner_column, "column id")?)))
        });
        Ok(Self {
            next: wire.next,
            start: wire.start,
            increment: wire.increment,
            min: wire.min,
            max: wire.max,
            cycles: wire.cycles,
            owner: owner.transpose()?,
        })
    }
}

impl From<Trigger> for wire::Trigger {
    fn from(trigger: Trigger) -> Self {
        let Trigger {
            name,
            table,
            function,
            events,
            is_before,
            is_for_rows,
            is_enabled,
            columns,
            condition,
            arguments,
            old_table,
            new_table,
        } = trigger;
        Self {
            name,
            table: table.0,
            function,
            events,
            is_before,
            is_for_rows,
            is_enabled,
            columns,
            condition,
            arguments,
            old_table,
            new_table,
        }
    }
}

impl From<wire::Trigger> for Trigger {
    fn from(wire: wire::Trigger) -> Self {
        let wire::Trigger {
            name,
            table,
            function,
            events,
            is_before,
            is_for_rows,
            is_enabled,
            columns,
            condition,
            arguments,
            old_table,
            new_table,
        } = wire;
        Self {
            name,
            table: TableId(table),
            function,
            events,
            is_before,
            is_for_rows,
            is_enabled,
            columns,
            condition,
            arguments,
            old_table,
            new_table,
        }
    }
}

impl From<ObjectComment> for wire::Comment {
    fn from(comment: ObjectComment) -> Self {
        Self { object: comment.object, column: comment.column.0.into(), text: comment.text }
    }
}

impl TryFrom<wire::Comment> for ObjectComment {
    type Error = ConvertError;

    fn try_from(wire: wire::Comment) -> Result<Self, ConvertError> {
        Ok(Self { object: wire.object, column: ColumnId(narrow(wire.column, "column id")?), text: wire.text })
    }
}
