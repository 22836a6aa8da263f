//! A foreign key, resolved for its two tables: the values and hashes of its keys, and the errors of its violations.

use std::collections::HashMap;
use std::sync::Arc;

use arrow::array::{ArrayRef, AsArray, BooleanArray, RecordBatch};
use arrow::compute::filter;
use meridian_pgtypes::FormatSettings;
use meridian_planner_base::error::SqlError;
use meridian_proto::SqlType;
use meridian_proto::catalog::Table;
use meridian_proto::constraint::{Constraint, ConstraintTiming, ForeignKey, ReferenceAction};
use meridian_proto::key_hash::key_hashes;
use meridian_proto::packed::PackedType;
use meridian_proto::sqlstate::FOREIGN_KEY_VIOLATION;

use crate::executors::constraint_checker::conversion::equal_values;
use crate::parts::after_events::{ChangedRows, DanglingKeys};
use crate::parts::table_keys::MIXED_NULLS;
use crate::parts::unique::key_text;

/// A foreign key, with its columns in the order of the key that it refers to.
pub(super) struct ResolvedForeignKey {
    pub name: String,
    pub oid: u32,
    pub timing: ConstraintTiming,
    /// Positions of the columns in the referring table.
    pub positions: Vec<usize>,
    /// Positions of the columns in the referenced table.
    pub referred: Vec<usize>,
    /// Types of the columns in the referenced table.
    pub types: Vec<SqlType>,
    /// Types of the columns in the referring table.
    pub own_types: Vec<SqlType>,
    pub seed: u64,
    pub is_full: bool,
    /// Positions of the columns that SET NULL or SET DEFAULT sets on a DELETE; empty for all.
    pub set_on_delete: Vec<usize>,
}

impl ResolvedForeignKey {
    pub fn new(table: &Table, constraint: &Constraint, foreign: &ForeignKey, other: &Table) -> Option<Self> {
        let key = other.constraints.iter().find(|key| key.is_key_of(&foreign.columns))?;
        let position = |place: &u32| table.schema.position_of(*constraint.columns.get(*place as usize)?);
        let mut made = Self {
            name: constraint.name.clone(),
            oid: constraint.oid,
            timing: foreign.timing,
            positions: Vec::new(),
            referred: Vec::new(),
            types: Vec::new(),
            own_types: Vec::new(),
            seed: key.oid.into(),
            is_full: foreign.is_full,
            set_on_delete: foreign.set_on_delete.iter().map(position).collect::<Option<_>>()?,
        };

        for column in &key.columns {
            let place = foreign.columns.iter().position(|referred| referred == column)?;
            made.positions.push(table.schema.position_of(constraint.columns[place])?);
            made.own_types.push(table.schema.column(constraint.columns[place])?.sql_type.clone());
            made.referred.push(other.schema.position_of(*column)?);
            made.types.push(other.schema.column(*column)?.sql_type.clone());
        }
        Some(made)
    }

    /// The referenced values, in the types of the key. A value that no key can equal becomes NULL.
    pub fn values(&self, rows: &RecordBatch) -> Result<Vec<ArrayRef>, SqlError> {
        let types = self.own_types.iter().zip(&self.types);
        self.positions.iter().zip(types).map(|(at, (from, to))| equal_values(rows.column(*at), from, to)).collect()
    }

    pub fn hashes(&self, values: &[ArrayRef]) -> Result<Vec<Option<u128>>, SqlError> {
        let columns: Vec<_> = values.iter().cloned().zip(&self.types).collect();
        Ok(key_hashes(&columns, false, self.seed)?)
    }

    pub fn hash_references(&self, rows: &RecordBatch) -> Result<Vec<Option<u128>>, SqlError> {
        self.hashes(&self.values(rows)?)
    }

    pub fn keys(&self, rows: &RecordBatch) -> Vec<ArrayRef> {
        self.referred.iter().map(|position| Arc::clone(rows.column(*position))).collect()
    }

    pub fn hash_keys(&self, rows: &RecordBatch) -> Result<Vec<Option<u128>>, SqlError> {
        self.hashes(&self.keys(rows))
    }

    /// The keys that rows of the referenced table no longer have, each with the number of its row.
    pub fn find_lost_keys(&self, rows: &ChangedRows) -> Result<HashMap<u128, usize>, SqlError> {
        let new = self.hash_keys(&rows.inserted)?;
        let changed = self
            .hash_keys(&rows.deleted)?
            .into_iter()
            .enumerate()
            .filter(|(row, hash)| new.get(*row) != Some(hash) || self.is_respelled(rows, *row));
        Ok(changed.filter_map(|(row, hash)| Some((hash?, row))).collect())
    }

    /// Whether an update has changed the case of a citext in the key. As in PostgreSQL, the actions follow that too.
    fn is_respelled(&self, rows: &ChangedRows, row: usize) -> bool {
        self.referred.iter().zip(&self.types).any(|(position, sql_type)| {
            let (old, new) = (rows.deleted.column(*position), rows.inserted.column(*position));
            *sql_type == SqlType::Packed(PackedType::Citext)
                && old.as_binary::<i32>().value(row) != new.as_binary::<i32>().value(row)
        })
    }

