//! CREATE MATERIALIZED VIEW ... WITH (timescaledb.continuous).

use std::sync::Arc;

use datafusion::logical_expr::expr::ScalarFunction;
use datafusion::logical_expr::{Expr, LogicalPlan};
use datafusion::scalar::ScalarValue;
use meridian_cluster::split::date_time;
use meridian_hyperfunctions::{BucketGrid, quote_identifier};
use meridian_planner_base::error::SqlError;
use meridian_planner_base::schedule::length_us;
use meridian_planner_binder::registry::Volatility;
use meridian_planner_catalog::continuous::{literal, time_column};
use meridian_planner_catalog::definition_printer::DefinitionPrinter;
use meridian_planner_catalog::statement_catalog::StatementCatalog;
use meridian_planner_logical::bucketed::{BucketedQuery, JoinedRelation, invalid, not_immutable};
use meridian_planner_logical::plan::StatementPlanner;
use meridian_planner_syntax::name::QualifiedName;
use meridian_planner_syntax::statement::{ChunkInterval, CreateTable, HypertableCall};
use meridian_planner_syntax::statements::continuous::{NewAggregate, RefreshCall};
use meridian_planner_syntax::trees::{generated_expression, parse_query_text};
use meridian_proto::catalog::Table;
use meridian_proto::continuous::{BucketSpec, ContinuousView, INTERNAL, RefreshState};
use meridian_proto::object::{ObjectKind, SchemaObject, View, ViewOptions};
use meridian_proto::pending_ddl::pending_ddl_of;
use meridian_proto::schema::Column;
use meridian_proto::sqlstate::{INVALID_PARAMETER_VALUE, INVALID_TABLE_DEFINITION, SUCCESSFUL_COMPLETION};
use meridian_proto::time::US_PER_DAY;
use meridian_proto::{SqlType, TableId, TimeRange, TimeUs};
use sqlparser::ast;
use tokio_util::sync::CancellationToken;

use crate::ddl::DdlExecutor;
use crate::ddl::create_table::{columns_for, defined};
use crate::transaction::pending_ddl::path;

/// Chunks of a materialization span this many chunks of the raw table, as in TimescaleDB.
const INTERVAL_FACTOR: i64 = 10;

/// An aggregate that has passed all checks.
struct AggregateDesign {
    query: String,
    /// Columns of the materialization. The view's columns come first.
    columns: Vec<Column>,
    shown_count: usize,
    bucket: usize,
    bucketing: BucketSpec,
    /// Positions and cells of the source's space keys. Empty unless the aggregate has all of them.
    space: Vec<(usize, u32)>,
    source: Arc<Table>,
    chunk_interval: Option<ChunkInterval>,
}

