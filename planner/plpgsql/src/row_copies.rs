//! Copies of the rows that a routine looks up again and again. All are of one snapshot, and all are dropped as soon as
//! the routine does anything that could show a later one (R79).
//!
//! A copy costs about as much as one statement for each few hundred rows. So it is made only after statements have
//! cost that much, and each copy that does not pay makes the next one wait four times as long.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use datafusion::execution::memory_pool::MemoryReservation;
use meridian_planner_catalog::routines::datum::Datum;
use meridian_proto::TableId;

use crate::plain::KeyValue;
use crate::row_query::Lookup;
use crate::scalar::Scalar;
use crate::scope::ValueSource;

/// Fewest rows of a batch for which the first look-up already makes a copy.
const BATCH_ROWS_MIN: usize = 8;
/// Most rows of a batch whose values narrow a copy.
const BATCH_ROWS_MAX: usize = 1 << 16;
/// Rows that can be copied for the cost of one statement.
const ROWS_PER_STATEMENT: usize = 512;
/// Statements that cost as much as a copy of a few rows, which is planned each time.
const FIXED_COST: usize = 4;
/// Most rows of one copy, about 200 MB.
const ROWS_MAX: usize = 1 << 20;
/// Most copies at once.
const LOOKUPS_MAX: usize = 16;
/// Answers after which small copies are dropped, so that a loop which waits for a commit sees it. About 20 ms.
const HITS_MAX: usize = 1 << 16;

pub(crate) struct RowCopies {
    /// The look-ups since the last other statement.
    entries: Vec<(Arc<Lookup>, Option<RowCopy>)>,
    /// The values that some variables will have, from the rows of a trigger, a call or a loop.
    expected: Vec<(ValueSource, Datum)>,
    /// Look-ups that have run as statements since the last copy.
    miss_count: usize,
    /// The value of `miss_count` at which the next copy is made.
    patience: usize,
    /// Number of look-ups that may still get a copy at their first miss.
    eager_count: usize,
    hit_count: usize,
    copied_row_count: usize,
    rows_max: usize,
    /// New rows of a table that its BEFORE triggers have passed, and that are not stored yet.
    pub unsent: Option<(TableId, Vec<Vec<Scalar>>)>,
}

pub(crate) struct RowCopy {
    /// For each key, the values whose rows were copied; `None` for all.
    covered: Vec<Option<HashSet<KeyValue>>>,
    /// The columns of one row after another.
    values: Vec<Scalar>,
    rows_by_key: HashMap<Vec<KeyValue>, Vec<usize>>,
    memory: MemoryReservation,
}

impl Default for RowCopies {
    fn default() -> Self {
        Self {
            entries: Vec::new(),
            expected: Vec::new(),
            miss_count: 0,
            patience: FIXED_COST,
            eager_count: FIXED_COST,
            hit_count: 0,
            copied_row_count: 0,
            rows_max: FIXED_COST * ROWS_PER_STATEMENT,
            unsent: None,
        }
    }
}

impl RowCopies {
    /// Notes the values that a variable or its fields will have in turn.
    pub(crate) fn expect(&mut self, variable: usize, columns: impl Iterator<Item = (Option<usize>, Datum)>) {
        self.expected.retain(|(source, _)| source.variable != variable);
        for (field, column) in columns {
            if (BATCH_ROWS_MIN..=BATCH_ROWS_MAX).contains(&column.values.len()) {
                self.rows_max = self.rows_max.max(2 * column.values.len());
                self.expected.push((ValueSource { variable, field }, column));
            }
        }
    }

    /// Whether the statements are likely to run many times.
    pub(crate) fn expects_batch(&self) -> bool {
        !self.expected.is_empty()
    }

    pub(crate) fn find_expected(&self, source: ValueSource) -> Option<&Datum> {
        self.expected.iter().find(|(known, _)| *known == source).map(|(_, values)| values)
    }

    pub(crate) fn find(&self, lookup: &Arc<Lookup>) -> Option<&RowCopy> {
        self.entries.iter().find(|(known, _)| Arc::ptr_eq(known, lookup))?.1.as_ref()
    }

    pub(crate) fn note_hit(&mut self) {
        self.hit_count += 1;
        if self.hit_count == 2 * FIXED_COST + self.copied_row_count / ROWS_PER_STATEMENT {
            self.patience = 1;
        }
        if self.hit_count > HITS_MAX + 16 * self.copied_row_count {
            self.drop_copies();
        }
    }

    /// Notes a query that the copies cannot answer. Returns whether it is time for new ones.
    pub(crate) fn note_miss(&mut self, lookups: &[Arc<Lookup>]) -> bool {
        let has_copies = self.entries.iter().any(|(_, copy)| copy.is_some());
        let known_count = self.entries.len();
        for lookup in lookups {
            if self.entries.len() < LOOKUPS_MAX && !self.entries.iter().any(|(known, _)| Arc::ptr_eq(known, lookup)) {
                self.entries.push((Arc::clone(lookup), None));
            }
        }

        if self.entries.len() > known_count && (has_copies || self.expects_batch()) && self.eager_count > 0 {
            self.eager_count -= 1;
            return true;
        }
        self.miss_count += 1;
        if self.miss_count < self.patience {
            return false;
        }
        self.patience = self.patience.saturating_mul(4).max(self.copied_row_count / ROWS_PER_STATEMENT);
        true
    }

