//! Functions about whole chunks, which ask data nodes: `compress_chunk`, `decompress_chunk`, `recompress_chunk`,
//! `tier_chunk`, `hypertable_size`, `approximate_row_count`. They are asynchronous, and may occur anywhere in a plan.

use std::collections::BTreeMap;
use std::hash::{Hash, Hasher};
use std::sync::Arc;

use arrow::array::{Array, ArrayRef, AsArray, Int64Array, StringArray};
use arrow::datatypes::{DataType, Int32Type, Int64Type, UInt32Type};
use async_trait::async_trait;
use datafusion::common::{Result, internal_err};
use datafusion::logical_expr::async_udf::{AsyncScalarUDF, AsyncScalarUDFImpl};
use datafusion::logical_expr::{
    ColumnarValue, ScalarFunctionArgs, ScalarUDF, ScalarUDFImpl, Signature, TypeSignature, Volatility,
};
use futures::{StreamExt, TryStreamExt, stream};
use meridian_cluster::{ChunkSizes, MaintenanceKind, MaintenanceOutcome};
use meridian_planner_base::catalog_types::CatalogType;
use meridian_planner_base::environment::StatementEnvironment;
use meridian_planner_base::error::SqlError;
use meridian_planner_base::errors::external;
use meridian_planner_base::outcome::SqlNotice;
use meridian_planner_logical::functions::identifiers::ObjectLookup;
use meridian_planner_syntax::calls::{hidden_name, no_such_function};
use meridian_proto::catalog::{Chunk, Table};
use meridian_proto::constraint::Constraint;
use meridian_proto::release::ClusterVersion;
use meridian_proto::role::Privileges;
use meridian_proto::sqlstate::{
    DUPLICATE_OBJECT, INVALID_TEXT_REPRESENTATION, OBJECT_NOT_IN_PREREQUISITE_STATE, RAISE_EXCEPTION,
    READ_ONLY_SQL_TRANSACTION, SUCCESSFUL_COMPLETION, UNDEFINED_OBJECT,
};
use meridian_proto::{ChunkId, DatabaseId, Rejection, SqlType};

use crate::relation::{TableOrChunk, qualified_chunk_name};
use crate::statement_catalog::StatementCatalog;
use crate::system::StatementObjects;

