//! Loads files into one table: decides what the table lacks of each, plans them together, and sends them one by one.

use std::collections::HashSet;
use std::panic::resume_unwind;
use std::sync::Arc;

use meridian_planner::SqlError;
use meridian_planner_files::load::{FileCopy, InputFile, LoadFile, LoadOptions, RowOverlap, TablePlan, TargetColumn};
use meridian_proto::SqlType;
use tokio_postgres::Client;

use super::arguments::LoadArgs;
use super::early_copy::EarlyCopy;
use super::known_rows::{check_not_loaded, check_not_shifted, check_not_widened};
use super::ledger::FileHistory;
use super::other_lists::check_not_listed;
use super::report::{comment, counted, gauge, with_progress};
use super::sources::is_second_of_equals;
use super::staging::{RowFilter, StagedFile};
use super::target::{TargetTable, failed};
use crate::failure::CommandFailure;
use crate::import::connection::FailureContext;
use crate::output::print_line;

struct TableLoad<'a> {
    target: TargetTable<'a>,
    args: &'a LoadArgs,
    options: LoadOptions,
    /// Whether the table is still to be created.
    is_new: bool,
}

pub(super) async fn load_table(
    client: &Client,
    table: &str,
    inputs: Vec<InputFile>,
    args: &LoadArgs,
) -> Result<(), CommandFailure> {
    let target = TargetTable::open(client, table, args.kept_flags()).await?;
    let histories = find_histories(&target, &inputs, args)?;

    let mut seen = HashSet::new();
    let (mut due, mut due_histories, mut loaded) = (Vec::new(), Vec::new(), Vec::new());
    for (input, history) in inputs.into_iter().zip(histories) {
        if !seen.insert(input.identity.clone()) || history == FileHistory::Loaded && !args.missing {
            comment(&format!("{}: skipped, since {table} has a file with the same contents (--again)", input.name))?;
            loaded.push(input);
        } else {
            due.push(input);
            due_histories.push(history);
        }
    }
    if due.is_empty() {
        return Ok(());
    }
    due.iter().try_for_each(|input| check_same_flags(&target, input, args))?;

    let options = args.options().for_table(target.columns.as_deref());
    let mut load = TableLoad { is_new: target.columns.is_none(), target, args, options };
    let Some(mut plan) = load.plan_or_finish(due, loaded).await? else { return Ok(()) };
    load.check_unlisted_loads(&plan, &due_histories).await?;

    for (mut copy, history) in std::mem::take(&mut plan.copies).into_iter().zip(due_histories) {
        let row_count =
            with_progress("loading", gauge(&copy.file.input), load.send(&mut plan, &mut copy, &history)).await?;
        load.is_new = false;
        report(&copy.file, row_count, table)?;
    }
    Ok(())
}

/// Prints the table of a dry run.
pub(super) async fn print_table(
    table: &str,
    inputs: Vec<InputFile>,
    options: &LoadOptions,
) -> Result<(), CommandFailure> {
    let plan = plan(table, inputs, Vec::new(), None, options).await?;
    if plan.computed.is_some() {
        comment("a load picks the chunk interval by the values of --time-expression")?;
        print_line(&plan.create_script(table))?;
    }
    Ok(())
}

