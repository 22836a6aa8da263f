//! TimescaleDB's functions that change the catalog: policies, jobs, the width of chunks. They are asynchronous
//! functions, and may occur anywhere in a plan. Outside of a transaction block a change takes effect at once; inside
//! one it is part of the commit.

mod actions;
mod ages;
mod arguments;
mod data_nodes;
mod backups;
mod archive;
mod backup_policy;
mod dimensions;
mod hints;
mod restored;
mod policies;
mod jobs;
mod policy_sets;
mod chunk_lists;
mod views;

use std::fmt;
use std::hash::{Hash, Hasher};
use std::sync::Arc;

use arrow::datatypes::{DataType, FieldRef};
use async_trait::async_trait;
use datafusion::common::{Result, internal_err};
use datafusion::logical_expr::async_udf::{AsyncScalarUDF, AsyncScalarUDFImpl};
use datafusion::logical_expr::{
    ColumnarValue, ReturnFieldArgs, ScalarFunctionArgs, ScalarUDF, ScalarUDFImpl, Signature, TypeSignature, Volatility,
};
use datafusion::scalar::ScalarValue;
use futures::future::BoxFuture;
use futures::{FutureExt, TryFutureExt};
use meridian_pgtypes::{FormatSettings, to_text};
use meridian_planner_base::catalog_types::CatalogType;
use meridian_planner_base::environment::StatementEnvironment;
use meridian_planner_base::error::SqlError;
use meridian_planner_base::errors::external;
use meridian_planner_base::outcome::record_field;
use meridian_planner_syntax::calls::hidden_name;
use meridian_proto::SqlType;
use meridian_proto::command::{CommandReply, MetaCommand};

pub use self::backup_policy::archive_period;
pub use self::chunk_lists::time_bound;
use self::policies::JobPolicy;
pub use self::policies::{batches_of, call_of, default_policy, refresh_of_job};
pub(crate) use self::views::{JobView, job_errors, job_history, job_stats, jobs_view, policy_columns, policy_rows};
use super::chunk_rows::SizeFunction;
use crate::statement_catalog::StatementCatalog;

/// One call of a function.
pub(crate) struct CatalogCall {
    pub name: &'static str,
    pub catalog: StatementCatalog,
    pub environment: Arc<StatementEnvironment>,
    /// Arguments that were not read yet.
    pub values: std::vec::IntoIter<ScalarValue>,
}

type Answer = Result<ScalarValue, SqlError>;

struct Function {
    name: &'static str,
    is_procedure: bool,
    /// Whether the function only reports on its table, which its transaction then has not used.
    is_report: bool,
    /// Whether the function gives its table a new schema version. Only a commit can wait for the table's writers.
    needs_transaction: bool,
    returns: Returns,
    run: fn(CatalogCall) -> BoxFuture<'static, Answer>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Returns {
    Int4,
    Int8,
    Bool,
    Void,
    /// A text, or a record as text.
    Record,
    /// The rows of a set, as an array of strings.
    List,
}

const fn function(
    name: &'static str,
    returns: Returns,
    run: fn(CatalogCall) -> BoxFuture<'static, Answer>,
) -> Function {
    Function { name, is_procedure: false, is_report: false, needs_transaction: false, returns, run }
}

const fn report(name: &'static str, returns: Returns, run: fn(CatalogCall) -> BoxFuture<'static, Answer>) -> Function {
    Function { is_report: true, ..function(name, returns, run) }
}

const fn alteration(name: &'static str, run: fn(CatalogCall) -> BoxFuture<'static, Answer>) -> Function {
    Function { needs_transaction: true, ..function(name, Returns::Record, run) }
}

const fn procedure(name: &'static str, run: fn(CatalogCall) -> BoxFuture<'static, Answer>) -> Function {
    Function { name, is_procedure: true, is_report: false, needs_transaction: false, returns: Returns::Void, run }
}