/// Number of chunks that a statement rewrites at the same time. Consecutive chunks are mostly on different shards.
const CHUNKS_AT_A_TIME: usize = 8;
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum ChunkFunctionKind {
    Maintain(MaintenanceCall),
    HypertableSize,
    TieredSize,
    /// `pg_table_size` or a similar function, by name.
    RelationSize(&'static str, CountedBytes),
    ApproximateRowCount,
    DatabaseSize,
}

/// The bytes of a relation that a function counts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum CountedBytes {
    Own,
    Indexes,
    Both,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum MaintenanceCall {
    Compress,
    Decompress,
    Recompress,
    Tier,
    Purge,
}

/// The function of that name for a statement; `None` for other names.
pub(crate) fn find(
    name: &str,
    catalog: &StatementCatalog,
    environment: &Arc<StatementEnvironment>,
) -> Option<Arc<ScalarUDF>> {
    let kind = match name {
        "compress_chunk" => ChunkFunctionKind::Maintain(MaintenanceCall::Compress),
        "decompress_chunk" => ChunkFunctionKind::Maintain(MaintenanceCall::Decompress),
        "hypertable_size" => ChunkFunctionKind::HypertableSize,
        "tier_chunk" => ChunkFunctionKind::Maintain(MaintenanceCall::Tier),
        "purge_deleted_rows" => ChunkFunctionKind::Maintain(MaintenanceCall::Purge),
        "hypertable_tiered_size" => ChunkFunctionKind::TieredSize,
        "pg_database_size" => ChunkFunctionKind::DatabaseSize,
        "approximate_row_count" => ChunkFunctionKind::ApproximateRowCount,
        "pg_relation_size" => ChunkFunctionKind::RelationSize("pg_relation_size", CountedBytes::Own),
        "pg_table_size" => ChunkFunctionKind::RelationSize("pg_table_size", CountedBytes::Own),
        "pg_indexes_size" => ChunkFunctionKind::RelationSize("pg_indexes_size", CountedBytes::Indexes),
        "pg_total_relation_size" => ChunkFunctionKind::RelationSize("pg_total_relation_size", CountedBytes::Both),
        _ if name == hidden_name("convert_to_columnstore") => ChunkFunctionKind::Maintain(MaintenanceCall::Compress),
        _ if name == hidden_name("convert_to_rowstore") => ChunkFunctionKind::Maintain(MaintenanceCall::Decompress),
        _ if name == hidden_name("recompress_chunk") => ChunkFunctionKind::Maintain(MaintenanceCall::Recompress),
        _ => return None,
    };
    let arguments = (1..=kind.parameters()).map(TypeSignature::Any).collect();
    let signature = Signature::one_of(arguments, Volatility::Volatile);
    let catalog = if matches!(kind, ChunkFunctionKind::Maintain(_)) { catalog.clone() } else { catalog.untracked() };
    let call = Arc::new(Call { kind, catalog, environment: Arc::clone(environment) });
    let function = ChunkFunction { call, signature };
    Some(Arc::new(AsyncScalarUDF::new(Arc::new(function)).into_scalar_udf()))
}

impl ChunkFunctionKind {
    fn name(self) -> &'static str {
        match self {
            Self::Maintain(MaintenanceCall::Compress) => "compress_chunk",
            Self::Maintain(MaintenanceCall::Decompress) => "decompress_chunk",
            Self::Maintain(MaintenanceCall::Recompress) => "recompress_chunk",
            Self::HypertableSize => "hypertable_size",
            Self::Maintain(MaintenanceCall::Tier) => "tier_chunk",
            Self::Maintain(MaintenanceCall::Purge) => "purge_deleted_rows",
            Self::TieredSize => "hypertable_tiered_size",
            Self::DatabaseSize => "pg_database_size",
            Self::RelationSize(name, _) => name,
            Self::ApproximateRowCount => "approximate_row_count",
        }
    }

    /// Whether the result is the name of a chunk, and not a number.
    fn names_chunk(self) -> bool {
        matches!(self, Self::Maintain(call) if call != MaintenanceCall::Purge)
    }

    fn parameters(self) -> usize {
        match self {
            Self::Maintain(MaintenanceCall::Compress) => 3,
            Self::Maintain(MaintenanceCall::Tier | MaintenanceCall::Purge) => 1,
            Self::Maintain(_) => 2,
            _ => 1,
        }
    }
}

#[derive(Debug)]
struct ChunkFunction {
    call: Arc<Call>,
    signature: Signature,
}

impl PartialEq for ChunkFunction {
    fn eq(&self, other: &Self) -> bool {
        self.call.kind == other.call.kind && Arc::ptr_eq(&self.call.environment, &other.call.environment)
    }
}

impl Eq for ChunkFunction {}

impl Hash for ChunkFunction {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.call.kind.hash(state);
    }
}

impl ScalarUDFImpl for ChunkFunction {
    fn name(&self) -> &str {
        self.call.kind.name()
    }

    fn signature(&self) -> &Signature {
        &self.signature
    }

    fn return_type(&self, types: &[DataType]) -> Result<DataType> {
        // A `regclass` arrives as a text or an OID. A parameter without a type becomes a text.
        let is_relation = |t: &DataType| {
            use DataType::{Int32, Int64, Null, UInt32, Utf8, Utf8View};
            matches!(t, Utf8 | Utf8View | Int32 | Int64 | UInt32 | Null)
        };
        let is_flag = |t: &DataType| matches!(t, DataType::Boolean | DataType::Utf8 | DataType::Null);
        let fits = |place: &usize| if *place == 0 { is_relation(&types[0]) } else { is_flag(&types[*place]) };
        // The arguments after the last wrong one may be defaults, which the caller has not written.
        if let Some(last) = (0..types.len()).rfind(|place| !fits(place)) {
            let name =
                |t: &DataType| SqlType::of_arrow(t).map_or_else(|| t.to_string(), |sql_type| base_name(&sql_type));
            let names: Vec<_> = types[..=last].iter().map(name).collect();
            return Err(external(no_such_function(self.name(), &names.join(", "))));
        }
        Ok(if self.call.kind.names_chunk() { DataType::Utf8 } else { DataType::Int64 })
    }

    fn invoke_with_args(&self, _args: ScalarFunctionArgs) -> Result<ColumnarValue> {
        internal_err!("{} runs asynchronously", self.name())
    }
}