impl TableLoad<'_> {
    /// `None` if the only file was sent while it was read, and is loaded.
    async fn plan_or_finish(
        &self,
        due: Vec<InputFile>,
        loaded: Vec<InputFile>,
    ) -> Result<Option<TablePlan>, CommandFailure> {
        let Self { target, options, .. } = self;
        let may_begin_early = self.is_new && self.args.on_conflict.is_none();
        let early = if may_begin_early { EarlyCopy::guess(target.name, &due, options) } else { None };
        let planning = plan(target.name, due, loaded, target.columns.clone(), options);
        let Some(early) = early else { return planning.await.map(Some) };

        let (plan, row_count) = plan_beside(&early, target, target.name, planning, options)?;
        let Some(row_count) = row_count else { return target.roll_back().await.map(|()| Some(plan)) };
        target.commit(&plan.copies[0], row_count, options).await?;
        report(&plan.copies[0].file, row_count, target.name).map(|()| None)
    }

    /// Rejects files that the table has got by loads which this role's list does not describe.
    async fn check_unlisted_loads(&self, plan: &TablePlan, histories: &[FileHistory]) -> Result<(), CommandFailure> {
        let Self { target, args, options, .. } = self;
        if target.is_empty || args.again {
            return Ok(());
        }
        if target.can_compare && !args.new_flags {
            check_not_shifted(target, plan, histories, options).await?;
        }
        if args.missing || args.on_conflict.is_some() {
            return Ok(());
        }

        if target.can_compare && (target.has_unlisted_rows || target.is_shared) {
            check_not_loaded(target, plan, histories, options).await?;
        }
        let inputs: Vec<_> = plan.copies.iter().map(|copy| &copy.file.input).collect();
        check_not_listed(target, &inputs, histories).await
    }

    /// Loads what the table lacks of a file. Returns the number of those rows.
    async fn send(
        &self,
        plan: &mut TablePlan,
        copy: &mut FileCopy,
        history: &FileHistory,
    ) -> Result<u64, CommandFailure> {
        let Self { target, args, options, is_new } = self;
        let filter = self.pick_filter(copy, history)?;
        let create = if *is_new { plan.create_script(target.name) } else { String::new() };
        if let (RowFilter::After(row_count), None, None) = (filter, &plan.computed, args.on_conflict) {
            copy.skipped_rows = row_count;
            return target.load(&create, copy, options).await;
        }

        let computed = plan.computed.clone();
        let staged = StagedFile::send(target, computed.as_ref(), copy, options).await?;
        if *is_new {
            self.create_for_staged(plan, &staged).await?;
        }
        let is_guarded = filter == RowFilter::Missing && !args.missing;
        let row_count = if is_guarded {
            self.insert_missing(&staged, copy, computed.as_ref(), history).await?
        } else {
            staged.insert(filter, args.on_conflict).await?
        };
        target.commit(copy, row_count, options).await.map(|()| row_count)
    }

    /// Inserts the rows that the table lacks, if the file's history explains the others. Returns their number.
    async fn insert_missing(
        &self,
        staged: &StagedFile<'_>,
        copy: &FileCopy,
        computed: Option<&TargetColumn>,
        history: &FileHistory,
    ) -> Result<u64, CommandFailure> {
        check_not_widened(staged, copy, history, self.target.name).await?;

        // All pipes have one name, so the earlier one may have come from another source with equal rows.
        let is_clock = |column: &TargetColumn| matches!(column.sql_type, SqlType::Timestamptz | SqlType::Timestamp);
        let are_same_rows = copy.columns().chain(computed).any(is_clock) && !copy.file.input.is_pipe();

        // Without a list, a file has grown if the table has its first rows, and none of the later ones.
        let mut grown_after = None;
        if *history == FileHistory::Unknown && are_same_rows {
            let Some(position) = staged.find_first_missing().await? else { return Ok(0) };
            grown_after = Some(position);
        }

        let row_count = staged.insert(RowFilter::Missing, None).await?;
        let found_count = copy.file.row_count - row_count;
        if grown_after != Some(found_count) {
            check_found(&copy.file, found_count, history, are_same_rows, self.target.name)?;
        }
        Ok(row_count)
    }

    fn pick_filter(&self, copy: &FileCopy, history: &FileHistory) -> Result<RowFilter, CommandFailure> {
        let TargetTable { name: table, can_compare, .. } = self.target;
        let stop = |reason: String| Err(CommandFailure::failed(format!("{}: {reason}", copy.file.input.name)));
        let obstacle = if can_compare {
            "a trigger may have changed them: use --missing if it has not,"
        } else {
            "this role cannot compare them: use"
        };
        match history {
            _ if self.args.missing && self.target.columns.is_none() => Ok(RowFilter::After(0)),
            _ if self.args.missing && can_compare => Ok(RowFilter::Missing),
            _ if self.args.missing => {
                stop(format!("--missing needs to see all rows of {table}, and the privilege TEMPORARY"))
            }
            FileHistory::Grown(row_count) => Ok(RowFilter::After(*row_count)),
            _ if self.args.on_conflict.is_some() => Ok(RowFilter::After(0)),
            FileHistory::Cut => stop(format!(
                "its last line was incomplete when it was loaded: delete that row from {table}, and use --missing"
            )),
            FileHistory::Changed { .. } | FileHistory::Elsewhere { .. } | FileHistory::Unknown
                if self.target.shows_loaded_rows() =>
            {
                Ok(RowFilter::Missing)
            }
            FileHistory::Changed { row_count: None | Some(1..), row_hashes, .. } => {
                let overlap = row_hashes.map(|hashes| hashes.find_overlap(copy, &self.options));
                match overlap.transpose().map_err(failed)? {
                    Some(RowOverlap::Absent) => Ok(RowFilter::After(0)),
                    Some(RowOverlap::Start(row_count)) => Ok(RowFilter::After(row_count)),
                    Some(RowOverlap::Partial) | None => stop(format!(
                        "{table} may have some of its rows from an earlier version, and {obstacle} \
                         --on-conflict, or --again to load all"
                    )),
                }
            }
            FileHistory::Elsewhere { is_namesake: true, .. } => stop(format!(
                "{table} may have its rows from before a restore or a replacement, and {obstacle} --on-conflict, or \
                 --again to load all"
            )),
            FileHistory::Changed { .. } | FileHistory::Elsewhere { .. } if can_compare => Ok(RowFilter::Missing),
            _ => Ok(RowFilter::After(0)),
        }
    }

    async fn create_for_staged(&self, plan: &mut TablePlan, staged: &StagedFile<'_>) -> Result<(), CommandFailure> {
        let TargetTable { client, name: table, .. } = self.target;
        if plan.computed.is_some() {
            if let Some((_, days)) = &mut plan.partitioning {
                *days = staged.pick_chunk_days().await?;
            }
            print_line(&plan.create_script(table))?;
        }
        client.batch_execute(&plan.create_script(table)).await.tried(&format!("create the table {table}"))
    }
}

