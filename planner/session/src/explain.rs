//! EXPLAIN of queries and of statements that write. With ANALYZE the statement runs, and its rows are written, as in
//! PostgreSQL.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use datafusion::scalar::ScalarValue;
use futures::TryStreamExt;
use meridian_pgtypes::FormatSettings;
use meridian_planner_base::command_tag::RowCommand;
use meridian_planner_base::error::SqlError;
use meridian_planner_base::outcome::{OutputColumn, StatementOutcome};
use meridian_planner_binder::statement::{
    BoundChange, BoundInsert, BoundMerge, BoundOperation, BoundSource, ConflictKey,
};
use meridian_planner_physical::explain::{
    ExplainBuilder, ExplainDocument, ExplainNode, ExplainSections, OperatorActuals, tables_of,
};
use meridian_planner_physical::joins::{StagedExec, measured};
use meridian_planner_physical::operators::StringLength;
use meridian_planner_syntax::statement::{QueryStatement, Statement};
use meridian_planner_syntax::statements::explain::{ExplainFormat, ExplainOptions};
use meridian_planner_syntax::statements::writes::{WriteStatement, WriteSyntax};
use meridian_planner_write::executors::WriteContext;
use meridian_planner_write::host::{ChangePlan, WriteObserver};
use meridian_planner_write::parts::insert_buffer::InsertOrigin;
use meridian_planner_write::plan::WritePlan;
use meridian_proto::SqlType;
use meridian_proto::role::Privileges;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::dml::cached_statement::CachedWrite;
use crate::dml::write_statement::origin_of;
use crate::query::PlannedQuery;
use crate::results::{column, text_result};
use crate::session::Session;
use crate::state::observed_plans::{CacheReport, ExplainedPart, ExplainedWrite, ObservedPlans, SharedPlan};
use crate::stream::{collect, ready_within};

/// The plans of a statement, and its metrics if it has run.
struct ExplainedStatement {
    part: ExplainedPart,
    cache_report: Arc<CacheReport>,
    /// `None` for VALUES that were inserted, which have no plan.
    planning: Option<Duration>,
    execution: Option<Duration>,
}

impl Session {
    pub(crate) async fn explain(
        &mut self,
        options: ExplainOptions,
        statement: &Statement,
        parameters: &[ScalarValue],
        cancel: &CancellationToken,
    ) -> Result<StatementOutcome, SqlError> {
        let privileged_reads = self.privileged_reads.load(Ordering::Relaxed);
        let explained = match statement {
            Statement::Execute(execute) => {
                return Box::pin(self.execute_prepared(execute, Some(options), cancel)).await;
            }
            Statement::Query(query) => self.explain_query(options, query, parameters, cancel).await?,
            Statement::Rejected(error) => return Err(error.clone()),
            _ => {
                let syntax = statement.as_write().ok_or_else(not_explained)?;
                Box::pin(self.explain_write(options, syntax, parameters, cancel)).await?
            }
        };
        for plan in explained.part.plans() {
            if options.costs {
                // Only joins wait for statistics when they are planned.
                self.catalog_now(cancel).await?.statistics_collector.refresh(&tables_of(plan)).await;
            }
            if let Some(staged) = plan.downcast_ref::<StagedExec>() {
                staged.describe(self.gateway.tasks_for(StringLength::None)).await?;
            }
        }
        let hides_constants = options.analyze
            && explained.part.may_inline_rows()
            && (self.privileged_reads.load(Ordering::Relaxed) != privileged_reads
                || !self.may_read_tables(&explained.part));
        let document = self.document(options, explained, hides_constants);
        let lines = match options.format {
            ExplainFormat::Text => document.text(),
            ExplainFormat::Json => vec![document.json()],
            ExplainFormat::Yaml => vec![document.yaml()],
            ExplainFormat::Xml => vec![document.xml()],
        };
        text_result(vec![plan_column(options)], lines.into_iter().map(|line| vec![line]).collect(), RowCommand::Explain)
    }

    async fn explain_query(
        &mut self,
        options: ExplainOptions,
        query: &QueryStatement,
        parameters: &[ScalarValue],
        cancel: &CancellationToken,
    ) -> Result<ExplainedStatement, SqlError> {
        let started = Instant::now();
        let cache_report = Arc::new(CacheReport::default());
        self.observed_plans.is_explained = true;
        self.observed_plans.cache_report = Some(Arc::clone(&cache_report));
        let planned = self.plan_or_reuse(query, parameters, cancel).await;
        self.observed_plans.is_explained = false;
        self.observed_plans.cache_report = None;
        let PlannedQuery { mut plan, was_cached, locks_rows, .. } = planned?;
        if locks_rows {
            let statement = WriteStatement::of_query(&*query.tree()?);
            return Box::pin(self.explain_write(options, WriteSyntax::Other(&statement), parameters, cancel)).await;
        }

        cache_report.note_lookup(was_cached);
        let (planning, mut execution) = (started.elapsed(), None);
        if options.analyze {
            plan = measured(&plan)?;
            let mut rows = self.start_plan(Arc::clone(&plan), None, cancel).await?;
            while rows.try_next().await?.is_some() {}
            execution = Some(started.elapsed() - planning);
        }
        let part = ExplainedPart::Query(plan);
        Ok(ExplainedStatement { part, cache_report, planning: Some(planning), execution })
    }

