//! Constraints on a table's rows: keys, conditions, and references to other tables.

use crate::ids::{ColumnId, TableId};

/// A column whose values the table generates.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GeneratedColumn {
    pub column: ColumnId,
    pub kind: GeneratedKind,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum GeneratedKind {
    /// Values come from the sequence in the column's DEFAULT.
    Identity {
        /// GENERATED ALWAYS: statements cannot give a value.
        is_always: bool,
    },
    /// SQL text of an expression over the row's other columns.
    Stored(String),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Constraint {
    /// OID, assigned by the catalog. Constraints are objects to SQL clients.
    pub oid: u32,
    /// Unique within the table.
    pub name: String,
    /// Columns of the constraint, in the order of its definition.
    pub columns: Vec<ColumnId>,
    pub kind: ConstraintKind,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ConstraintKind {
    Key(KeyConstraint),
    /// SQL text of a condition that must not be false for any row.
    Check(String),
    Foreign(ForeignKey),
    /// An index without any constraint. Text with method, columns and condition.
    Index(String),
}

/// A key: no two rows have the same values.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct KeyConstraint {
    pub is_primary: bool,
    /// NULLS NOT DISTINCT: NULLs count as equal.
    pub nulls_equal: bool,
    /// Created by CREATE UNIQUE INDEX, so not a constraint to SQL clients.
    pub is_index: bool,
    /// SQL strings of all parts, if one of them is an expression. The constraint lists only the plain columns.
    pub parts: Vec<String>,
    /// SQL text of the condition for the rows that a partial key covers.
    pub condition: Option<String>,
    /// One entry for each part, or none if no part has an option.
    pub options: Vec<KeyPartOptions>,
    /// Names of the columns of INCLUDE. They are no part of the key.
    pub included: Vec<String>,
}

/// The words after a part of a unique index. The system catalogs show them, and they change no result.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct KeyPartOptions {
    pub operator_class: Option<String>,
    pub is_descending: bool,
    pub nulls_first: bool,
}

/// A foreign key: the values exist in a key of another table, or one of them is NULL.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ForeignKey {
    pub table: TableId,
    /// Columns of the other table's key, in the order of this constraint's columns.
    pub columns: Vec<ColumnId>,
    pub on_delete: ReferenceAction,
    pub on_update: ReferenceAction,
    pub timing: ConstraintTiming,
    /// MATCH FULL: a row has NULL in all columns or in none.
    pub is_full: bool,
    /// Places among the constraint's columns of those that SET NULL or SET DEFAULT sets on a DELETE; empty for all.
    pub set_on_delete: Vec<u32>,
}

/// Whether a violation may last until COMMIT.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ConstraintTiming {
    pub is_deferrable: bool,
    /// INITIALLY DEFERRED
    pub is_deferred: bool,
}

/// The effect on referencing rows when the referenced row is deleted or changed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ReferenceAction {
    /// The statement is rejected.
    #[default]
    NoAction,
    Restrict,
    Cascade,
    SetNull,
    SetDefault,
}

impl KeyConstraint {
    /// Whether the key consists of columns and covers all rows.
    #[must_use]
    pub fn is_plain(&self) -> bool {
        self.parts.is_empty() && self.condition.is_none()
    }
}

impl Constraint {
    #[must_use]
    pub fn key(&self) -> Option<&KeyConstraint> {
        match &self.kind {
            ConstraintKind::Key(key) => Some(key),
            _ => None,
        }
    }

    #[must_use]
    pub fn foreign(&self) -> Option<&ForeignKey> {
        match &self.kind {
            ConstraintKind::Foreign(foreign) => Some(foreign),
            _ => None,
        }
    }

    /// The column of an index of this method that has one plain column and no condition.
    #[must_use]
    pub fn column_indexed_by(&self, method: &str) -> Option<ColumnId> {
        let (ConstraintKind::Index(definition), [column]) = (&self.kind, self.columns.as_slice()) else { return None };
        let parts = definition.strip_prefix(method)?.strip_prefix(" (")?;
        (!parts.contains(") WHERE (")).then_some(*column)
    }

    /// Whether this is a key over exactly these columns, in any order.
    #[must_use]
    pub fn is_key_of(&self, columns: &[ColumnId]) -> bool {
        self.key().is_some_and(KeyConstraint::is_plain)
            && self.columns.len() == columns.len()
            && columns.iter().all(|column| self.columns.contains(column))
    }
}