    /// The columns that an action sets. `inserted` has the new rows of the referenced table.
    pub fn set_positions(&self, inserted: &RecordBatch) -> &[usize] {
        if inserted.num_rows() == 0 && !self.set_on_delete.is_empty() { &self.set_on_delete } else { &self.positions }
    }

    /// The keys among `values` whose hashes are wanted.
    pub fn select(
        &self,
        values: &[ArrayRef],
        mut is_wanted: impl FnMut(u128) -> bool,
    ) -> Result<Vec<ArrayRef>, SqlError> {
        let kept: BooleanArray =
            self.hashes(values)?.into_iter().map(|hash| Some(hash.is_some_and(&mut is_wanted))).collect();
        Ok(values.iter().map(|values| filter(values, &kept)).collect::<Result<_, _>>()?)
    }

    pub fn make_dangling(&self, referring: &Table, values: Vec<ArrayRef>, was_deleted: bool) -> DanglingKeys {
        DanglingKeys { table: referring.id, constraint: self.oid, timing: self.timing, values, was_deleted }
    }

    /// Rejects a row whose value is out of the key type's range, such as a large bigint that refers to an integer.
    pub fn check_fits(
        &self,
        referring: &Table,
        referenced: &Table,
        rows: &RecordBatch,
        values: &[ArrayRef],
        format: &FormatSettings,
    ) -> Result<(), SqlError> {
        let given = || self.positions.iter().map(|position| rows.column(*position));
        if given().zip(values).all(|(given, values)| given.null_count() == values.null_count()) {
            return Ok(());
        }

        let is_lost =
            |row: &usize| given().all(|array| array.is_valid(*row)) && values.iter().any(|array| array.is_null(*row));
        let Some(row) = (0..rows.num_rows()).find(is_lost) else { return Ok(()) };
        let columns = self.positions.iter().map(|position| &referring.schema.columns[*position]);
        let key = key_text(
            columns.zip(given()).map(|(column, values)| (column.name.as_str(), &column.sql_type, values)),
            row,
            format,
        );
        Err(self.error(referring, referenced, &key, false))
    }

    /// Rejects a row that has NULL in only some columns of a key with MATCH FULL.
    pub fn check_match(&self, referring: &Table, rows: &RecordBatch) -> Result<(), SqlError> {
        let nulls = |row: usize| self.positions.iter().filter(|position| rows.column(**position).is_null(row)).count();
        if !self.is_full || !(0..rows.num_rows()).any(|row| (1..self.positions.len()).contains(&nulls(row))) {
            return Ok(());
        }
        let table = &referring.name;
        let name = &self.name;
        let message = format!("insert or update on table \"{table}\" violates foreign key constraint \"{name}\"");
        Err(SqlError::new(FOREIGN_KEY_VIOLATION, message).with_detail(MIXED_NULLS).about(referring, Some(name)))
    }

    /// The error for the first of these keys.
    pub fn describe_violation(
        &self,
        referring: &Table,
        referenced: &Table,
        keys: &DanglingKeys,
        format: &FormatSettings,
    ) -> SqlError {
        let (table, positions) =
            if keys.was_deleted { (referenced, &self.referred) } else { (referring, &self.positions) };
        let mut parts = Vec::new();
        for ((position, sql_type), values) in positions.iter().zip(&self.types).zip(&keys.values) {
            let column = &table.schema.columns[*position];
            match equal_values(&values.slice(0, 1), sql_type, &column.sql_type) {
                Ok(value) => parts.push((column, value)),
                Err(error) => return error,
            }
        }

        let key =
            key_text(parts.iter().map(|(column, value)| (column.name.as_str(), &column.sql_type, value)), 0, format);
        self.error(referring, referenced, &key, keys.was_deleted)
    }

    fn error(&self, referring: &Table, referenced: &Table, key: &str, was_deleted: bool) -> SqlError {
        let table = if was_deleted { referenced } else { referring };
        let violates = format!("on table \"{}\" violates foreign key constraint \"{}\"", table.name, self.name);
        let error = if was_deleted {
            SqlError::new(FOREIGN_KEY_VIOLATION, format!("update or delete {violates} on table \"{}\"", referring.name))
                .with_detail(format!("{key} is still referenced from table \"{}\".", referring.name))
        } else {
            SqlError::new(FOREIGN_KEY_VIOLATION, format!("insert or update {violates}"))
                .with_detail(format!("{key} is not present in table \"{}\".", referenced.name))
        };
        error.about(referring, Some(&self.name))
    }
}

pub(super) fn action_for(foreign: &ForeignKey, rows: &ChangedRows) -> ReferenceAction {
    if rows.inserted.num_rows() > 0 { foreign.on_update } else { foreign.on_delete }
}