fn base_name(sql_type: &SqlType) -> String {
    if matches!(sql_type, SqlType::Numeric(_)) { "numeric".to_owned() } else { sql_type.to_string() }
}

#[async_trait]
impl AsyncScalarUDFImpl for ChunkFunction {
    /// Handles rows in order, several at a time. The first error ends the call. Chunks that were rewritten before it
    /// stay rewritten.
    async fn invoke_async_with_args(&self, args: ScalarFunctionArgs) -> Result<ColumnarValue> {
        let calls = rows_of(&args)?.into_iter().map(|row| Arc::clone(&self.call).run(row));
        let answers: Vec<Answer> =
            stream::iter(calls).buffered(CHUNKS_AT_A_TIME).try_collect().await.map_err(external)?;
        let array: ArrayRef = if self.call.kind.names_chunk() {
            Arc::new(answers.into_iter().map(Answer::name).collect::<StringArray>())
        } else {
            Arc::new(answers.into_iter().map(Answer::count).collect::<Int64Array>())
        };
        Ok(ColumnarValue::Array(array))
    }
}

/// The arguments of one row: relation and flags, or `None` if one of them is NULL.
type Arguments = Option<(String, [bool; 2])>;

fn rows_of(args: &ScalarFunctionArgs) -> Result<Vec<Arguments>> {
    let columns = args.args.iter().map(|arg| arg.to_array(args.number_rows)).collect::<Result<Vec<_>>>()?;
    let row = |row: usize| -> Result<Arguments> {
        // The functions are STRICT: a NULL argument gives NULL.
        if columns.iter().any(|column| column.is_null(row) || column.data_type().is_null()) {
            return Ok(None);
        }
        let flag = |place: usize| columns.get(place).map_or(Ok(false), |column| flag_at(column, row));
        let flags = [flag(1)?, flag(2)?];
        Ok(relation_at(&columns[0], row).map(|relation| (relation, flags)))
    };
    (0..args.number_rows).map(row).collect()
}

fn relation_at(column: &ArrayRef, row: usize) -> Option<String> {
    Some(match column.data_type() {
        DataType::Utf8 => column.as_string::<i32>().value(row).to_owned(),
        DataType::Utf8View => column.as_string_view().value(row).to_owned(),
        DataType::Int32 => column.as_primitive::<Int32Type>().value(row).to_string(),
        DataType::Int64 => column.as_primitive::<Int64Type>().value(row).to_string(),
        DataType::UInt32 => column.as_primitive::<UInt32Type>().value(row).to_string(),
        _ => return None,
    })
}

fn flag_at(column: &ArrayRef, row: usize) -> Result<bool> {
    if let Some(flags) = column.as_boolean_opt() {
        return Ok(flags.value(row));
    }
    let text = column.as_string_opt::<i32>().map_or_default(|texts| texts.value(row));
    match text.trim().to_ascii_lowercase().as_str() {
        "t" | "true" | "on" | "yes" | "1" => Ok(true),
        "f" | "false" | "off" | "no" | "0" => Ok(false),
        _ => Err(external(SqlError::new(
            INVALID_TEXT_REPRESENTATION,
            format!("invalid input syntax for type boolean: \"{text}\""),
        ))),
    }
}

enum Answer {
    Null,
    Name(String),
    Count(u64),
}

impl Answer {
    fn name(self) -> Option<String> {
        if let Self::Name(name) = self { Some(name) } else { None }
    }

    fn count(self) -> Option<i64> {
        if let Self::Count(count) = self { Some(i64::try_from(count).unwrap_or(i64::MAX)) } else { None }
    }
}

/// A function of one statement.
#[derive(Debug)]
struct Call {
    kind: ChunkFunctionKind,
    catalog: StatementCatalog,
    environment: Arc<StatementEnvironment>,
}

