//! EXPLAIN of queries and of statements that write. With ANALYZE the statement runs, and its rows are written, as in
//! PostgreSQL.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use datafusion::physical_plan::ExecutionPlan;
use datafusion::scalar::ScalarValue;
use futures::TryStreamExt;
use meridian_pgtypes::Format;
use meridian_planner_base::error::SqlError;
use meridian_planner_base::outcome::{Outcome, OutputColumn};
use meridian_planner_physical::explain::{Actual, Document, Drawing, Node, Shown, tables_of};
use meridian_planner_physical::joins::{StagedExec, measured};
use meridian_planner_physical::operators::Texts;
use meridian_planner_syntax::statement::{ConflictTarget, Insert, InsertSource, Query, Statement};
use meridian_planner_syntax::statements::explain::{ExplainFormat, ExplainOptions};
use meridian_planner_syntax::statements::locking::LockingQuery;
use meridian_planner_syntax::statements::merge::Merge;
use meridian_planner_syntax::statements::update_delete::Change;
use meridian_proto::SqlType;
use meridian_proto::role::Privileges;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::PlannedQuery;
use super::columns::column;
use crate::session::Session;
use crate::settings::texts;

type Plan = Arc<dyn ExecutionPlan>;

/// The plans of a statement, and what was measured if it has run.
struct Explained {
    part: Part,
    /// Whether the plan came from the plan cache.
    was_kept: bool,
    /// `None` for VALUES that were inserted, which have no plan.
    planning: Option<Duration>,
    execution: Option<Duration>,
}

/// A statement, or one of its parts.
enum Part {
    Query(Plan),
    /// A query whose rows are sent to all shards.
    Broadcast(Plan),
    /// A query with FOR UPDATE or FOR SHARE.
    Locked(Plan),
    /// The number of rows of VALUES.
    Values(usize),
    Write(Write),
}