    async fn explain_write(
        &mut self,
        options: ExplainOptions,
        syntax: WriteSyntax<'_>,
        parameters: &[ScalarValue],
        cancel: &CancellationToken,
    ) -> Result<ExplainedStatement, SqlError> {
        let started = Instant::now();
        let cache_report = Arc::new(CacheReport::default());
        self.observed_plans = ObservedPlans {
            plans: options.analyze.then(Vec::new),
            is_explained: true,
            cache_report: Some(Arc::clone(&cache_report)),
            ..ObservedPlans::default()
        };
        let result = match options.analyze {
            true => self.dml().run(syntax, parameters, cancel).await.map(drop),
            false => self.plan_without_running(syntax, parameters, cancel).await,
        };
        let ObservedPlans { first_started, operations, .. } = std::mem::take(&mut self.observed_plans);
        result?;
        let mut operations = operations.into_iter();
        let main = operations.next().ok_or_else(not_explained)?;
        let part = ExplainedPart::Steps(Box::new(main), operations.collect());
        let planning =
            if options.analyze { first_started.map(|first| first - started) } else { Some(started.elapsed()) };
        let execution = options.analyze.then(|| started.elapsed() - planning.unwrap_or_default());
        Ok(ExplainedStatement { part, cache_report, planning, execution })
    }

    async fn plan_without_running(
        &mut self,
        syntax: WriteSyntax<'_>,
        parameters: &[ScalarValue],
        cancel: &CancellationToken,
    ) -> Result<(), SqlError> {
        let mut catalog = self.catalog_now(cancel).await?;
        let bound = self.planning(&catalog).with_parameters(parameters).bind_write(syntax);
        let bound = self.dml().authorized(bound, &mut catalog)?;
        let cache = CachedWrite::new(self, syntax, &bound, &catalog);
        let mut context = WriteContext::new(&catalog, parameters, cancel);
        context.cache = Some(&cache);
        context.stored.is_explained = bound.has_steps();
        // The plan of a CTE that only reads is shown within those of its readers.
        let is_shown = |operation: &&BoundOperation| {
            std::ptr::eq(*operation, &bound.main) || !matches!(operation, BoundOperation::Query(_))
        };
        let shown: Vec<_> = bound.operations().filter(is_shown).collect();
        let origin = if bound.has_steps() { None } else { origin_of(syntax) };
        for operation in shown {
            let planned = self.plan_operation(operation, origin.as_ref(), &context).await?;
            self.observed_plans.operations.push(planned);
        }
        self.observed_plans.note_main();
        Ok(())
    }

    /// Notes the plan and the row count of an operation that has run under EXPLAIN ANALYZE.
    pub(crate) async fn note_operation(
        &mut self,
        operation: &BoundOperation,
        outcome: StatementOutcome,
        started: Instant,
    ) -> Result<StatementOutcome, SqlError> {
        let (count, outcome) = match outcome {
            StatementOutcome::Rows { columns, schema, rows, tag } => {
                let (rows, memory) = collect(rows, &schema, &self.gateway).await?;
                (
                    rows.num_rows() as u64,
                    StatementOutcome::Rows { columns, schema, rows: ready_within(rows, memory), tag },
                )
            }
            StatementOutcome::Done { ref tag } => (tag.row_count(), outcome),
            other => (0, other),
        };
        let first = self.observed_plans.plans.replace(Vec::new()).into_iter().flatten().next();
        let mut part = match (operation, self.observed_plans.change.take()) {
            (BoundOperation::Change(change), Some(mut plan)) => {
                plan.rows = first.unwrap_or(plan.rows);
                ExplainedPart::Write(ExplainedWrite::of_change(change, plan))
            }
            _ => ExplainedPart::of_operation(operation, first, self.observed_plans.write.take())?,
        };
        if let ExplainedPart::Write(write) = &mut part {
            let started = self.observed_plans.first_started.map_or(started, |first| first.max(started));
            write.actual = Some(OperatorActuals::within(count, started.elapsed()));
        }
        self.observed_plans.operations.push(part);
        Ok(outcome)
    }