impl Call {
    async fn run(self: Arc<Self>, arguments: Arguments) -> Result<Answer, SqlError> {
        let Some((relation, flags)) = arguments else { return Ok(Answer::Null) };
        match self.kind {
            ChunkFunctionKind::Maintain(maintenance) => self.maintain(maintenance, &relation, flags).await,
            ChunkFunctionKind::HypertableSize => self.hypertable_size(&relation, |sizes| sizes.bytes).await,
            ChunkFunctionKind::TieredSize => self.hypertable_size(&relation, |sizes| sizes.tiered_bytes).await,
            ChunkFunctionKind::DatabaseSize => self.database_size(&relation).await,
            ChunkFunctionKind::RelationSize(_, counted) => self.relation_size(&relation, counted).await,
            ChunkFunctionKind::ApproximateRowCount => self.approximate_row_count(&relation).await,
        }
    }

    async fn maintain(
        &self,
        maintenance: MaintenanceCall,
        relation: &str,
        [is_lenient, is_anew]: [bool; 2],
    ) -> Result<Answer, SqlError> {
        if self.environment.read_only {
            let message = format!("cannot execute {}() in a read-only transaction", self.kind.name());
            return Err(SqlError::new(READ_ONLY_SQL_TRANSACTION, message));
        }
        let relation = self.catalog.relation(relation)?;
        let (table, chunk) = match &relation {
            TableOrChunk::Chunk(table, chunk) => (table, chunk),
            TableOrChunk::Table(table) if maintenance == MaintenanceCall::Purge => {
                self.catalog.check_table_owner(table)?;
                let chunks: Vec<ChunkId> = self.catalog.chunks_of(table).iter().map(|chunk| chunk.id).collect();
                return self.purge(&chunks).await;
            }
            TableOrChunk::Table(_) => return Err(not_a_chunk(&relation)),
        };
        self.catalog.check_table_owner(table)?;
        match maintenance {
            MaintenanceCall::Compress => self.compress(table, chunk, is_lenient, is_anew).await,
            MaintenanceCall::Decompress => self.decompress(table, chunk, is_lenient).await,
            MaintenanceCall::Recompress => self.recompress(table, chunk, is_lenient).await,
            MaintenanceCall::Tier => self.tier(table, chunk).await,
            MaintenanceCall::Purge => self.purge(&[chunk.id]).await,
        }
    }

    /// Also compresses the rows that a compressed chunk has got since. `is_anew`: all rows get the present order.
    async fn compress(
        &self,
        table: &Table,
        chunk: &Chunk,
        if_not_compressed: bool,
        is_anew: bool,
    ) -> Result<Answer, SqlError> {
        self.check_compressible(table)?;
        let maintain = |maintenance| self.rewrite(chunk, maintenance);
        if is_anew {
            maintain(MaintenanceKind::Decompress).await?;
        }
        if !maintain(MaintenanceKind::Compress).await?.changed && !maintain(MaintenanceKind::Recompress).await?.changed
        {
            let message = format!("chunk \"{}\" is already compressed", name_of(table, chunk).name());
            self.notice_or_error(DUPLICATE_OBJECT, message, if_not_compressed)?;
        }
        Ok(chunk_answer(table, chunk))
    }

    async fn decompress(&self, table: &Table, chunk: &Chunk, if_compressed: bool) -> Result<Answer, SqlError> {
        let maintained = self.rewrite(chunk, MaintenanceKind::Decompress).await?;
        if maintained.changed {
            return Ok(chunk_answer(table, chunk));
        }
        let message = format!("chunk \"{}\" is not compressed", name_of(table, chunk).name());
        self.notice_or_error(OBJECT_NOT_IN_PREREQUISITE_STATE, message, if_compressed)?;
        Ok(Answer::Null)
    }

    async fn recompress(&self, table: &Table, chunk: &Chunk, if_not_compressed: bool) -> Result<Answer, SqlError> {
        self.check_compressible(table)?;
        let maintained = self.rewrite(chunk, MaintenanceKind::Recompress).await?;
        if !maintained.was_compressed {
            return Err(SqlError::new(RAISE_EXCEPTION, "call compress_chunk instead of recompress_chunk"));
        }
        if !maintained.changed {
            let message = format!("nothing to recompress in chunk \"{}\"", name_of(table, chunk).name());
            let sqlstate = if if_not_compressed { SUCCESSFUL_COMPLETION } else { RAISE_EXCEPTION };
            self.notice_or_error(sqlstate, message, if_not_compressed)?;
        }
        Ok(Answer::Null)
    }

