//! Infers the table of an uploaded file, and then shows it or loads it. The new table and its rows are one transaction.
//! The node keeps nothing between a preview and the load, so the page sends the file with each request.

use std::sync::Arc;

use datafusion::execution::memory_pool::MemoryConsumer;
use meridian_hyperfunctions::quote_identifier;
use meridian_planner_base::error::SqlError;
use meridian_planner_base::errors::canceled;
use meridian_planner_base::outcome::StatementOutcome;
use meridian_planner_files::load::{InputFile, LoadFile, TARGET_COLUMNS, TablePlan, TargetColumn};
use meridian_planner_files::parquet::MemoryBudget;
use meridian_planner_session::session::is_about_row;
use meridian_planner_session::stream::cancellable;
use meridian_planner_syntax::name::QualifiedName;
use meridian_proto::sqlstate::INTERNAL_ERROR;
use serde_json::{Value, json};
use tokio::sync::{Semaphore, SemaphorePermit, mpsc};

use super::load_request::LoadRequest;
use super::preview::first_rows;
use super::results::run_one;
use super::upload::{UploadedFile, open_parquet, start_blocking};
use crate::call::CallSession;
use crate::call::load::qualified;
use crate::call::statements::only;
use crate::pg::store_blocks;
use crate::recording::finish_text;

/// Files that a process reads at once. Each takes a thread, and memory for its longest row outside of all budgets.
static LOAD_PERMITS: Semaphore = Semaphore::const_new(2);
/// Blocks that wait for the COPY: 4 x 256 KiB.
const BLOCKS_MAX: usize = 4;

/// The converted rows have ISO's order, and may lack a zone.
const SETTINGS: &str = "SELECT set_config('timezone', $1, false), set_config('datestyle', 'ISO, MDY', false)";

/// A file whose table is known. Blocking threads share it, and keep its permit even after a cancellation.
struct PlannedLoad {
    request: LoadRequest,
    plan: TablePlan,
    first_rows: Vec<Value>,
    _permit: SemaphorePermit<'static>,
}

pub async fn run(call: &mut CallSession, mut request: LoadRequest, upload: UploadedFile) -> Result<Value, SqlError> {
    let table = sql_name(&request.table())?;
    let existing = existing_columns(call, &table).await?;
    request.options = request.options.for_table(existing.as_deref());
    let (is_new, path) = (existing.is_none(), upload.path()?.to_owned());
    let memory = MemoryConsumer::new("Parquet file").register(&call.front_end.context.runtime.memory_pool);
    let budget: MemoryBudget = Arc::new(move |bytes: usize| Ok(memory.try_resize(bytes)?));
    let permit = cancellable(&call.cancel, async { LOAD_PERMITS.acquire().await.map_err(|_| canceled()) }).await?;
    let planned = start_blocking(move || {
        let (name, options) = (&request.file_name, &request.options);
        let parquet = open_parquet(&path, name)?;
        let file = LoadFile::read(InputFile::open(&path, name.clone(), Arc::default())?, options, Arc::clone(&budget))?;
        let plan = TablePlan::try_new(vec![file], &[], existing, options)?;
        let first_rows = first_rows(&plan.copies[0], parquet, options, budget)?;
        Ok(Arc::new(PlannedLoad { request, plan, first_rows, _permit: permit }))
    });
    let load = cancellable(&call.cancel, planned).await?;
    let create = is_new.then(|| load.plan.create_table(&table));
    let mut answer = load.describe(&table, create.as_deref());
    if load.request.writes {
        answer["rowCount"] = write(call, &load, &table, create.as_deref()).await?.into();
    }
    Ok(answer)
}

impl PlannedLoad {
    fn describe(&self, table: &str, create: Option<&str>) -> Value {
        let (plan, copy) = (&self.plan, &self.plan.copies[0]);
        let column = |column: &TargetColumn| json!({ "name": column.name, "quoted": quote_identifier(&column.name), "type": column.sql_type.to_string() });
        json!({
            "table": table,
            "create": create,
            "format": copy.file.description(),
            "rowCount": copy.file.row_count,
            "time": plan.partitioning.as_ref().map(|(name, _)| name),
            "notes": plan.notes,
            "columns": copy.columns().map(column).collect::<Vec<_>>(),
            "rows": self.first_rows,
        })
    }
}

/// Returns the number of written rows.
async fn write(
    call: &mut CallSession,
    load: &Arc<PlannedLoad>,
    table: &str,
    create: Option<&str>,
) -> Result<u64, SqlError> {
    call.execute(SETTINGS, vec![load.request.options.format.time_zone.name().into()]).await?;
    call.session.begin_implicit().await;
    if let Some(create) = create {
        for statement in [vec![create.to_owned()], load.plan.comment_statements(table)].concat() {
            start_statement(call, &statement).await?;
            finish_text(&mut call.recorder, &call.session, &statement);
        }
    }
    let statement = load.plan.copies[0].statement(table, &load.request.options);
    let row_count = match copy(call, load, &statement).await {
        // The line numbers of COPY count the converted rows, not the lines of the file.
        Err(error) if is_about_row(&error) => {
            let load = Arc::clone(load);
            let checked = start_blocking(move || load.plan.copies[0].check_values(&load.request.options));
            return cancellable(&call.cancel, checked).await.and(Err(error));
        }
        copied => copied?,
    };
    call.recorder.note_changed(row_count);
    finish_text(&mut call.recorder, &call.session, &statement);
    call.session.end_implicit(true).await?;
    call.front_end.counters.rows_copied.add(row_count);
    Ok(row_count)
}

async fn copy(call: &mut CallSession, load: &Arc<PlannedLoad>, statement: &str) -> Result<u64, SqlError> {
    let StatementOutcome::CopyIn(input) = start_statement(call, statement).await? else {
        return Err(SqlError::new(INTERNAL_ERROR, "COPY did not ask for rows"));
    };
    call.session.dml().check_copy_as_whole();
    let ((sender, blocks), load) = (mpsc::channel(BLOCKS_MAX), Arc::clone(load));
    let converted = start_blocking(move || {
        load.plan.copies[0].write(&load.request.options, |block| sender.blocking_send(block).is_ok())
    });
    cancellable(&call.cancel, store_blocks(&mut call.session, input, Arc::clone(&call.front_end.budget), blocks))
        .await?;
    // A failed conversion has ended the blocks early.
    converted.await?;
    call.session.dml().copy_finish().await
}

async fn start_statement(call: &mut CallSession, sql: &str) -> Result<StatementOutcome, SqlError> {
    call.session.begin_statement(Some(sql));
    call.front_end.counters.statements.add(1);
    call.recorder.start();
    let statement = only(call.parse(sql)?)?;
    call.session.run(statement, call.cancel.clone()).await
}

/// `None` if there is no such table.
async fn existing_columns(call: &mut CallSession, table: &str) -> Result<Option<Vec<TargetColumn>>, SqlError> {
    let rows = run_one(call, TARGET_COLUMNS, vec![table.into()]).await?.rows;
    let column = |row: &Value| TargetColumn::of_catalog(std::array::from_fn(|at| row[at].as_str().unwrap_or_default()));
    Ok((!rows.is_empty()).then(|| rows.iter().map(column).collect()))
}

/// The name with quotes only where SQL needs them, since the page shows it.
fn sql_name(table: &QualifiedName) -> Result<String, SqlError> {
    qualified(table)?;
    let parts: Vec<_> = table.schema.iter().chain([&table.name]).map(|part| quote_identifier(part)).collect();
    Ok(parts.join("."))
}