    /// Plans an operation without running it.
    async fn plan_operation(
        &mut self,
        operation: &BoundOperation,
        origin: Option<&InsertOrigin>,
        context: &WriteContext<'_>,
    ) -> Result<ExplainedPart, SqlError> {
        let state = self.write_executor().expect_state(operation, context);
        let mut write = None;
        let rows = match operation {
            BoundOperation::Change(change) => {
                let plan = self.write_executor().explain_change(change, context, &state).await?;
                return Ok(ExplainedPart::Write(ExplainedWrite::of_change(change, plan)));
            }
            BoundOperation::Query(rows) => Some(rows),
            BoundOperation::Lock(lock) => {
                let plan = self.write_executor().explain_lock(lock, context).await?;
                return ExplainedPart::of_operation(operation, Some(plan), None);
            }
            BoundOperation::Insert(insert) => {
                if let Some(conflict) = &insert.conflict {
                    self.planning(context.catalog).arbiters(&insert.table, &conflict.key)?;
                }
                write = Some(self.write_executor().explain_insert(insert, origin, context, &state)?);
                insert.source.query()
            }
            BoundOperation::Merge(merge) => {
                write = Some(self.write_executor().plan_merge(merge, context.catalog, &state));
                Some(&merge.join)
            }
        };
        let mut plan = match rows {
            Some(rows) => Some(self.write_executor().explain_query(rows, context).await?),
            None => None,
        };
        if let (BoundOperation::Insert(insert), Some(write), Some(source)) = (operation, write, plan.clone()) {
            let fires_triggers = state.fires_triggers;
            let with_sink =
                self.write_executor().plan_with_sink(&source, insert, write, fires_triggers, context).await?;
            plan = with_sink.or(plan);
        }
        ExplainedPart::of_operation(operation, plan, write)
    }

    /// Whether the role may read all scanned tables. It may change a table without that.
    fn may_read_tables(&self, part: &ExplainedPart) -> bool {
        let catalog = self.current_catalog();
        let mut tables = part.plans().into_iter().flat_map(tables_of);
        tables.all(|table| catalog.check_table(&table, Privileges::SELECT).is_ok())
    }

    fn document(
        &self,
        options: ExplainOptions,
        explained: ExplainedStatement,
        hides_constants: bool,
    ) -> ExplainDocument {
        let ExplainedStatement { part, cache_report, planning, execution } = explained;
        // Counts and the keys of joins would tell about the rows that policies hide.
        let catalog = self.current_catalog();
        let hides_rows =
            options.analyze && part.plans().into_iter().flat_map(tables_of).any(|table| catalog.hides_rows(&table));
        let hides_constants = hides_constants || hides_rows && part.may_inline_rows();
        let options =
            ExplainOptions { analyze: options.analyze && !hides_rows, costs: options.costs && !hides_rows, ..options };
        let (view, format) = (self.gateway.cluster.catalog.current(), self.format());
        let text_of = |value: &ScalarValue, sql_type: &SqlType| text_of(value, sql_type, &format);
        let shown = ExplainSections {
            costs: options.costs,
            actuals: options.analyze,
            reads: options.buffers,
            outputs: options.verbose,
            hides_constants,
        };
        let mut drawing = ExplainBuilder::new(&view, shown, &text_of, &part.plans());
        let root = part.draw(&mut drawing);
        let listed = if options.settings { self.settings().listed() } else { Vec::new() };
        let changed =
            listed.into_iter().filter(|setting| setting.value != setting.default && shapes_plans(setting.name));
        ExplainDocument {
            root,
            has_outputs: options.verbose,
            has_times: options.timing,
            settings: changed.map(|setting| (setting.name.to_owned(), setting.value)).collect(),
            cache_use: cache_report.sum_up(),
            cache_refusal: cache_report.refusal.get().cloned(),
            bytes_received: (options.analyze && options.summary).then(|| drawing.bytes_received()),
            planning: planning.filter(|_| options.summary),
            execution: execution.filter(|_| options.summary),
        }
    }
}

impl ExplainedPart {
    /// `plan` is that of the operation's first query.
    fn of_operation(
        operation: &BoundOperation,
        plan: Option<SharedPlan>,
        write: Option<WritePlan>,
    ) -> Result<Self, SqlError> {
        let with_plan = |mut explained: ExplainedWrite| {
            explained.details.extend(write.iter().flat_map(WritePlan::describe));
            Ok(Self::Write(explained))
        };
        match (operation, plan) {
            (BoundOperation::Query(_), Some(plan)) => Ok(Self::Query(plan)),
            (BoundOperation::Lock(_), Some(plan)) => Ok(Self::Locked(plan)),
            (BoundOperation::Insert(insert), plan) => with_plan(ExplainedWrite::of_insert(insert, plan)),
            (BoundOperation::Merge(merge), Some(join)) => with_plan(ExplainedWrite::of_merge(merge, join)),
            _ => Err(not_explained()),
        }
    }