    async fn tier(&self, table: &Table, chunk: &Chunk) -> Result<Answer, SqlError> {
        self.catalog.audit("tier_chunk", chunk_answer(table, chunk).name().as_deref(), &self.environment);
        if !self.rewrite(chunk, MaintenanceKind::Tier).await?.changed {
            let message = format!("chunk \"{}\" has no rows outside of the tier", name_of(table, chunk).name());
            self.notice_or_error(SUCCESSFUL_COMPLETION, message, true)?;
        }
        Ok(chunk_answer(table, chunk))
    }

    /// The number of chunks that had deleted rows.
    async fn purge(&self, chunks: &[ChunkId]) -> Result<Answer, SqlError> {
        self.catalog.view.cluster_version().require(ClusterVersion::THIRD, "purge_deleted_rows")?;

        let mut count = 0;
        for chunk in chunks {
            let outcome = self.catalog.maintenance.maintain(*chunk, MaintenanceKind::Purge, None).await?;
            count += u64::from(outcome.is_some_and(|outcome| outcome.changed));
        }

        // Also without deleted rows: an earlier purge has left its rows in the logs.
        self.catalog.maintenance.cluster()?.erase_logs().await?;
        Ok(Answer::Count(count))
    }

    /// `table` is the transaction's definition.
    fn check_compressible(&self, table: &Table) -> Result<(), SqlError> {
        check_enabled(table)?;

        let view = &self.catalog.view;
        if view.table(table.id).is_some_and(|stored| check_enabled(stored).is_err()) {
            let what = "compressing a chunk in the transaction that enables compression";
            view.cluster_version().require(ClusterVersion::THIRD, what)?;
        }
        Ok(())
    }

    async fn rewrite(&self, chunk: &Chunk, kind: MaintenanceKind) -> Result<MaintenanceOutcome, Rejection> {
        let uncommitted = self.catalog.uncommitted_compression(chunk.id);
        let outcome = self.catalog.maintenance.maintain(chunk.id, kind, uncommitted).await?;
        outcome.ok_or_else(|| Rejection::Conflict(format!("chunk {} was dropped", chunk.id)))
    }

    /// Reports a message as a notice or as an error.
    fn notice_or_error(&self, sqlstate: &str, message: String, as_notice: bool) -> Result<(), SqlError> {
        if !as_notice {
            return Err(SqlError::new(sqlstate, message));
        }
        let notice = SqlNotice { severity: "NOTICE", sqlstate: sqlstate.to_owned(), message, hint: None };
        self.environment.notices.lock().push(notice);
        Ok(())
    }

    /// The size of a hypertable. NULL for other relations, as in TimescaleDB, which sums over no rows then.
    async fn hypertable_size(&self, relation: &str, bytes: fn(&ChunkSizes) -> u64) -> Result<Answer, SqlError> {
        match self.catalog.relation(relation)? {
            TableOrChunk::Table(table) if table.hypertable().is_some() => {
                let sizes = self.catalog.sizes_of(&table).await?;
                Ok(Answer::Count(sizes.values().map(bytes).sum()))
            }
            _ => Ok(Answer::Null),
        }
    }

    /// The size of any relation: 0 for a catalog, NULL for an unknown OID.
    async fn relation_size(&self, relation: &str, counted: CountedBytes) -> Result<Answer, SqlError> {
        let sizes = match self.catalog.relation(relation) {
            Ok(TableOrChunk::Table(table)) => self.catalog.sizes_of(&table).await?,
            Ok(TableOrChunk::Chunk(_, chunk)) => self.catalog.maintenance.sizes(vec![chunk.id]).await?,
            Err(error) => {
                let objects = StatementObjects::new(self.catalog.clone());
                let oid = objects.find(CatalogType::Regclass, relation).map_err(|_| error)?;
                let index_of = |table: Arc<Table>| {
                    Some((table.constraints.iter().find(|constraint| constraint.oid == oid)?.clone(), table))
                };
                if let Some((index, table)) = self.catalog.tables().into_iter().find_map(index_of)
                    && counted != CountedBytes::Indexes
                {
                    return self.catalog.index_bytes(&table, &index).await.map(Answer::Count);
                }
                let is_there = objects.name(CatalogType::Regclass, oid)?.is_some();
                return Ok(if is_there { Answer::Count(0) } else { Answer::Null });
            }
        };
        let bytes = |sizes: &ChunkSizes| match counted {
            CountedBytes::Own => sizes.bytes - sizes.index_bytes(),
            CountedBytes::Indexes => sizes.index_bytes(),
            CountedBytes::Both => sizes.bytes,
        };
        Ok(Answer::Count(sizes.values().map(bytes).sum()))
    }