const FUNCTIONS: &[Function] = &[
    function("set_chunk_time_interval", Returns::Void, |call| dimensions::set_chunk_interval(call).boxed()),
    function("set_partitioning_interval", Returns::Void, |call| dimensions::set_chunk_interval(call).boxed()),
    function("set_integer_now_func", Returns::Void, |call| dimensions::set_integer_now(call).boxed()),
    function("attach_tablespace", Returns::Void, |call| dimensions::attach_tablespace(call).boxed()),
    function("detach_tablespace", Returns::Int4, |call| dimensions::detach_tablespace(call).boxed()),
    function("detach_tablespaces", Returns::Int4, |call| dimensions::detach_tablespaces(call).boxed()),
    report("show_tablespaces", Returns::List, |call| dimensions::show_tablespaces(call).boxed()),
    function("reorder_chunk", Returns::Void, |call| dimensions::reorder_chunk(call).boxed()),
    function("move_chunk", Returns::Void, |call| dimensions::move_to_tablespace(call).boxed()),
    report("hypertable_index_size", Returns::Int8, |call| dimensions::index_size(call).boxed()),
    function("add_continuous_aggregate_policy", Returns::Int4, |call| policies::add_refresh(call).boxed()),
    function("remove_continuous_aggregate_policy", Returns::Void, |call| {
        policies::remove(JobPolicy::Refresh, call).boxed()
    }),
    function("add_reorder_policy", Returns::Int4, |call| policies::add_reorder(call).boxed()),
    function("remove_reorder_policy", Returns::Void, |call| policies::remove(JobPolicy::Reorder, call).boxed()),
    procedure("policy_reorder", |call| policies::run_call(JobPolicy::Reorder, call).boxed()),
    function("add_retention_policy", Returns::Int4, |call| policies::add(JobPolicy::Retention, call).boxed()),
    function("add_compression_policy", Returns::Int4, |call| policies::add(JobPolicy::Compression, call).boxed()),
    function("remove_retention_policy", Returns::Void, |call| policies::remove(JobPolicy::Retention, call).boxed()),
    function("remove_compression_policy", Returns::Bool, |call| policies::remove(JobPolicy::Compression, call).boxed()),
    procedure("add_columnstore_policy", |call| policies::add_columnstore(call).map_ok(|_| nothing()).boxed()),
    procedure("remove_columnstore_policy", |call| {
        policies::remove(JobPolicy::Compression, call).map_ok(|_| nothing()).boxed()
    }),
    function("add_compaction_policy", Returns::Int4, |call| policies::add_compaction(call).boxed()),
    function("remove_compaction_policy", Returns::Void, |call| policies::remove(JobPolicy::Compaction, call).boxed()),
    procedure("policy_compaction", |call| policies::run_call(JobPolicy::Compaction, call).boxed()),
    function("add_tiering_policy", Returns::Int4, |call| policies::add(JobPolicy::Tiering, call).boxed()),
    function("remove_tiering_policy", Returns::Void, |call| policies::remove(JobPolicy::Tiering, call).boxed()),
    procedure("policy_tiering", |call| policies::run_call(JobPolicy::Tiering, call).boxed()),
    alteration("enable_chunk_skipping", |call| hints::enable_skipping(call).boxed()),
    alteration("disable_chunk_skipping", |call| hints::disable_skipping(call).boxed()),
    procedure("merge_chunks", |call| hints::reject_new_ranges(call).boxed()),
    procedure("merge_chunks_concurrently", |call| hints::reject_new_ranges(call).boxed()),
    procedure("split_chunk", |call| hints::reject_new_ranges(call).boxed()),
    procedure("attach_chunk", |call| hints::reject_chunk_as_table(call).boxed()),
    procedure("detach_chunk", |call| hints::reject_chunk_as_table(call).boxed()),
    function("add_policies", Returns::Bool, |call| policy_sets::add(call).boxed()),
    function("alter_policies", Returns::Bool, |call| policy_sets::alter(call).boxed()),
    function("remove_policies", Returns::Bool, |call| policy_sets::remove(call).boxed()),
    function("remove_all_policies", Returns::Bool, |call| policy_sets::remove_all(call).boxed()),
    report("show_policies", Returns::List, |call| policy_sets::show(call).boxed()),
    report("show_chunks", Returns::List, |call| chunk_lists::show(call).boxed()),
    function("drop_chunks", Returns::List, |call| chunk_lists::drop_chosen(call).boxed()),
    report("chunk_compression_stats", Returns::List, |call| {
        chunk_lists::sizes(SizeFunction::ChunkCompression, call).boxed()
    }),
    report("hypertable_compression_stats", Returns::List, |call| {
        chunk_lists::sizes(SizeFunction::HypertableCompression, call).boxed()
    }),
    report("hypertable_detailed_size", Returns::List, |call| {
        chunk_lists::sizes(SizeFunction::Hypertable, call).boxed()
    }),
    report("hypertable_approximate_detailed_size", Returns::List, |call| {
        chunk_lists::sizes(SizeFunction::Total, call).boxed()
    }),
    report("chunks_detailed_size", Returns::List, |call| chunk_lists::sizes(SizeFunction::Chunks, call).boxed()),
    function("add_job", Returns::Int4, |call| jobs::add_job(call).boxed()),
    function("alter_job", Returns::Record, |call| jobs::alter_job(call).boxed()),
    function("timescaledb_pre_restore", Returns::Bool, |call| jobs::set_restoring(true, call).boxed()),
    function("timescaledb_post_restore", Returns::Bool, |call| jobs::set_restoring(false, call).boxed()),
    function("stop_background_workers", Returns::Bool, |call| jobs::set_restoring(true, call).boxed()),
    function("start_background_workers", Returns::Bool, |call| jobs::set_restoring(false, call).boxed()),
    function("restart_background_workers", Returns::Bool, |call| jobs::set_restoring(false, call).boxed()),
    function("delete_job", Returns::Void, |call| jobs::delete_job(call).boxed()),
    procedure("policy_retention", |call| policies::run_call(JobPolicy::Retention, call).boxed()),
    procedure("policy_compression", |call| policies::run_call(JobPolicy::Compression, call).boxed()),
    procedure("backup_cluster", |call| backups::take(call).boxed()),
    procedure("drop_backup", |call| backups::remove(call).boxed()),
    procedure("restore_cluster", |call| backups::restore_cluster(call).boxed()),
    procedure("restore_continuous_aggregate", |call| restored::set_refresh_state(call).boxed()),
    procedure("restore_database", |call| backups::restore_database(call).boxed()),
    procedure("discard_interrupted_restores", |call| backups::discard_restores(call).boxed()),
    procedure("restore_lost_chunks", |call| backups::restore_lost_chunks(call).boxed()),
    procedure("restore_table", |call| backups::restore_table(call).boxed()),
    function("create_distributed_restore_point", Returns::List, |call| backups::create_restore_point(call).boxed()),
    function("add_backup_policy", Returns::Int4, |call| backup_policy::add(call).boxed()),
    function("remove_backup_policy", Returns::Void, |call| backup_policy::remove(call).boxed()),
    procedure("policy_backup", |call| backup_policy::run(call).boxed()),
    function("pg_switch_wal", Returns::Record, |call| archive::switch_wal(call).boxed()),
    function("pg_promote", Returns::Bool, |call| archive::promote(call).boxed()),
    function("pg_wal_replay_pause", Returns::Void, |call| archive::pause_replay(true, call).boxed()),
    function("pg_wal_replay_resume", Returns::Void, |call| archive::pause_replay(false, call).boxed()),
];