fn find_histories(
    target: &TargetTable<'_>,
    inputs: &[InputFile],
    args: &LoadArgs,
) -> Result<Vec<FileHistory>, CommandFailure> {
    if args.again {
        return Ok(vec![FileHistory::New; inputs.len()]);
    }
    if let Some(ledger) = &target.ledger {
        return ledger.look_up(inputs).map_err(failed);
    }
    // A comparison would take the second of two equal files for loaded.
    if target.shows_loaded_rows() && !inputs.iter().any(is_second_of_equals) {
        return Ok(vec![FileHistory::Unknown; inputs.len()]);
    }
    if target.columns.is_some() && !args.missing && args.on_conflict.is_none() {
        return Err(CommandFailure::failed(format!(
            "this role cannot tell whether {} has these files, since it lacks CREATE for a list of them: \
             grant that, or use --on-conflict, or --again to load all",
            target.name
        )));
    }
    Ok(vec![FileHistory::New; inputs.len()])
}

fn check_same_flags(target: &TargetTable<'_>, input: &InputFile, args: &LoadArgs) -> Result<(), CommandFailure> {
    let lacking = target.ledger.as_ref().and_then(|ledger| ledger.find_lacking_flags(input, args.again));
    match lacking {
        Some((file, flags)) if !args.new_flags => Err(CommandFailure::failed(format!(
            "{}: {} got {file} with {}: give that again, or use --new-flags if these rows are to be read otherwise",
            input.name,
            target.name,
            flags.join(" ")
        ))),
        _ => Ok(()),
    }
}

