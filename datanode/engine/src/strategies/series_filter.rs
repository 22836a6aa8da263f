//! Selects series from a row group's directory: by bounds, then by the label index, and last by predicates.

use std::rc::Rc;

use arrow::array::{ArrayRef, AsArray, BooleanBufferBuilder};
use arrow::buffer::BooleanBuffer;

use super::label_index::LabelIndex;
use super::predicate::SeriesPredicate;
use super::row_group::RowGroupScan;
use super::runs::SeriesRuns;
use super::within::within;
use crate::disk::DiskFile;
use crate::error::{EngineError, flaw};

pub(super) struct SelectedSeries {
    /// One bit for each series of the directory.
    pub bits: BooleanBuffer,
    /// Whether the series surely lie within the bounds on the directory's columns.
    pub meets_bounds: bool,
    /// Whether they surely satisfy all predicates.
    pub meets_predicates: bool,
}

impl<F: DiskFile> RowGroupScan<'_, F> {
    pub(super) async fn select_series(
        &self,
        runs: &SeriesRuns,
        predicates: &[SeriesPredicate],
    ) -> Result<SelectedSeries, EngineError> {
        let (mut bits, mut meets_bounds) = (BooleanBuffer::new_set(runs.len()), true);
        for (position, column, bound) in self.split_bounds(&self.open_bounds()).0 {
            let found = within(runs.keys(position), &column.sql_type, bound);
            meets_bounds &= found.is_exact;
            bits = &bits & &found.rows;
        }
        let judges = self.judges(predicates);
        for (predicate, positions) in &judges {
            for matcher in &predicate.labels {
                if bits.count_set_bits() > 1
                    && let Some(index) = self.label_index(runs, positions[matcher.column]).await
                {
                    bits = &bits & &index.candidates(&matcher.hashes);
                }
            }
        }
        let mut meets_predicates = judges.len() == predicates.len();
        for (predicate, positions) in judges {
            match passing(predicate, &runs.selected_keys(&positions, &bits).map_err(flaw)?, &bits).await {
                Some(passed) => bits = passed,
                None => meets_predicates = false,
            }
        }
        Ok(SelectedSeries { bits, meets_bounds, meets_predicates })
    }

    async fn label_index(&self, runs: &SeriesRuns, position: usize) -> Option<Rc<LabelIndex>> {
        if let Some(index) = self.cache.labels(self.reader, self.row_group, position) {
            return Some(index);
        }
        let index = Rc::new(LabelIndex::build(runs.keys(position).as_string_opt()?).await);
        self.cache.put_labels(self.reader, self.row_group, position, &index);
        Some(index)
    }
}

/// The selected series whose `keys` pass; `None` if the predicate fails.
pub(super) async fn passing(
    predicate: &SeriesPredicate,
    keys: &[ArrayRef],
    selected: &BooleanBuffer,
) -> Option<BooleanBuffer> {
    let answers = predicate.test_in_steps(keys).await?;
    let mut passed = BooleanBufferBuilder::new(selected.len());
    passed.append_n(selected.len(), false);
    selected.set_indices().zip(&answers).for_each(|(series, passes)| passed.set_bit(series, passes));
    Some(passed.finish())
}