    /// Drops the copies before new ones are made. Returns their look-ups, and the most rows of each.
    pub(crate) fn begin_copying(&mut self) -> (Vec<Arc<Lookup>>, usize) {
        self.drop_copies();
        self.miss_count = 0;
        self.hit_count = 0;
        self.copied_row_count = 0;
        (self.entries.iter().map(|(lookup, _)| Arc::clone(lookup)).collect(), self.rows_max)
    }

    /// Takes a copy for each look-up of [`Self::begin_copying`]; `None` for one with too many rows.
    pub(crate) fn finish_copying(&mut self, copies: Vec<Option<RowCopy>>) {
        if copies.iter().any(Option::is_none) {
            self.rows_max = (4 * self.rows_max).min(ROWS_MAX);
            self.patience = self.patience.max(self.rows_max / ROWS_PER_STATEMENT);
        }

        for ((lookup, slot), copy) in self.entries.iter_mut().zip(copies) {
            self.copied_row_count += copy.as_ref().map_or(0, |copy| copy.values.len() / lookup.columns.len());
            *slot = copy;
            if let Some((table, rows)) = &self.unsent {
                rows.iter().for_each(|row| add_unsent(lookup, slot, *table, row));
            }
        }
    }

    /// Shows a row that the triggers have passed to their later look-ups.
    pub(crate) fn push_unsent(&mut self, row: &[Scalar]) {
        let Some((table, rows)) = &mut self.unsent else { return };
        for (lookup, slot) in &mut self.entries {
            add_unsent(lookup, slot, *table, row);
        }
        rows.push(row.to_vec());
    }

    pub(crate) fn has_unsent_rows(&self) -> bool {
        self.unsent.as_ref().is_some_and(|(_, rows)| !rows.is_empty())
    }

    pub(crate) fn drop_copies(&mut self) {
        self.entries.iter_mut().for_each(|(_, copy)| *copy = None);
    }

    /// Also forgets the look-ups, whose names may get other meanings.
    pub(crate) fn clear(&mut self) {
        self.entries.clear();
    }
}

impl RowCopy {
    /// `None` if the memory of statements has no room.
    pub(crate) fn try_new(
        lookup: &Lookup,
        covered: Vec<Option<HashSet<KeyValue>>>,
        columns: &[Datum],
        memory: MemoryReservation,
    ) -> Option<Self> {
        /// The memory of a row's entry in the index, without its values.
        const ENTRY_BYTES: usize = 128;
        let row_count = columns[0].values.len();
        let mut copy = Self { covered, values: Vec::new(), rows_by_key: HashMap::new(), memory };

        for start in (0..row_count).step_by(ROWS_PER_STATEMENT) {
            let first_value = copy.values.len();
            for row in start..row_count.min(start + ROWS_PER_STATEMENT) {
                copy.push(lookup, columns.iter().map(|column| Scalar::of_row(column, row)));
            }
            let value_bytes: usize = copy.values[first_value..].iter().map(Scalar::size_bytes).sum();
            copy.memory.try_grow(value_bytes + ROWS_PER_STATEMENT * ENTRY_BYTES).ok()?;
        }
        Some(copy)
    }

    /// The rows with a key; `None` if they were not copied.
    pub(crate) fn find_rows<'a>(
        &'a self,
        lookup: &Lookup,
        key: &[KeyValue],
    ) -> Option<impl Iterator<Item = &'a [Scalar]> + use<'a>> {
        let is_covered = |(covered, value): (&Option<HashSet<KeyValue>>, &KeyValue)| {
            covered.as_ref().is_none_or(|covered| covered.contains(value))
        };
        if !self.covered.iter().zip(key).all(is_covered) {
            return None;
        }

        let width = lookup.columns.len();
        let starts = self.rows_by_key.get(key).map_or(&[][..], Vec::as_slice);
        Some(starts.iter().map(move |start| &self.values[*start..*start + width]))
    }

    /// A row whose key has a NULL or a long text is left out, since no look-up of a copy has such a key.
    fn push(&mut self, lookup: &Lookup, row: impl Iterator<Item = Scalar>) {
        let start = self.values.len();
        self.values.extend(row);

        let key = lookup.keys.iter().map(|key| self.values[start + key.column].to_plain()?.into_key());
        match key.collect::<Option<Vec<_>>>() {
            Some(key) => self.rows_by_key.entry(key).or_default().push(start),
            None => self.values.truncate(start),
        }
    }
}

/// Adds a whole row of a table to a copy, or drops a copy that cannot take it.
fn add_unsent(lookup: &Lookup, slot: &mut Option<RowCopy>, table: TableId, row: &[Scalar]) {
    if lookup.table != table {
        return;
    }
    match slot {
        Some(copy) if lookup.columns.iter().all(|column| column.is_stored_as_given) => {
            copy.push(lookup, lookup.columns.iter().map(|column| row[column.position].clone()));
        }
        _ => *slot = None,
    }
}