impl DdlExecutor<'_> {
    pub(super) async fn create_aggregate(
        &mut self,
        new: &NewAggregate,
        catalog: &StatementCatalog,
        cancel: &CancellationToken,
    ) -> Result<(), SqlError> {
        let namespace = catalog.namespace_for_new(&new.name)?;
        if let Err(taken) = catalog.check_free(&namespace, &new.name.name) {
            return self.session.skip_if(new.if_not_exists, taken);
        }
        if pending_ddl_of(&namespace).is_some() {
            return Err(SqlError::unsupported("a continuous aggregate cannot be temporary"));
        }
        if new.has_rows {
            self.check_outside_block("CREATE MATERIALIZED VIEW ... WITH DATA")?;
        }
        let mut design =
            AggregateDesign::try_new(new, catalog, &self.session.planning(&catalog.clone().without_policies()))?;
        let materialization = match &new.materialization {
            Some(table) => design.adopt(table, catalog)?,
            None => Box::pin(self.create_materialization(&design, catalog, cancel)).await?,
        };
        let kind = ObjectKind::View(design.into_view(materialization, new.is_real_time));
        let view = self.queue_new_object(SchemaObject::new(namespace, new.name.name.clone(), kind), catalog).await?;
        self.session.current_catalog().check_aggregate_owners(catalog)?;
        if new.has_rows {
            self.session.notice(
                "NOTICE",
                SUCCESSFUL_COMPLETION,
                format!("refreshing continuous aggregate \"{}\"", new.name.name),
            );
            Box::pin(self.refresh(RefreshCall { view, window: TimeRange::ALL, is_forced: false }, cancel)).await?;
        }
        Ok(())
    }

    /// The table's name contains its id as a hypertable, so it gets that name last.
    async fn create_materialization(
        &mut self,
        design: &AggregateDesign,
        catalog: &StatementCatalog,
        cancel: &CancellationToken,
    ) -> Result<TableId, SqlError> {
        let table = QualifiedName { schema: Some(INTERNAL.to_owned()), name: "_materialized_hypertable".to_owned() };
        let create = CreateTable { table: table.clone(), columns: design.columns.clone(), ..CreateTable::default() };
        let id = self.create_private(defined(&create, INTERNAL.to_owned(), catalog)?.0, catalog).await?;
        self.partition(&design.dimensions(table, catalog), cancel).await?;
        let (table, _) = self.session.definition(id).await?;
        let mut name = format!("{}_{}", table.name, table.hypertable().map_or(0, |hypertable| hypertable.id));
        // A restored table has the number that it had in another cluster.
        while catalog.check_free(INTERNAL, &name).is_err() {
            name.push('_');
        }
        self.session.queue_table(Table { name, ..table })?;
        Ok(id)
    }
}

impl AggregateDesign {
    fn try_new(new: &NewAggregate, catalog: &StatementCatalog, planning: &StatementPlanner) -> Result<Self, SqlError> {
        let mut query = BucketedQuery::try_new(&new.query)?;
        if planning.bind(&new.query)?.volatility >= Volatility::Volatile {
            return Err(not_immutable());
        }
        let (joined, source) = source_of(&query, catalog)?;
        let time = time_column(&source)?;
        let call = query.bucket(&joined, &time.name, &|name| source.schema.position(name).is_some())?;
        let arguments = constant_arguments(&call, &joined, &source, planning)?;
        let bucketing = bucketing_of(&arguments, time.sql_type.of_times())?;
        check_source(&bucketing, &source, catalog)?;
        let (shown_count, bucket) = (query.column_count(), query.select_bucket(&call));
        let space = space_of(&query, &joined, &source).unwrap_or_default();
        // The text of an origin would be read in the time zone of each session.
        let spelling = if bucketing.origin.is_some() { spelt_out(&arguments, &joined, time)? } else { call.clone() };
        let query = query.finish(&call, &spelling)?;
        let mut columns = columns_for(planning.query(&query)?.columns, &new.columns)?;
        columns.iter_mut().try_for_each(|column| catalog.resolve_collation(column, None))?;
        columns[bucket].not_null = true;
        let query = DefinitionPrinter::new(planning, catalog).query(&query)?;
        Ok(Self { query, columns, shown_count, bucket, bucketing, space, source, chunk_interval: new.chunk_interval })
    }

    /// Takes a restored table as the materialization, with the names of its columns.
    fn adopt(&mut self, name: &str, catalog: &StatementCatalog) -> Result<TableId, SqlError> {
        let table = catalog.target(&QualifiedName { schema: Some(INTERNAL.to_owned()), name: name.to_owned() })?;
        catalog.check_table_owner(&table)?;
        let fits = table
            .schema
            .columns
            .iter()
            .map(|column| &column.sql_type)
            .eq(self.columns.iter().map(|column| &column.sql_type))
            && table.schema.position_of(time_column(&table)?.id) == Some(self.bucket);
        if !fits || table.id == catalog.raw_table(&self.source).id || catalog.aggregate_in(table.id).is_some() {
            return Err(SqlError::new(
                INVALID_TABLE_DEFINITION,
                format!("table \"{name}\" cannot store this continuous aggregate"),
            ));
        }
        self.columns.clone_from(&table.schema.columns);
        Ok(table.id)
    }

