//! A table's columns. Every write and every segment names the version of the columns for which it was made (R18).

use std::sync::Arc;

use arrow::array::{ArrayRef, new_null_array};
use arrow::datatypes::{Field, Schema, SchemaRef};
use arrow::error::ArrowError;

use crate::collation::Collation;
use crate::ids::{ColumnId, SchemaVersion};
use crate::missing::MissingValue;
use crate::modifier::{ARRAY_OID_BIT, TypeModifier};
use crate::types::SqlType;

/// Start of the name of a column that an open transaction has dropped. Data nodes store the column until the commit.
pub const HIDDEN_PREFIX: &str = "meridian.dropped.";
/// Name of the hidden column of a table that has no other. Rows without any column could not be stored or counted.
const FILLER_NAME: &str = "meridian.dropped.all";

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Column {
    pub id: ColumnId,
    pub name: String,
    pub sql_type: SqlType,
    pub not_null: bool,
    /// SQL text of the DEFAULT expression. The gateway evaluates it for each row without a value for the column.
    pub default: Option<String>,
    pub modifier: Option<TypeModifier>,
    /// The value in rows that were stored before the column was added; `None` for NULL.
    pub missing: Option<MissingValue>,
    /// That of a COLLATE clause or of the domain; `None` for that of the built-in type. No stored row depends on it.
    pub collation: Option<Arc<Collation>>,
}

impl Column {
    /// The only stored column of a table without columns. It is always NULL.
    #[must_use]
    pub fn filler(id: ColumnId) -> Self {
        Self {
            id,
            name: FILLER_NAME.to_owned(),
            sql_type: SqlType::Bool,
            not_null: false,
            default: None,
            modifier: None,
            missing: None,
            collation: None,
        }
    }

    #[must_use]
    pub fn is_filler(&self) -> bool {
        self.name == FILLER_NAME
    }

    /// The Arrow field of the column. Its metadata has the SQL type.
    #[must_use]
    pub fn field(&self) -> Field {
        let mut field = self.sql_type.field(&self.name, !self.not_null);
        if let Some(collation) = &self.collation {
            field = collation.mark(field);
        }
        match self.modifier {
            Some(modifier) => modifier.mark(field),
            None => field,
        }
    }

    /// The column's values in rows that were stored without it.
    pub fn missing_values(&self, rows: usize) -> Result<ArrayRef, ArrowError> {
        match &self.missing {
            Some(missing) => missing.repeat(rows),
            None => Ok(new_null_array(&self.sql_type.arrow(), rows)),
        }
    }

    /// The modifier of the column's type, or of the base type of its domain.
    #[must_use]
    pub fn base_modifier(&self) -> Option<TypeModifier> {
        self.modifier?.base(&self.sql_type)
    }

    #[must_use]
    pub fn domain_oid(&self) -> Option<u32> {
        self.modifier?.domain_oid()
    }

    /// OID of the user's type that the column's values have, or their elements.
    #[must_use]
    pub fn user_type(&self) -> Option<u32> {
        self.domain_oid().or_else(|| self.modifier?.type_oid()).map(|oid| oid & !ARRAY_OID_BIT)
    }

    /// Whether an open transaction has dropped the column, or it is a filler. Hidden columns stand behind all others.
    #[must_use]
    pub fn is_hidden(&self) -> bool {
        self.name.starts_with(HIDDEN_PREFIX)
    }

    /// The name of the type, as PostgreSQL's `format_type` returns it.
    #[must_use]
    pub fn type_name(&self) -> String {
        self.modifier.map_or_else(|| self.sql_type.to_string(), |modifier| modifier.type_name(&self.sql_type))
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TableSchema {
    pub version: SchemaVersion,
    /// Columns in the order of the table's definition.
    pub columns: Vec<Column>,
}

impl TableSchema {
    /// The Arrow schema of the table's rows, in column order, without hidden columns.
    #[must_use]
    pub fn arrow(&self) -> SchemaRef {
        let fields: Vec<_> = self.columns.iter().map(Column::field).collect();
        Arc::new(Schema::new(fields))
    }

    /// Position of the column with this name.
    #[must_use]
    pub fn position(&self, name: &str) -> Option<usize> {
        self.columns.iter().position(|column| column.name == name)
    }

    #[must_use]
    pub fn column(&self, id: ColumnId) -> Option<&Column> {
        self.position_of(id).map(|position| &self.columns[position])
    }

    /// Whether rows of this schema may not fit the next one: a column was removed, or no longer accepts NULL.
    #[must_use]
    pub fn is_narrowed_by(&self, next: &Self) -> bool {
        let fits = |column: &Column| next.column(column.id).is_some_and(|next| column.not_null || !next.not_null);
        !self.columns.iter().all(fits)
    }

    /// This schema, with NULL still accepted wherever an earlier one accepts it. The time column is exempt.
    #[must_use]
    pub fn with_nulls_of(&self, earlier: &Self, time: Option<ColumnId>) -> Self {
        let mut relaxed = self.clone();
        for column in &mut relaxed.columns {
            let accepted_null = earlier.column(column.id).is_some_and(|earlier| !earlier.not_null);
            if accepted_null && Some(column.id) != time {
                column.not_null = false;
            }
        }
        relaxed
    }

    /// Whether each row of this schema is a row of a later one, with the missing values of its added columns.
    #[must_use]
    pub fn fits_into(&self, later: &Self) -> bool {
        let has_value =
            |column: &Column| !column.not_null || column.missing.is_some() || self.column(column.id).is_some();
        !self.is_narrowed_by(later) && later.columns.iter().all(has_value)
    }

    /// Whether a later schema has all columns of this one in their places, and in the same representation. A scan that
    /// was planned for this schema then reads the same values in the later one.
    #[must_use]
    pub fn is_prefix_of(&self, later: &Self) -> bool {
        let is_kept =
            |(own, later): (&Column, &Column)| own.id == later.id && own.sql_type.arrow() == later.sql_type.arrow();
        self.columns.len() <= later.columns.len() && self.columns.iter().zip(&later.columns).all(is_kept)
    }

    /// Position of the column with this id.
    #[must_use]
    pub fn position_of(&self, id: ColumnId) -> Option<usize> {
        // Ids ascend, unless a column was replaced.
        let sorted = self.columns.binary_search_by_key(&id, |column| column.id).ok();
        sorted.or_else(|| self.columns.iter().position(|column| column.id == id))
    }
}

/// A schema of these columns in which each may be NULL, as in rows from before a column became NOT NULL.
pub fn nullable_schema<'a>(columns: impl IntoIterator<Item = &'a Column>) -> SchemaRef {
    let fields: Vec<_> = columns.into_iter().map(|column| column.sql_type.field("", true)).collect();
    SchemaRef::new(Schema::new(fields))
}
