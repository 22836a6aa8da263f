//! A followed table: its shape in the source, and how a change of the stream becomes changes of its ranges.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::decoding::{ChangedRows, DecodedCell, DecodedValue};
use super::ranges::RangeChange;
use super::times::TimeKind;
use super::writes::{NULL_CELL, UNCHANGED_CELL, cell_of, fill_unchanged, has_unchanged, key_of, push_cell};
use crate::import::plan::{ImportColumn, ImportTable};

/// A row of `plan/shapes.sql`. The ledger keeps the shape that the target's table has.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct TableShape {
    pub name: String,
    pub oid: u32,
    /// Whether its rows lie in chunks or partitions.
    pub has_parts: bool,
    pub columns: Vec<ColumnShape>,
    /// The columns of a unique key that the stream gives for every changed row; empty if there is none.
    pub key: Vec<String>,
    pub time_column: Option<String>,
    pub hypertable_id: Option<i64>,
    pub time_dimension_id: Option<i64>,
    /// False if a part is unlogged or foreign, so that its changes are not in the stream.
    pub is_streamed: bool,
    /// Its files and names, each with whether it can appear without a change of rows.
    pub traces: BTreeMap<String, bool>,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct ColumnShape {
    pub number: i16,
    pub name: String,
    pub quoted: String,
    pub target_type: String,
    /// The words that follow the type in a definition, with a space before them; empty for the type's own collation.
    #[serde(default)]
    pub collate_clause: String,
    pub base_type: String,
    /// The enum, domain or composite type of its values or their elements, as `TYPE name`.
    pub own_type: Option<String>,
    pub is_required: bool,
    pub is_generated: bool,
    /// The value in the rows from before ADD COLUMN.
    pub older_value: Option<String>,
}

pub struct FollowedTable {
    pub shape: TableShape,
    pub table: ImportTable,
    /// The columns that a row's line has: all but the generated ones.
    pub cells: Vec<ColumnShape>,
    /// The positions of the cells that name a row: those of the key, or else all.
    pub key_cells: Vec<usize>,
    /// The position and kind of the time; `None` for a table that is one range.
    pub time: Option<(usize, TimeKind)>,
}

/// A change of one row, with the time that finds its range. Without a time, it concerns all of its relation.
pub type TimedChange = (Option<i64>, RangeChange);

impl FollowedTable {
    pub fn of_shape(shape: TableShape) -> Self {
        let cells: Vec<ColumnShape> = shape.columns.iter().filter(|column| !column.is_generated).cloned().collect();
        let is_in_key = |position: &usize| shape.key.is_empty() || shape.key.contains(&cells[*position].name);
        let key_cells: Vec<usize> = (0..cells.len()).filter(is_in_key).collect();

        // A deletion whose key lacks the time could not find its range.
        let position = key_cells.iter().copied().find(|&at| Some(&cells[at].name) == shape.time_column.as_ref());
        let time = position.and_then(|position| Some((position, TimeKind::of_type(&cells[position].base_type)?)));

        let column = |cell: &ColumnShape| ImportColumn { name: cell.quoted.clone(), type_name: cell.base_type.clone() };
        let table = ImportTable {
            name: shape.name.clone(),
            origin: shape.name.clone(),
            title: shape.name.clone(),
            scanned: if shape.has_parts { shape.name.clone() } else { format!("ONLY {}", shape.name) },
            columns: cells.iter().map(column).collect(),
            conditions: Vec::new(),
            parts: Vec::new(),
        };
        Self { shape, table, cells, key_cells, time }
    }

    /// Whether a range can start at this time.
    pub fn takes_border(&self, time: i64) -> bool {
        self.literal(time).is_some()
    }

    pub fn literal(&self, time: i64) -> Option<String> {
        self.time.and_then(|(_, kind)| kind.literal(time))
    }

    /// The condition for the rows of a range. The first one has those without a time.
    pub fn condition(&self, start: i64, end: Option<i64>) -> String {
        let Some((position, _)) = self.time else { return "true".to_owned() };
        let column = &self.cells[position].quoted;
        match (self.literal(start), end.and_then(|end| self.literal(end))) {
            (None, None) => "true".to_owned(),
            (None, Some(end)) => format!("({column} < {end} OR {column} IS NULL)"),
            (Some(start), None) => format!("{column} >= {start}"),
            (Some(start), Some(end)) => format!("{column} >= {start} AND {column} < {end}"),
        }
    }