    /// Equal space keys, replica counts and nodes put the materialization into the placement group of its source.
    fn dimensions(&self, table: QualifiedName, catalog: &StatementCatalog) -> HypertableCall {
        let bucket = &self.columns[self.bucket];
        let interval_max = match bucket.sql_type {
            SqlType::Int2 => i16::MAX.into(),
            SqlType::Int4 => i32::MAX.into(),
            _ => i64::MAX,
        };
        let raw_interval = catalog.raw_table(&self.source).hypertable().map_or(1, |raw| raw.chunk_interval_us);
        let interval_default = ChunkInterval::Integer(raw_interval.saturating_mul(INTERVAL_FACTOR).min(interval_max));
        HypertableCall {
            function: "create_hypertable",
            generalized: false,
            table,
            time_column: bucket.name.clone(),
            space: self.space.iter().map(|(at, cells)| (self.columns[*at].name.clone(), Some(*cells))).collect(),
            interval: Some(self.chunk_interval.unwrap_or(interval_default)),
            replication_factor: Some(self.source.replication_factor.into()),
            data_nodes: catalog.chosen_nodes(&self.source),
            if_not_exists: false,
            migrate_data: false,
            create_default_indexes: false,
        }
    }

    fn into_view(self, materialization: TableId, is_real_time: bool) -> View {
        let shown = self.columns.iter().take(self.shown_count);
        let collations = View::trimmed_collations(shown.map(|column| column.collation.clone()));
        let (columns, types) =
            self.columns.into_iter().take(self.shown_count).map(|column| (column.name, column.sql_type)).unzip();
        let (source, bucketing, refresh_state) = (self.source.id, self.bucketing, RefreshState::default());
        let continuous = ContinuousView { materialization, source, bucketing, is_real_time, refresh_state };
        View {
            query: self.query,
            columns,
            types,
            collations,
            continuous: Some(Box::new(continuous)),
            materialized: None,
            options: ViewOptions::default(),
        }
    }
}

/// The only hypertable or aggregate in FROM.
fn source_of(query: &BucketedQuery, catalog: &StatementCatalog) -> Result<(JoinedRelation, Arc<Table>), SqlError> {
    let mut sources = Vec::new();
    for joined in query.relations()? {
        let table = catalog.storage(&joined.name).filter(|table| pending_ddl_of(&table.namespace).is_none());
        let table = table.ok_or_else(|| invalid("Views, chunks and temporary tables are not supported."))?;
        sources.extend(table.hypertable().is_some().then_some((joined, table)));
    }
    match sources.pop().filter(|_| sources.is_empty()) {
        Some((joined, _)) if joined.is_optional => Err(invalid("The hypertable must be on the left of an outer join.")),
        Some(source) => Ok(source),
        None => Err(invalid("FROM must have exactly one hypertable or continuous aggregate.")),
    }
}

fn space_of(query: &BucketedQuery, joined: &JoinedRelation, source: &Table) -> Option<Vec<(usize, u32)>> {
    let space = source.hypertable()?.space.iter();
    space
        .map(|space| Some((query.position_of_column(joined, &source.schema.column(space.column)?.name)?, space.cells)))
        .collect()
}

/// The arguments of `time_bucket` other than the time, by position and with their types.
fn constant_arguments(
    call: &ast::Expr,
    joined: &JoinedRelation,
    source: &Table,
    planning: &StatementPlanner,
) -> Result<Vec<ScalarValue>, SqlError> {
    let variable = || SqlError::unsupported("only immutable expressions allowed in time bucket function");
    let rows = format!("SELECT * FROM {} {}", path(source), quote_identifier(&joined.alias));
    let mut query = Arc::unwrap_or_clone(parse_query_text(&rows)?);
    if let ast::SetExpr::Select(select) = query.body.as_mut() {
        select.projection = vec![ast::SelectItem::UnnamedExpr(call.clone())];
    }
    let plan = planning.query(&query).map_err(|_| variable())?.plan;
    let Some(mut call) = first_call(&plan).filter(|call| call.name() == "time_bucket") else {
        // `time_bucket_ng` of a timestamptz without a zone converts its result by the session's.
        return Err(variable());
    };
    call.args.remove(1);
    let value = |argument: Expr| match argument.any_column_refs() {
        true => Err(variable()),
        false => planning.folded(argument)?.ok_or_else(variable),
    };
    call.args.into_iter().map(value).collect()
}