    /// Whether a run may turn rows into constants of the plan, as the stages of joins and subqueries do.
    fn may_inline_rows(&self) -> bool {
        !matches!(self, Self::Query(plan) if !plan.is::<StagedExec>())
    }

    fn plans(&self) -> Vec<&SharedPlan> {
        match self {
            Self::Query(plan) | Self::Broadcast(plan) | Self::Locked(plan) => vec![plan],
            Self::Values(_) => Vec::new(),
            Self::Steps(main, others) => main.plans().into_iter().chain(others.iter().flat_map(Self::plans)).collect(),
            Self::Write(write) => write.sources.iter().flat_map(Self::plans).collect(),
        }
    }

    fn draw(&self, drawing: &mut ExplainBuilder<'_>) -> ExplainNode {
        match self {
            Self::Query(plan) => drawing.query(plan),
            Self::Broadcast(plan) => drawing.query(plan).below("Broadcast"),
            Self::Locked(plan) => drawing.query(plan).below("LockRows"),
            Self::Values(rows) => drawing.values(*rows),
            Self::Steps(main, others) => {
                main.draw(drawing).with_children(others.iter().map(|other| other.draw(drawing).below("CTE")).collect())
            }
            Self::Write(write) => {
                let sources = write.sources.iter().map(|source| source.draw(drawing)).collect();
                let mut node = drawing.write(write.operation, &write.table, sources, write.actual);
                write.details.iter().for_each(|(name, value)| node.add(name, value.as_str()));
                node
            }
        }
    }
}

impl ExplainedWrite {
    fn new(operation: &'static str, table: &str, sources: Vec<ExplainedPart>) -> Self {
        Self { operation, table: table.to_owned(), details: Vec::new(), sources, actual: None }
    }

    fn of_rows(change: &BoundChange, sources: Vec<ExplainedPart>) -> Self {
        Self::new(if change.assigned.is_some() { "Update" } else { "Delete" }, &change.table.name, sources)
    }

    fn of_change(change: &BoundChange, plan: ChangePlan) -> Self {
        let sources =
            plan.sides.into_iter().map(ExplainedPart::Broadcast).chain([ExplainedPart::Query(plan.rows)]).collect();
        Self { details: plan.write.describe(), ..Self::of_rows(change, sources) }
    }

    fn of_insert(insert: &BoundInsert, query: Option<SharedPlan>) -> Self {
        let source = match &insert.source {
            BoundSource::Values(values, _) => Some(ExplainedPart::Values(values.rows)),
            BoundSource::Query(_) => query.map(ExplainedPart::Query),
        };
        let mut write = Self::new("Insert", &insert.table.name, source.into_iter().collect());
        if let Some(conflict) = &insert.conflict {
            let resolution = if conflict.update.is_some() { "UPDATE" } else { "NOTHING" };
            let key = match &conflict.key {
                ConflictKey::Any => String::new(),
                ConflictKey::Inferred(key) => key.names.join(", "),
                ConflictKey::Constraint(name) => name.clone(),
            };
            write.details = vec![("Conflict Resolution", resolution.to_owned()), ("Conflict Key", key)];
        }
        write
    }

    fn of_merge(merge: &BoundMerge, join: SharedPlan) -> Self {
        let changes = merge.matched.iter().map(|change| Self::of_rows(change, Vec::new()));
        let actions = changes.chain(merge.unmatched.iter().map(|insert| Self::of_insert(insert, None)));
        Self::new(
            "Merge",
            &merge.table.name,
            std::iter::once(ExplainedPart::Query(join)).chain(actions.map(ExplainedPart::Write)).collect(),
        )
    }
}

/// The only column of an EXPLAIN's result.
pub(crate) fn plan_column(options: ExplainOptions) -> OutputColumn {
    column("QUERY PLAN", if options.format == ExplainFormat::Json { SqlType::Json } else { SqlType::Text })
}

pub(crate) fn text_of(value: &ScalarValue, sql_type: &SqlType, format: &FormatSettings) -> Option<String> {
    meridian_pgtypes::to_text(sql_type, &value.cast_to(&sql_type.arrow()).ok()?.to_array().ok()?, 0, format)
}

fn shapes_plans(parameter: &str) -> bool {
    parameter.starts_with("meridian.enable_") || matches!(parameter, "search_path" | "TimeZone")
}

fn not_explained() -> SqlError {
    SqlError::unsupported("EXPLAIN of this statement is not supported")
}