/// The function of that name for a statement; `None` for other names.
pub(crate) fn find(
    name: &str,
    catalog: &StatementCatalog,
    environment: &Arc<StatementEnvironment>,
) -> Option<Arc<ScalarUDF>> {
    let is_it = |function: &&Function| {
        if function.is_procedure { name == hidden_name(function.name) } else { name == function.name }
    };
    let function = FUNCTIONS.iter().chain(data_nodes::FUNCTIONS).find(is_it)?;
    let signature = Signature::one_of(vec![TypeSignature::Nullary, TypeSignature::VariadicAny], Volatility::Volatile);
    if function.needs_transaction
        && let Ok(host) = catalog.host()
    {
        host.expect_writes();
    }
    let catalog = if function.is_report { catalog.untracked() } else { catalog.clone() };
    let made = CatalogFunction { function, catalog, environment: Arc::clone(environment), signature };
    Some(Arc::new(AsyncScalarUDF::new(Arc::new(made)).into_scalar_udf()))
}

struct CatalogFunction {
    function: &'static Function,
    catalog: StatementCatalog,
    environment: Arc<StatementEnvironment>,
    signature: Signature,
}

impl fmt::Debug for CatalogFunction {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("CatalogFunction").field("name", &self.function.name).finish_non_exhaustive()
    }
}

impl PartialEq for CatalogFunction {
    fn eq(&self, other: &Self) -> bool {
        self.function.name == other.function.name && Arc::ptr_eq(&self.environment, &other.environment)
    }
}

impl Eq for CatalogFunction {}

impl Hash for CatalogFunction {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.function.name.hash(state);
    }
}

impl ScalarUDFImpl for CatalogFunction {
    fn name(&self) -> &str {
        self.function.name
    }

    fn signature(&self) -> &Signature {
        &self.signature
    }

