//! Constraints of tables.

use super::{ConvertError, error, narrow, required};
use crate::constraint::{
    Constraint, ConstraintKind, ConstraintTiming, ForeignKey, GeneratedColumn, GeneratedKind, KeyConstraint,
    KeyPartOptions, ReferenceAction,
};
use crate::ids::{ColumnId, TableId};
use crate::wire;

impl From<Constraint> for wire::Constraint {
    fn from(constraint: Constraint) -> Self {
        use wire::constraint::Kind as Wire;
        let kind = match constraint.kind {
            ConstraintKind::Key(key) => Wire::Key(wire::KeyConstraint {
                is_primary: key.is_primary,
                nulls_equal: key.nulls_equal,
                is_index: key.is_index,
                parts: key.parts,
                condition: key.condition,
                options: key.options.into_iter().map(Into::into).collect(),
                included: key.included,
            }),
            ConstraintKind::Check(condition) => Wire::Check(condition),
            ConstraintKind::Index(definition) => Wire::Index(definition),
            ConstraintKind::Foreign(foreign) => Wire::ForeignKey(wire::ForeignKey {
                table: foreign.table.0,
                columns: raw_columns(&foreign.columns),
                on_delete: wire::ReferenceAction::from(foreign.on_delete).into(),
                on_update: wire::ReferenceAction::from(foreign.on_update).into(),
                is_deferrable: foreign.timing.is_deferrable,
                is_deferred: foreign.timing.is_deferred,
                is_full: foreign.is_full,
                set_on_delete: foreign.set_on_delete,
            }),
        };
        Self { oid: constraint.oid, name: constraint.name, columns: raw_columns(&constraint.columns), kind: Some(kind) }
    }
}

impl From<KeyPartOptions> for wire::KeyPartOptions {
    fn from(KeyPartOptions { operator_class, is_descending, nulls_first }: KeyPartOptions) -> Self {
        Self { operator_class, is_descending, nulls_first }
    }
}

impl From<wire::KeyPartOptions> for KeyPartOptions {
    fn from(wire::KeyPartOptions { operator_class, is_descending, nulls_first }: wire::KeyPartOptions) -> Self {
        Self { operator_class, is_descending, nulls_first }
    }
}

impl TryFrom<wire::Constraint> for Constraint {
    type Error = ConvertError;

    fn try_from(wire: wire::Constraint) -> Result<Self, ConvertError> {
        use wire::constraint::Kind as Wire;
        let kind = match required(wire.kind, "kind of a constraint")? {
            Wire::Key(key) => ConstraintKind::Key(KeyConstraint {
                is_primary: key.is_primary,
                nulls_equal: key.nulls_equal,
                is_index: key.is_index,
                parts: key.parts,
                condition: key.condition,
                options: key.options.into_iter().map(Into::into).collect(),
                included: key.included,
            }),
            Wire::Check(condition) => ConstraintKind::Check(condition),
            Wire::Index(definition) => ConstraintKind::Index(definition),
            Wire::ForeignKey(foreign) => ConstraintKind::Foreign(ForeignKey {
                on_delete: action(foreign.on_delete)?,
                on_update: action(foreign.on_update)?,
                timing: ConstraintTiming { is_deferrable: foreign.is_deferrable, is_deferred: foreign.is_deferred },
                table: TableId(foreign.table),
                columns: columns(foreign.columns)?,
                is_full: foreign.is_full,
                set_on_delete: foreign.set_on_delete,
            }),
        };
        Ok(Self { oid: wire.oid, name: wire.name, columns: columns(wire.columns)?, kind })
    }
}

impl From<ReferenceAction> for wire::ReferenceAction {
    fn from(action: ReferenceAction) -> Self {
        match action {
            ReferenceAction::NoAction => Self::NoAction,
            ReferenceAction::Restrict => Self::Restrict,
            ReferenceAction::Cascade => Self::Cascade,
            ReferenceAction::SetNull => Self::SetNull,
            ReferenceAction::SetDefault => Self::SetDefault,
        }
    }
}

fn action(raw: i32) -> Result<ReferenceAction, ConvertError> {
    match wire::ReferenceAction::try_from(raw) {
        Ok(wire::ReferenceAction::NoAction) => Ok(ReferenceAction::NoAction),
        Ok(wire::ReferenceAction::Restrict) => Ok(ReferenceAction::Restrict),
        Ok(wire::ReferenceAction::Cascade) => Ok(ReferenceAction::Cascade),
        Ok(wire::ReferenceAction::SetNull) => Ok(ReferenceAction::SetNull),
        Ok(wire::ReferenceAction::SetDefault) => Ok(ReferenceAction::SetDefault),
        _ => error(format!("unknown action {raw} of a foreign key")),
    }
}

impl From<GeneratedColumn> for wire::Generated {
    fn from(generated: GeneratedColumn) -> Self {
        use wire::generated::Kind as Wire;
        let kind = match generated.kind {
            GeneratedKind::Identity { is_always } => Wire::IdentityAlways(is_always),
            GeneratedKind::Stored(text) => Wire::Stored(text),
        };
        Self { column: generated.column.0.into(), kind: Some(kind) }
    }
}

impl TryFrom<wire::Generated> for GeneratedColumn {
    type Error = ConvertError;

    fn try_from(wire: wire::Generated) -> Result<Self, ConvertError> {
        use wire::generated::Kind as Wire;
        let kind = match required(wire.kind, "kind of a generated column")? {
            Wire::IdentityAlways(is_always) => GeneratedKind::Identity { is_always },
            Wire::Stored(text) => GeneratedKind::Stored(text),
        };
        Ok(Self { column: ColumnId(narrow(wire.column, "column id")?), kind })
    }
}

fn raw_columns(columns: &[ColumnId]) -> Vec<u32> {
    columns.iter().map(|column| column.0.into()).collect()
}

fn columns(raw: Vec<u32>) -> Result<Vec<ColumnId>, ConvertError> {
    raw.into_iter().map(|column| narrow(column, "column id").map(ColumnId)).collect()
}