/// Rejects a comparison that has found some rows of a file in the table, unless the file's history explains them. They
/// may be new rows that equal earlier ones, or the others may have been changed or deleted since they were loaded.
fn check_found(
    file: &LoadFile,
    found_count: u64,
    history: &FileHistory,
    are_same_rows: bool,
    table: &str,
) -> Result<(), CommandFailure> {
    let is_whole = found_count == file.row_count;
    let is_explained = match history {
        FileHistory::Changed { row_count, .. } => {
            are_same_rows || row_count.is_none_or(|row_count| found_count >= row_count)
        }
        FileHistory::Elsewhere { row_counts, .. } => is_whole || row_counts.contains(&found_count),
        _ => is_whole,
    };
    if found_count == 0 || is_explained {
        return Ok(());
    }
    Err(CommandFailure::failed(format!(
        "{}: {table} has {found_count} of its {} rows: use --missing to load the others, or --again to load all",
        file.input.name, file.row_count
    )))
}

/// Plans a load while its file is sent. Also returns the number of rows, if their transaction may be committed.
fn plan_beside(
    early: &EarlyCopy,
    target: &TargetTable<'_>,
    table: &str,
    planning: impl Future<Output = Result<TablePlan, CommandFailure>>,
    options: &LoadOptions,
) -> Result<(TablePlan, Option<u64>), CommandFailure> {
    let runtime = tokio::runtime::Handle::current();
    // Each of the two blocks its thread.
    tokio::task::block_in_place(|| {
        std::thread::scope(|scope| {
            let sending = scope.spawn(|| runtime.block_on(early.send(target, options)));
            let plan = runtime.block_on(planning);
            let is_right = early.confirm(plan.as_ref().ok(), table, options);
            let join = || sending.join().unwrap_or_else(|panic| resume_unwind(panic));
            let row_count = match is_right {
                true => runtime.block_on(with_progress("loading", gauge(&early.copy.file.input), async { join() })),
                false => join().and(None),
            };
            plan.map(|plan| (plan, row_count))
        })
    })
}

fn report(file: &LoadFile, row_count: u64, table: &str) -> Result<(), CommandFailure> {
    let others = match file.row_count.saturating_sub(row_count) {
        0 => String::new(),
        count => format!(", and {count} skipped"),
    };
    comment(&format!("{}: {} loaded into {table}{others}", file.input.name, counted(row_count, "row")))
}

/// Reads the files, and prints what was chosen.
async fn plan(
    table: &str,
    inputs: Vec<InputFile>,
    loaded: Vec<InputFile>,
    existing: Option<Vec<TargetColumn>>,
    options: &LoadOptions,
) -> Result<TablePlan, CommandFailure> {
    let mut files = Vec::new();
    for input in inputs {
        let file = read(input, options).await.map_err(failed)?;
        comment(&format!("{}: {}, {}", file.input.name, file.description(), counted(file.row_count, "row")))?;
        files.push(file);
    }
    // A load that resumes must read its files as an uninterrupted one does.
    let (is_ambiguous, mut earlier) = (files.iter().any(LoadFile::is_ambiguous), Vec::new());
    for input in loaded.into_iter().filter(|_| is_ambiguous) {
        earlier.extend(read(input, options).await.ok());
    }
    let is_new = existing.is_none();
    let plan = TablePlan::try_new(files, &earlier, existing, options).map_err(failed)?;
    plan.notes.iter().try_for_each(|note| comment(note))?;
    if is_new && plan.computed.is_none() {
        print_line(&plan.create_script(table))?;
    } else if !is_new && (!options.types.is_empty() || options.time_column.is_some() || options.is_plain) {
        comment(&format!("{table} exists, and keeps its types and its time column"))?;
    }
    Ok(plan)
}

async fn read(input: InputFile, options: &LoadOptions) -> Result<LoadFile, SqlError> {
    with_progress("reading", gauge(&input), async { LoadFile::read(input, options, Arc::new(|_| Ok(()))) }).await
}
