//! The net effect of many changes on one import range: the keys to delete, and then the rows to insert.
//!
//! A row is a line of COPY's text format, without its line break. A key is such a line with only the key's cells.

use std::collections::HashMap;

pub const NULL_CELL: &str = "\\N";
/// A large value that an UPDATE has kept, and that the stream leaves out. No value is escaped in this way.
pub const UNCHANGED_CELL: &str = "\\U";

#[derive(Debug, Default)]
pub struct RangeWrites {
    /// The keys of rows that the target has. A table without a unique key may have one several times.
    pub deleted: Vec<String>,
    /// The new rows; `None` for one that a later change has removed.
    rows: Vec<Option<NewRow>>,
    /// The positions in `rows` by key. Only a deletion fills it, so that plain inserts cost no hashing.
    positions: HashMap<String, Vec<usize>>,
    indexed_count: usize,
}

#[derive(Debug)]
pub struct NewRow {
    pub line: String,
    /// The key of the target's row that has the values of the unchanged cells, if there are any.
    pub origin: Option<String>,
}

impl RangeWrites {
    pub fn insert(&mut self, line: String) {
        self.rows.push(Some(NewRow { line, origin: None }));
    }

    /// Returns the row if it has not reached the target yet. `key_cells` are the positions of the key in a row.
    pub fn delete(&mut self, key: String, key_cells: &[usize]) -> Option<NewRow> {
        for (position, row) in self.rows.iter().enumerate().skip(self.indexed_count) {
            if let Some(row) = row {
                self.positions.entry(key_of(&row.line, key_cells)).or_default().push(position);
            }
        }
        self.indexed_count = self.rows.len();

        let position = self.positions.get_mut(&key).and_then(Vec::pop);
        if position.is_none() {
            self.deleted.push(key);
        }
        self.rows[position?].take()
    }

    pub fn update(&mut self, key: String, line: String, key_cells: &[usize]) {
        let mut row = match self.delete(key.clone(), key_cells) {
            Some(old) => NewRow { line: fill_unchanged(&line, old.line.split('\t')), origin: old.origin },
            None => NewRow { line, origin: Some(key) },
        };
        if !has_unchanged(&row.line) {
            row.origin = None;
        }
        self.rows.push(Some(row));
    }

    pub fn new_rows(&mut self) -> impl Iterator<Item = &mut NewRow> {
        self.rows.iter_mut().flatten()
    }
}

pub fn key_of(line: &str, key_cells: &[usize]) -> String {
    let cells: Vec<&str> = line.split('\t').collect();
    key_cells.iter().map(|&position| cells[position]).collect::<Vec<_>>().join("\t")
}

pub fn has_unchanged(line: &str) -> bool {
    line.split('\t').any(|cell| cell == UNCHANGED_CELL)
}

pub fn fill_unchanged<'a>(line: &'a str, old_cells: impl Iterator<Item = &'a str>) -> String {
    let cells = line.split('\t').zip(old_cells).map(|(new, old)| if new == UNCHANGED_CELL { old } else { new });
    cells.collect::<Vec<_>>().join("\t")
}

/// Appends a value as a cell.
pub fn push_cell(line: &mut String, value: &str) {
    let mut rest = value;
    while let Some(at) = rest.bytes().position(|byte| matches!(byte, b'\\' | b'\t' | b'\n' | b'\r')) {
        line.push_str(&rest[..at]);
        line.push_str(match rest.as_bytes()[at] {
            b'\t' => "\\t",
            b'\n' => "\\n",
            b'\r' => "\\r",
            _ => "\\\\",
        });
        rest = &rest[at + 1..];
    }
    line.push_str(rest);
}

pub fn cell_of(value: Option<&str>) -> String {
    let Some(value) = value else { return NULL_CELL.to_owned() };
    let mut cell = String::new();
    push_cell(&mut cell, value);
    cell
}

/// The reverse of [`cell_of`].
pub fn value_of(cell: &str) -> Option<String> {
    if cell == NULL_CELL {
        return None;
    }
    let unescape = |part: &str| part.replace("\\t", "\t").replace("\\n", "\n").replace("\\r", "\r");
    Some(cell.split("\\\\").map(unescape).collect::<Vec<_>>().join("\\"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cell_keeps_every_value() {
        for value in [None, Some(""), Some("\\N"), Some("\\U"), Some("a\tb\n\r\\t\\\\\n"), Some("\\\t")] {
            let cell = cell_of(value);
            assert!(!cell.contains(['\t', '\n']) && !has_unchanged(&cell), "{cell}");
            assert_eq!(value_of(&cell).as_deref(), value);
        }
    }
}