    /// Whether the change names exactly the columns of the shape.
    pub fn fits(&self, rows: &ChangedRows) -> bool {
        let is_known = |cell: &DecodedCell| self.shape.columns.iter().any(|column| column.name == cell.column);
        let fits_new = |new: &Vec<DecodedCell>| new.len() == self.shape.columns.len() && self.begins_with(new);
        rows.old.iter().flatten().all(is_known) && rows.new.as_ref().is_none_or(fits_new)
    }

    fn begins_with(&self, cells: &[DecodedCell]) -> bool {
        cells.len() <= self.shape.columns.len()
            && cells.iter().zip(&self.shape.columns).all(|(cell, column)| cell.column == column.name)
    }

    pub fn inserted(&self, rows: &ChangedRows) -> TimedChange {
        match self.new_line(rows) {
            Some(line) if !has_unchanged(&line) => (Some(self.time_of(&line)), RangeChange::Insert(line)),
            _ => (None, RangeChange::Incomplete),
        }
    }

    pub fn deleted(&self, rows: &ChangedRows) -> TimedChange {
        match self.old_line(rows) {
            Some(old) => (Some(self.time_of(&old)), RangeChange::Delete(key_of(&old, &self.key_cells))),
            None => (None, RangeChange::Incomplete),
        }
    }

    /// One change if `is_one_range` holds for the old and the new time, and else a deletion and an insert.
    pub fn updated(&self, rows: &ChangedRows, is_one_range: impl Fn(i64, i64) -> bool) -> Vec<TimedChange> {
        let incomplete = vec![(None, RangeChange::Incomplete)];
        let Some(mut line) = self.new_line(rows) else { return incomplete };
        let old = match &rows.old {
            // The stream leaves out a key that has not changed.
            None if !self.shape.key.is_empty() => line.clone(),
            _ => match self.old_line(rows) {
                Some(old) => old,
                None => return incomplete,
            },
        };
        if has_unchanged(&line) {
            // An old row lacks the columns outside of its identity. A large value is never NULL.
            let known = old.split('\t').map(|cell| if cell == NULL_CELL { UNCHANGED_CELL } else { cell });
            line = fill_unchanged(&line, known);
        }

        let key = key_of(&old, &self.key_cells);
        let (old_time, time) = (self.time_of(&old), self.time_of(&line));
        if has_unchanged(&key) || has_unchanged(&key_of(&line, &self.key_cells)) {
            incomplete
        } else if is_one_range(old_time, time) {
            vec![(Some(time), RangeChange::Update { key, line })]
        } else {
            let insert = if has_unchanged(&line) { RangeChange::Incomplete } else { RangeChange::Insert(line) };
            vec![(Some(old_time), RangeChange::Delete(key)), (Some(time), insert)]
        }
    }

    /// A row from before ADD COLUMN gets the values that the source's older rows have.
    fn new_line(&self, rows: &ChangedRows) -> Option<String> {
        let cells = rows.new.as_ref().filter(|cells| self.begins_with(cells))?;
        let mut line = String::with_capacity(cells.len() * 16);
        for (position, column) in self.shape.columns.iter().enumerate().filter(|(_, column)| !column.is_generated) {
            match cells.get(position) {
                Some(cell) => push_value(&mut line, &cell.value),
                None => line.push_str(&cell_of(column.older_value.as_deref())),
            }
            line.push('\t');
        }
        line.pop();
        Some(line)
    }

    /// `None` if the change does not name its row.
    fn old_line(&self, rows: &ChangedRows) -> Option<String> {
        let cells = rows.old.as_ref()?;
        if cells.iter().any(|cell| self.shape.columns.iter().all(|column| column.name != cell.column)) {
            return None;
        }
        let mut line = String::new();
        for column in &self.cells {
            match cells.iter().find(|cell| cell.column == column.name) {
                Some(DecodedCell { value: DecodedValue::Unchanged, .. }) => return None,
                Some(cell) => push_value(&mut line, &cell.value),
                None if self.shape.key.contains(&column.name) => return None,
                None => line.push_str(NULL_CELL),
            }
            line.push('\t');
        }
        line.pop();
        Some(line)
    }

    fn time_of(&self, line: &str) -> i64 {
        let Some((position, kind)) = self.time else { return i64::MIN };
        kind.parse(line.split('\t').nth(position).unwrap_or(NULL_CELL))
    }
}

fn push_value(line: &mut String, value: &DecodedValue) {
    match value {
        DecodedValue::Null => line.push_str(NULL_CELL),
        DecodedValue::Unchanged => line.push_str(UNCHANGED_CELL),
        DecodedValue::Text(text) => push_cell(line, text),
    }
}