struct Write {
    operation: &'static str,
    table: String,
    details: Vec<(&'static str, String)>,
    sources: Vec<Part>,
    actual: Option<Actual>,
}

/// The plan of an UPDATE or DELETE.
pub(crate) struct ChangePlan {
    /// The query for the rows to change.
    pub rows: Plan,
    /// The queries whose rows are broadcast.
    pub sides: Vec<Plan>,
    /// Why the rows pass through the gateway; `None` if they stay on their data nodes.
    pub detour: Option<&'static str>,
    /// Whether the plan came from the plan cache.
    pub was_kept: bool,
}

/// The queries that a statement under EXPLAIN ANALYZE has started, in their order.
#[derive(Default)]
pub(crate) struct Watched {
    /// `None` for any other statement.
    plans: Option<Vec<Plan>>,
    first_started: Option<Instant>,
    /// Whether the statement is under EXPLAIN, with or without ANALYZE.
    pub is_explained: bool,
}

impl Watched {
    /// The plan to run in place of this one.
    pub(crate) fn note(&mut self, plan: Plan) -> Result<Plan, SqlError> {
        let Some(plans) = &mut self.plans else { return Ok(plan) };
        self.first_started.get_or_insert_with(Instant::now);
        let plan = measured(&plan)?;
        plans.push(Arc::clone(&plan));
        Ok(plan)
    }
}

impl Session {
    pub(crate) async fn explain(
        &mut self,
        options: ExplainOptions,
        statement: &Statement,
        parameters: &[ScalarValue],
        cancel: &CancellationToken,
    ) -> Result<Outcome, SqlError> {
        let privileged_reads = self.privileged_reads.load(Ordering::Relaxed);
        let explained = match statement {
            Statement::Execute { name, arguments } => {
                let prepared = self.find_prepared(name)?;
                let parameters = self.evaluate_arguments(name, arguments, &prepared.parameters)?;
                // The prepared statement decides how the EXPLAIN is run and repeated.
                let explain = Statement::Explain { options, statement: Box::new(prepared.statement.clone()) };
                return Box::pin(self.run_statement(&explain, &parameters, cancel)).await;
            }
            Statement::Steps(steps) if steps.steps.is_empty() => {
                return match options.analyze {
                    true => Box::pin(self.run_steps(steps, Some(options), parameters, cancel)).await,
                    false => Box::pin(self.explain(options, &steps.last.statement, parameters, cancel)).await,
                };
            }
            Statement::Query(query) => self.explain_query(options, query, parameters, cancel).await?,
            Statement::LockingQuery(query) => {
                Box::pin(self.explain_locking(options, query, parameters, cancel)).await?
            }
            _ => {
                self.watched =
                    Watched { plans: options.analyze.then(Vec::new), first_started: None, is_explained: true };
                let explained = Box::pin(self.explain_write(options, statement, parameters, cancel)).await;
                self.watched = Watched::default();
                explained?
            }
        };
        for plan in explained.part.plans() {
            if options.costs {
                // Only joins need statistics to be planned.
                self.catalog_now(cancel).await?.surveyor.refresh(&tables_of(plan)).await;
            }
            if let Some(staged) = plan.downcast_ref::<StagedExec>() {
                staged.describe(self.gateway.tasks_for(Texts::None)).await?;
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
        texts(vec![plan_column(options)], lines.into_iter().map(|line| vec![line]).collect(), "EXPLAIN")
    }

    async fn explain_query(
        &mut self,
        options: ExplainOptions,
        query: &Query,
        parameters: &[ScalarValue],
        cancel: &CancellationToken,
    ) -> Result<Explained, SqlError> {
        let started = Instant::now();
        self.watched.is_explained = true;
        let planned = self.plan_or_fill(query, parameters, cancel).await;
        self.watched.is_explained = false;
        let PlannedQuery { mut plan, was_kept, .. } = planned?;
        let (planning, mut execution) = (started.elapsed(), None);
        if options.analyze {
            plan = measured(&plan)?;
            let mut rows = self.start_plan(Arc::clone(&plan), None, cancel).await?;
            while rows.try_next().await?.is_some() {}
            execution = Some(started.elapsed() - planning);
        }
        Ok(Explained { part: Part::Query(plan), was_kept, planning: Some(planning), execution })
    }

    async fn explain_locking(
        &mut self,
        options: ExplainOptions,
        query: &LockingQuery,
        parameters: &[ScalarValue],
        cancel: &CancellationToken,
    ) -> Result<Explained, SqlError> {
        let (started, catalog) = (Instant::now(), self.catalog_now(cancel).await?);
        let mut plan = self.plan_by(&catalog, self.environment(), &query.shown, parameters, cancel).await?.plan;
        let (planning, mut execution) = (started.elapsed(), None);
        if options.analyze {
            self.watched = Watched { plans: Some(Vec::new()), first_started: None, is_explained: true };
            let locked = self.select_locked(query, parameters, cancel).await;
            plan = self.watched_plans().pop().unwrap_or(plan);
            count_of(locked?).await?;
            execution = Some(started.elapsed() - planning);
        }
        Ok(Explained { part: Part::Locked(plan), was_kept: false, planning: Some(planning), execution })
    }

    async fn explain_write(
        &mut self,
        options: ExplainOptions,
        statement: &Statement,
        parameters: &[ScalarValue],
        cancel: &CancellationToken,
    ) -> Result<Explained, SqlError> {
        let started = Instant::now();
        let mut was_kept = false;
        let (write, ran) = match statement {
            Statement::Change(change) if options.analyze => {
                let mut ran = self.run_change(change, parameters, cancel).await?;
                ran.plan.rows = self.watched_plans().pop().unwrap_or(ran.plan.rows);
                was_kept = ran.plan.was_kept;
                (Write::of_change(change, ran.plan), Some((ran.row_count, Some(ran.planning))))
            }
            Statement::Change(change) => {
                let plan = self.plan_of_change(change, parameters, cancel).await?;
                was_kept = plan.was_kept;
                (Write::of_change(change, plan), None)
            }
            Statement::Insert(insert) if options.analyze => {
                let rows = count_of(self.insert(insert, parameters, cancel).await?).await?;
                (
                    Write::of_insert(insert, self.watched_plans().pop()),
                    Some((rows, self.watched.first_started.map(|first| first - started))),
                )
            }
            Statement::Insert(insert) => {
                let catalog = self.catalog_now(cancel).await?;
                (Write::of_insert(insert, self.plan_of_insert(&catalog, insert, &[], parameters, cancel).await?), None)
            }
            Statement::Merge(merge) if options.analyze => {
                let rows = count_of(self.merge(merge, parameters, cancel).await?).await?;
                (
                    Write::of_merge(merge, self.watched_plans()),
                    Some((rows, self.watched.first_started.map(|first| first - started))),
                )
            }
            Statement::Merge(merge) => {
                (Write::of_merge(merge, self.plans_of_merge(merge, parameters, cancel).await?), None)
            }
            Statement::Refused(error) => return Err(error.clone()),
            _ => return Err(SqlError::unsupported("EXPLAIN of this statement is not supported")),
        };
        let whole = started.elapsed();
        let planning = ran.map_or(Some(whole), |(_, planning)| planning);
        let execution = whole - planning.unwrap_or_default();
        let part = Part::Write(Write { actual: ran.map(|(rows, _)| Actual::within(rows, execution)), ..write });
        Ok(Explained { part, was_kept, planning, execution: options.analyze.then_some(execution) })
    }

    fn watched_plans(&mut self) -> Vec<Plan> {
        self.watched.plans.take().unwrap_or_default()
    }

    /// The query of each action, in the order in which a MERGE runs them.
    async fn plans_of_merge(
        &mut self,
        merge: &Merge,
        parameters: &[ScalarValue],
        cancel: &CancellationToken,
    ) -> Result<Vec<Plan>, SqlError> {
        let (catalog, mut plans) = (self.catalog_now(cancel).await?, Vec::new());
        catalog.target(&merge.table)?;
        for change in &merge.matched {
            plans.push(self.plan_of_search(change, &catalog, parameters, cancel).await?);
        }
        for (insert, defaults) in &merge.unmatched {
            plans.extend(self.plan_of_insert(&catalog, insert, defaults, parameters, cancel).await?);
        }
        Ok(plans)
    }

    /// Whether the role may read all scanned tables. It may change a table without that.
    fn may_read_tables(&self, part: &Part) -> bool {
        let catalog = self.current_catalog();
        let mut tables = part.plans().into_iter().flat_map(tables_of);
        tables.all(|table| catalog.check_table(&table, Privileges::SELECT).is_ok())
    }

    fn document(&self, options: ExplainOptions, explained: Explained, hides_constants: bool) -> Document {
        let Explained { part, was_kept, planning, execution } = explained;
        let (view, format) = (self.gateway.cluster.catalog.current(), self.format());
        let text_of = |value: &ScalarValue, of: &SqlType| text_of(value, of, &format);
        let shown = Shown {
            costs: options.costs,
            actuals: options.analyze,
            reads: options.buffers,
            outputs: options.verbose,
            hides_constants,
        };
        let mut drawing = Drawing::new(&view, shown, &text_of, &part.plans());
        let root = part.draw(&mut drawing);
        let listed = if options.settings { self.settings().listed() } else { Vec::new() };
        let changed = listed.into_iter().filter(|of| of.value != of.default && shapes_plans(of.name));
        Document {
            root,
            has_outputs: options.verbose,
            has_times: options.timing,
            settings: changed.map(|of| (of.name.to_owned(), of.value)).collect(),
            was_kept,
            bytes_received: (options.analyze && options.summary).then(|| drawing.bytes_received()),
            planning: planning.filter(|_| options.summary),
            execution: execution.filter(|_| options.summary),
        }
    }
}

impl Part {
    /// Whether a run may turn rows into constants of the plan, as the stages of joins and subqueries do.
    fn may_inline_rows(&self) -> bool {
        !matches!(self, Self::Query(plan) if !plan.is::<StagedExec>())
    }

    fn plans(&self) -> Vec<&Plan> {
        match self {
            Self::Query(plan) | Self::Broadcast(plan) | Self::Locked(plan) => vec![plan],
            Self::Values(_) => Vec::new(),
            Self::Write(write) => write.sources.iter().flat_map(Self::plans).collect(),
        }
    }

    fn draw(&self, drawing: &mut Drawing<'_>) -> Node {
        match self {
            Self::Query(plan) => drawing.query(plan),
            Self::Broadcast(plan) => drawing.query(plan).below("Broadcast"),
            Self::Locked(plan) => drawing.query(plan).below("LockRows"),
            Self::Values(rows) => drawing.values(*rows),
            Self::Write(write) => {
                let sources = write.sources.iter().map(|source| source.draw(drawing)).collect();
                let mut node = drawing.write(write.operation, &write.table, sources, write.actual);
                write.details.iter().for_each(|(name, value)| node.add(name, value.as_str()));
                node
            }
        }
    }
}

impl Write {
    fn new(operation: &'static str, table: &str, sources: Vec<Part>) -> Self {
        Self { operation, table: table.to_owned(), details: Vec::new(), sources, actual: None }
    }

    fn of_rows(change: &Change, sources: Vec<Part>) -> Self {
        Self::new(if change.values.is_some() { "Update" } else { "Delete" }, &change.target.name.name, sources)
    }

    fn of_change(change: &Change, plan: ChangePlan) -> Self {
        let sources = plan.sides.into_iter().map(Part::Broadcast).chain([Part::Query(plan.rows)]).collect();
        let place = if plan.detour.is_some() { "access node" } else { "data nodes" };
        let details = vec![("Changed On", place.to_owned()), ("Reason", plan.detour.unwrap_or_default().to_owned())];
        Self { details, ..Self::of_rows(change, sources) }
    }

    fn of_insert(insert: &Insert, query: Option<Plan>) -> Self {
        let source = match &insert.source {
            InsertSource::Values(values) => Some(Part::Values(values.rows)),
            InsertSource::Query(_) => query.map(Part::Query),
        };
        let mut write = Self::new("Insert", &insert.table.name, source.into_iter().collect());
        if let Some(conflict) = &insert.conflict {
            let resolution = if conflict.update.is_some() { "UPDATE" } else { "NOTHING" };
            let key = match &conflict.target {
                ConflictTarget::Any => String::new(),
                ConflictTarget::Parts(parts, _) => parts.join(", "),
                ConflictTarget::Constraint(name) => name.clone(),
            };
            write.details = vec![("Conflict Resolution", resolution.to_owned()), ("Conflict Key", key)];
        }
        write
    }

    fn of_merge(merge: &Merge, plans: Vec<Plan>) -> Self {
        let (mut plans, mut actions) = (plans.into_iter(), Vec::new());
        for change in &merge.matched {
            actions.push(Part::Write(Self::of_rows(change, plans.next().map(Part::Query).into_iter().collect())));
        }
        for (insert, _) in &merge.unmatched {
            actions.push(Part::Write(Self::of_insert(insert, plans.next())));
        }
        Self::new("Merge", &merge.table.name, actions)
    }
}

/// The only column of an EXPLAIN's result.
pub(crate) fn plan_column(options: ExplainOptions) -> OutputColumn {
    column("QUERY PLAN", if options.format == ExplainFormat::Json { SqlType::Json } else { SqlType::Text })
}

pub(crate) fn text_of(value: &ScalarValue, sql_type: &SqlType, format: &Format) -> Option<String> {
    meridian_pgtypes::to_text(sql_type, &value.cast_to(&sql_type.arrow()).ok()?.to_array().ok()?, 0, format)
}

fn shapes_plans(parameter: &str) -> bool {
    parameter.starts_with("meridian.enable_") || matches!(parameter, "search_path" | "TimeZone")
}

/// The number of rows that a statement has written.
async fn count_of(outcome: Outcome) -> Result<u64, SqlError> {
    match outcome {
        Outcome::Rows { rows, .. } => rows.try_fold(0, async |count, batch| Ok(count + batch.num_rows() as u64)).await,
        Outcome::Done { tag } => Ok(tag.rsplit(' ').next().and_then(|count| count.parse().ok()).unwrap_or(0)),
        _ => Ok(0),
    }
}