    fn return_type(&self, _types: &[DataType]) -> Result<DataType> {
        Ok(match self.function.returns {
            Returns::Int4 => DataType::Int32,
            Returns::Int8 => DataType::Int64,
            Returns::Bool => DataType::Boolean,
            Returns::List => DataType::new_list(DataType::Utf8, true),
            Returns::Void | Returns::Record => DataType::Utf8,
        })
    }

    fn return_field_from_args(&self, _args: ReturnFieldArgs) -> Result<FieldRef> {
        let name = self.function.name;
        Ok(Arc::new(match self.function.returns {
            Returns::Int4 => SqlType::Int4.field(name, true),
            Returns::Int8 => SqlType::Int8.field(name, true),
            Returns::Bool => SqlType::Bool.field(name, true),
            Returns::List => SqlType::Array(Box::new(SqlType::Text)).field(name, true),
            Returns::Void => CatalogType::Void.field(name, true),
            Returns::Record => SqlType::Text.field(name, true),
        }))
    }

    fn invoke_with_args(&self, _args: ScalarFunctionArgs) -> Result<ColumnarValue> {
        internal_err!("{} runs asynchronously", self.function.name)
    }
}

#[async_trait]
impl AsyncScalarUDFImpl for CatalogFunction {
    /// Runs row by row, in the order of the rows.
    async fn invoke_async_with_args(&self, args: ScalarFunctionArgs) -> Result<ColumnarValue> {
        let columns = args.args.iter().map(|arg| arg.to_array(args.number_rows)).collect::<Result<Vec<_>>>()?;
        let mut answers = Vec::with_capacity(args.number_rows);
        for row in 0..args.number_rows {
            let values = columns.iter().map(|column| ScalarValue::try_from_array(column, row));
            let values = values.collect::<Result<Vec<_>>>()?;
            let mut call = CatalogCall {
                name: self.function.name,
                catalog: self.catalog.for_call(self.function.name, &values, &self.environment),
                environment: Arc::clone(&self.environment),
                values: values.into_iter(),
            };
            // The statement was planned before its transaction was opened.
            if self.function.needs_transaction
                && call.catalog.deferred.is_none()
                && let Ok(host) = self.catalog.host()
            {
                call.catalog.deferred = host.deferred_commands().await;
            }
            answers.push((self.function.run)(call).await.map_err(external)?);
        }
        if answers.is_empty() {
            return Ok(ColumnarValue::Array(arrow::array::new_empty_array(&self.return_type(&[])?)));
        }
        Ok(ColumnarValue::Array(ScalarValue::iter_to_array(answers)?))
    }
}

fn record(row: &[ScalarValue]) -> Answer {
    record_text(row).map(ScalarValue::from)
}

/// The plan reads the text back, so its form is the one that means the same under all settings.
fn record_text(row: &[ScalarValue]) -> Result<String, SqlError> {
    let field = |value: &ScalarValue| -> Result<String, SqlError> {
        let sql_type = SqlType::of_arrow(&value.data_type()).unwrap_or(SqlType::Text);
        let text = to_text(&sql_type, &value.to_array()?, 0, &FormatSettings::default());
        Ok(text.as_deref().map_or_default(record_field))
    };
    Ok(format!("({})", row.iter().map(field).collect::<Result<Vec<_>, _>>()?.join(",")))
}

/// The value of a function that returns nothing.
fn nothing() -> ScalarValue {
    ScalarValue::Utf8(Some(String::new()))
}

impl StatementCatalog {
    /// Changes the catalog: now, or with the commit of the open transaction block.
    async fn change(&self, command: MetaCommand) -> Result<(), SqlError> {
        self.audit_call(None);
        match &self.deferred {
            Some(deferred) => deferred.push(command),
            None => drop(self.change_now(command).await?),
        }
        Ok(())
    }

    /// Like [`Self::change`], for commands that take effect together.
    async fn change_all(&self, commands: Vec<MetaCommand>) -> Result<(), SqlError> {
        self.audit_call(None);
        match &self.deferred {
            Some(deferred) => commands.into_iter().for_each(|command| deferred.push(command)),
            None => drop(self.change_now(MetaCommand::Batch(commands)).await?),
        }
        Ok(())
    }

    /// Changes the catalog now, also in a transaction block.
    pub(crate) async fn change_now(&self, command: MetaCommand) -> Result<CommandReply, SqlError> {
        self.audit_call(None);
        Ok(self.maintenance.propose(command).await?)
    }
}