/// The call that computes a plan's first column.
fn first_call(plan: &LogicalPlan) -> Option<ScalarFunction> {
    match plan.expressions().into_iter().next()?.unalias_nested().data {
        Expr::ScalarFunction(call) => Some(call),
        Expr::Column(_) => first_call(plan.inputs().first()?),
        _ => None,
    }
}

fn bucketing_of(arguments: &[ScalarValue], time: &SqlType) -> Result<BucketSpec, SqlError> {
    let rejected = |message: &str| Err(SqlError::new(INVALID_PARAMETER_VALUE, message));
    let mut bucketing = BucketSpec::default();
    for (place, argument) in arguments.iter().enumerate() {
        let is_integer = argument.data_type().is_integer();
        match (place, if is_integer { argument.cast_to(&SqlType::Int8.arrow())? } else { argument.clone() }) {
            (0, ScalarValue::Int64(Some(width))) => bucketing.width = width,
            (0, ScalarValue::IntervalMonthDayNano(Some(width))) => {
                match (width.months, width.days, width.nanoseconds) {
                    (0, ..) => bucketing.width = length_us(width),
                    (months, 0, 0) => (bucketing.width, bucketing.is_monthly) = (months.into(), true),
                    _ => return rejected("month intervals cannot have day or time component"),
                }
            }
            (0 | 1, value) if value.is_null() => return rejected("invalid NULL argument of time bucket function"),
            (_, ScalarValue::Int64(at) | ScalarValue::TimestampMicrosecond(at, _)) => bucketing.origin = at.map(TimeUs),
            (_, ScalarValue::Date32(days)) => bucketing.origin = days.map(date_time),
            (_, ScalarValue::IntervalMonthDayNano(offset)) => bucketing.offset = offset,
            (_, ScalarValue::Utf8(zone)) => bucketing.zone = zone,
            _ => return rejected("invalid argument of time bucket function"),
        }
    }
    if *time == SqlType::Date && !bucketing.is_monthly && bucketing.width % US_PER_DAY != 0 {
        return rejected("interval must not have sub-day precision");
    }
    BucketGrid::try_new(&bucketing, time)?;
    Ok(bucketing)
}

fn spelt_out(arguments: &[ScalarValue], joined: &JoinedRelation, time: &Column) -> Result<ast::Expr, SqlError> {
    let mut texts = arguments.iter().map(literal).collect::<Result<Vec<_>, _>>()?;
    texts.insert(1, format!("{}.{}", quote_identifier(&joined.alias), quote_identifier(&time.name)));
    generated_expression(&format!("time_bucket({})", texts.join(", ")))
}

/// Buckets over another aggregate must consist of whole buckets of that one.
fn check_source(bucketing: &BucketSpec, source: &Table, catalog: &StatementCatalog) -> Result<(), SqlError> {
    catalog.check_table_owner(source)?;
    let Some(below) = catalog.aggregate_in(source.id) else { return Ok(()) };
    let inner = &below.continuous.bucketing;
    let fits = match (bucketing.is_monthly, inner.is_monthly) {
        (false, true) => false,
        (true, false) => US_PER_DAY % inner.width == 0,
        _ => bucketing.width % inner.width == 0,
    };
    if fits {
        return Ok(());
    }
    Err(SqlError::unsupported("cannot create continuous aggregate with incompatible bucket width")
        .with_detail(format!("The width must be a multiple of that of \"{}\".", below.object.name)))
}