    /// The size of the chunks of a database, which is given by name or by OID. NULL for an unknown OID.
    async fn database_size(&self, name: &str) -> Result<Answer, SqlError> {
        let view = &self.catalog.view;
        let database = match (view.database_by_name(name), name.parse()) {
            (Ok(database), _) => database,
            (Err(unknown), Err(_)) => return Err(unknown.into()),
            (Err(_), Ok(oid)) => match view.database(DatabaseId(oid)) {
                Some(database) => database,
                None => return Ok(Answer::Null),
            },
        };
        self.catalog.check_database_of(database.id, &database.name, Privileges::CONNECT)?;
        let chunks: Vec<_> = view.of_database(database.id).chunks().map(|chunk| chunk.id).collect();
        if chunks.is_empty() {
            return Ok(Answer::Count(0));
        }
        let sizes = self.catalog.maintenance.cluster()?.of_database(database.id).sizes_of(&chunks).await?;
        Ok(Answer::Count(sizes.values().map(|sizes| sizes.bytes).sum()))
    }

    async fn approximate_row_count(&self, relation: &str) -> Result<Answer, SqlError> {
        let sizes = match self.catalog.relation(relation)? {
            TableOrChunk::Table(table) => self.catalog.sizes_of(&table).await?,
            TableOrChunk::Chunk(_, chunk) => self.catalog.maintenance.sizes(vec![chunk.id]).await?,
        };
        Ok(Answer::Count(sizes.values().map(ChunkSizes::live_rows).sum()))
    }
}

impl StatementCatalog {
    /// The sizes of a table's chunks.
    pub async fn sizes_of(&self, table: &Table) -> Result<BTreeMap<ChunkId, ChunkSizes>, SqlError> {
        let chunks: Vec<_> = self.chunks_of(table).iter().map(|chunk| chunk.id).collect();
        if chunks.is_empty() {
            return Ok(BTreeMap::new());
        }
        Ok(self.maintenance.sizes(chunks).await?)
    }

    /// The bytes of the filters of an index's columns, which it shares with other indexes on them.
    pub(crate) async fn index_bytes(&self, table: &Table, index: &Constraint) -> Result<u64, SqlError> {
        let sizes = self.sizes_of(table).await?;
        let filters = sizes.values().flat_map(|sizes| &sizes.filter_bytes);
        Ok(filters.filter(|(column, _)| index.columns.contains(column)).map(|(_, bytes)| bytes).sum())
    }
}

fn name_of(table: &Table, chunk: &Chunk) -> TableOrChunk {
    TableOrChunk::Chunk(Arc::new(table.clone()), Arc::new(chunk.clone()))
}

fn chunk_answer(table: &Table, chunk: &Chunk) -> Answer {
    table.hypertable().map_or(Answer::Null, |h| Answer::Name(qualified_chunk_name(h, chunk.id)))
}

fn check_enabled(table: &Table) -> Result<(), SqlError> {
    if table.hypertable().is_some_and(|hypertable| hypertable.compression.is_some()) {
        return Ok(());
    }
    Err(SqlError::unsupported(format!("compression not enabled on \"{}\"", table.name))
        .with_detail(
            "It is not possible to compress chunks on a hypertable or continuous aggregate that does not have \
             compression enabled.",
        )
        .with_hint("Enable compression using ALTER TABLE/MATERIALIZED VIEW with the timescaledb.compress option."))
}

fn not_a_chunk(relation: &TableOrChunk) -> SqlError {
    let schema = match relation {
        TableOrChunk::Table(table) => &table.namespace,
        TableOrChunk::Chunk(..) => crate::relation::INTERNAL,
    };
    let detail = format!("schema_name: {schema}, table_name: {}", relation.name());
    let error = SqlError::new(UNDEFINED_OBJECT, "chunk not found").with_detail(detail);
    match relation {
        TableOrChunk::Table(table) if table.hypertable().is_some() => {
            error.with_hint("This is a hypertable. Call the function for each chunk that show_chunks returns.")
        }
        _ => error,
    }
}
