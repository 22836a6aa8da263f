//! Stops a load whose rows the table has already, although neither the list of files nor a comparison would show it.

use std::iter::StepBy;
use std::ops::Range;

use meridian_planner_files::load::{FileCopy, LoadOptions, TablePlan, TargetColumn, quoted};

use super::ledger::FileHistory;
use super::staging::{SHIFT_SEARCH_ROWS, StagedFile};
use super::target::TargetTable;
use crate::failure::CommandFailure;

/// Most files without a time that a run samples, if its list knows the table. Each costs a scan of the table.
const SAMPLE_FILES_MAX: usize = 16;
/// Most rows of a file that are looked up. They are spread over the file, since retention may have dropped its start.
const SAMPLE_ROWS_MAX: u64 = 1000;

/// The rows of a file that this role has not loaded. There is at least one.
struct DueRows<'a> {
    target: &'a TargetTable<'a>,
    computed: Option<&'a TargetColumn>,
    copy: &'a FileCopy,
    options: &'a LoadOptions,
    /// The position of the first of them.
    start: u64,
}

/// Rejects rows that another role has loaded, or whose table was restored without its list. It runs before any file
/// is sent, since a later file of the run may have equal rows of its own.
pub(super) async fn check_not_loaded(
    target: &TargetTable<'_>,
    plan: &TablePlan,
    histories: &[FileHistory],
    options: &LoadOptions,
) -> Result<(), CommandFailure> {
    let mut due = Vec::new();
    for (copy, history) in plan.copies.iter().zip(histories) {
        let start = match history {
            FileHistory::New => 0,
            FileHistory::Grown(row_count) => *row_count,
            _ => continue,
        };
        if start < copy.file.row_count {
            due.push(DueRows { target, computed: plan.computed.as_ref(), copy, options, start });
        }
    }

    let step = if target.has_unlisted_rows { 1 } else { due.len().div_ceil(SAMPLE_FILES_MAX) };
    for (position, rows) in due.iter().enumerate() {
        let has_time = rows.copy.columns().any(|column| column.is_not_null && column.is_instant());
        if !has_time && !position.is_multiple_of(step) {
            continue;
        }

        let (is_loaded, other_flag) = match rows.start {
            0 => (rows.has_loaded_file().await?, "--again to load all"),
            _ => (rows.has_loaded_growth().await?, "--on-conflict skip if they are new rows with equal values"),
        };
        if is_loaded {
            return Err(CommandFailure::failed(format!(
                "{}: {} has rows of this file, which this role has not loaded: use --missing to load only the \
                 others, or {other_flag}",
                rows.copy.file.input.name, target.name
            )));
        }
    }
    Ok(())
}

/// Rejects a file whose rows the table has in another zone, where no list has kept the flags of the earlier load.
/// A comparison would take all its rows for new.
pub(super) async fn check_not_shifted(
    target: &TargetTable<'_>,
    plan: &TablePlan,
    histories: &[FileHistory],
    options: &LoadOptions,
) -> Result<(), CommandFailure> {
    for (copy, history) in plan.copies.iter().zip(histories) {
        let lacks_flags = match history {
            FileHistory::Unknown | FileHistory::Changed { row_count: None, .. } => true,
            FileHistory::New | FileHistory::Elsewhere { .. } => target.has_unlisted_rows,
            _ => false,
        };
        if !lacks_flags {
            continue;
        }

        let staged = match &plan.computed {
            Some(computed) => StagedFile::send(target, Some(computed), copy, options).await?,
            None => StagedFile::send_some(0..SHIFT_SEARCH_ROWS, target, copy, options).await?,
        };
        let shift_minutes = staged.find_shift().await?.unwrap_or(0);
        target.roll_back().await?;
        if shift_minutes != 0 {
            return Err(CommandFailure::failed(format!(
                "{}: {} has the first rows of this file, but {} minutes {}: give the --timezone of their load, or \
                 use --new-flags if these are other rows",
                copy.file.input.name,
                target.name,
                shift_minutes.abs(),
                if shift_minutes > 0 { "later" } else { "earlier" }
            )));
        }
    }
    Ok(())
}

/// Rejects a rewritten file that has its earlier rows with further columns. A comparison would take them all for new.
pub(super) async fn check_not_widened(
    staged: &StagedFile<'_>,
    copy: &FileCopy,
    history: &FileHistory,
    table: &str,
) -> Result<(), CommandFailure> {
    let FileHistory::Changed { column_names: Some(earlier), .. } = history else { return Ok(()) };
    let added = copy.columns().filter(|column| !earlier.contains(&column.name));
    let added = added.map(|column| quoted(&column.name)).collect::<Vec<_>>().join(", ");
    if added.is_empty() || staged.count_known(earlier, &format!("num_nonnulls({added}) > 0")).await? == 0 {
        return Ok(());
    }
    Err(CommandFailure::failed(format!(
        "{}: {table} has rows of this file from before it had {added}: delete them and use --missing, or give the \
         table a key and use --on-conflict update",
        copy.file.input.name
    )))
}

impl DueRows<'_> {
    async fn has_loaded_file(&self) -> Result<bool, CommandFailure> {
        // Where the list knows the table, new files are the rule. Their first row saves a pass over each.
        if !self.target.has_unlisted_rows && self.count_known(0..1).await? == 0 {
            return Ok(false);
        }

        // Rows without a time may well recur.
        let known_count = self.count_known(self.sample()).await?;
        let has_time = self.copy.columns().any(TargetColumn::is_instant);
        Ok(if has_time { known_count > 0 } else { known_count == self.sample().count() as u64 })
    }

    async fn has_loaded_growth(&self) -> Result<bool, CommandFailure> {
        if self.count_known(self.sample()).await? == 0 {
            return Ok(false);
        }

        // A new row may repeat an earlier one of its file, so the equal rows are counted.
        let staged = StagedFile::send(self.target, self.computed, self.copy, self.options).await?;
        let missing_count = staged.count_missing(self.start).await?;
        self.target.roll_back().await?;
        Ok(self.start + missing_count < self.copy.file.row_count)
    }

    /// The positions of the first row, and of others at even distances.
    fn sample(&self) -> StepBy<Range<u64>> {
        let end = self.copy.file.row_count;
        (self.start..end).step_by((end - self.start).div_ceil(SAMPLE_ROWS_MAX) as usize)
    }

    /// The number of the rows at these positions that equal a row of the table.
    async fn count_known(&self, positions: impl Iterator<Item = u64>) -> Result<u64, CommandFailure> {
        let mut compared: Vec<_> = self.copy.columns().map(|column| column.name.clone()).collect();
        compared.retain(|name| self.computed.is_none_or(|computed| computed.name != *name));

        let staged = StagedFile::send_some(positions, self.target, self.copy, self.options).await?;
        let known_count = staged.count_known(&compared, "true").await?;
        self.target.roll_back().await?;
        Ok(known_count)
    }
}
