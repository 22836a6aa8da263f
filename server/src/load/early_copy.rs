//! Sends a large CSV file while its values are still being read, into the table that its first rows suggest. The rows
//! are committed only if the whole file gives the same table and the same COPY, so a wrong guess changes no value.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use meridian_planner_files::load::{FileCopy, InputFile, LoadFile, LoadOptions, TablePlan};

use super::target::TargetTable;

/// A smaller file is read in a few hundredths of a second.
const FILE_BYTES_MIN: u64 = 4 << 20;

pub(super) struct EarlyCopy {
    pub copy: FileCopy,
    create: String,
    statement: String,
    is_abandoned: AtomicBool,
}

impl EarlyCopy {
    /// `table` must be new, so that a rolled-back attempt fires no trigger and uses no sequence.
    pub(super) fn guess(table: &str, inputs: &[InputFile], options: &LoadOptions) -> Option<Self> {
        let ([input], None) = (inputs, &options.time_expression) else { return None };
        let mut input = Some(input).filter(|input| input.size_bytes >= FILE_BYTES_MIN)?.clone();
        input.position = Arc::default();
        let mut plan = TablePlan::try_new(vec![LoadFile::read_sample(input, options)?], &[], None, options).ok()?;
        let create = plan.create_table(table);
        // A conversion could depend on later rows in ways that neither statement shows.
        let copy = plan.copies.pop().filter(|copy| copy.csv_delimiter(options).is_some())?;
        Some(Self { statement: copy.statement(table, options), copy, create, is_abandoned: AtomicBool::new(false) })
    }

    /// Leaves its transaction open. Returns the number of rows; `None` after any error, which a second attempt reports.
    pub(super) async fn send(&self, target: &TargetTable<'_>, options: &LoadOptions) -> Option<u64> {
        target.begin(&self.create).await.ok()?;
        target.send(&self.copy, options, &self.is_abandoned).await.ok()?.ok()
    }

    /// Whether the guess was right. If not, the COPY ends early.
    pub(super) fn confirm(&self, plan: Option<&TablePlan>, table: &str, options: &LoadOptions) -> bool {
        let is_right = plan.is_some_and(|plan| {
            plan.create_table(table) == self.create && plan.copies[0].statement(table, options) == self.statement
        });
        self.is_abandoned.store(!is_right, Ordering::Relaxed);
        is_right
    }
}
