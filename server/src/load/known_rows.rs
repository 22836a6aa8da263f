//! Stops a load whose rows the table has already, although neither the list of files nor a comparison would show it.

use meridian_planner_files::load::{FileCopy, LoadOptions, TablePlan, TargetColumn, quoted};

use super::ledger::FileHistory;
use super::staging::StagedFile;
use super::target::TargetTable;
use crate::failure::CommandFailure;

/// Most files of a run that are sampled. Each may cost a scan of the table.
const SAMPLE_FILES_MAX: usize = 16;
/// Most rows of a file that are looked up. They are spread over the file, since retention may have dropped its start.
const SAMPLE_ROWS_MAX: u64 = 1000;

/// Rejects files that another role has loaded, or whose table was restored without its list. It runs before any file
/// is noted, since a list that knows the table is trusted.
pub(super) async fn check_not_loaded(
    target: &TargetTable<'_>,
    plan: &TablePlan,
    histories: &[FileHistory],
    options: &LoadOptions,
) -> Result<(), CommandFailure> {
    let is_new = |(copy, history): &(&FileCopy, &FileHistory)| **history == FileHistory::New && copy.file.row_count > 0;
    let copies: Vec<_> = plan.copies.iter().zip(histories).filter(is_new).collect();
    for (copy, _) in copies.iter().step_by(copies.len().div_ceil(SAMPLE_FILES_MAX).max(1)) {
        if has_sample(target, plan, copy, options).await? {
            return Err(CommandFailure::failed(format!(
                "{}: {} has rows of this file, which this role has not loaded: use --missing to load only the \
                 others, or --again to load all",
                copy.file.input.name, target.name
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

async fn has_sample(
    target: &TargetTable<'_>,
    plan: &TablePlan,
    copy: &FileCopy,
    options: &LoadOptions,
) -> Result<bool, CommandFailure> {
    let step = copy.file.row_count.div_ceil(SAMPLE_ROWS_MAX);
    let mut compared: Vec<_> = copy.columns().map(|column| column.name.clone()).collect();
    compared.retain(|name| plan.computed.as_ref().is_none_or(|computed| computed.name != *name));

    let staged = StagedFile::send_each(step, target, copy, options).await?;
    let known_count = staged.count_known(&compared, "true").await?;
    target.roll_back().await?;

    // Rows without a time may well recur.
    let has_time = copy.columns().any(TargetColumn::is_instant);
    Ok(if has_time { known_count > 0 } else { known_count == copy.file.row_count.div_ceil(step) })
}
