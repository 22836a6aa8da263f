//! The fast path for joins and subqueries in which each table is read by a unique key. One row is read after the other,
//! and gives the keys for the next. The stages of a join, and their threads, would take longer than these reads.
//!
//! A snapshot from before a key was created may have several rows for it, so every step takes any number of rows.

use std::fmt;
use std::sync::Arc;

use arrow::array::{ArrayRef, AsArray, BooleanArray, RecordBatch, RecordBatchOptions, new_null_array};
use arrow::compute::filter_record_batch;
use arrow::datatypes::SchemaRef;
use datafusion::common::{DataFusionError, Result, ScalarValue};
use datafusion::execution::{SendableRecordBatchStream, TaskContext};
use datafusion::logical_expr::Operator;
use datafusion::physical_expr::PhysicalExpr;
use datafusion::physical_expr::aggregate::AggregateFunctionExpr;
use datafusion::physical_expr::expressions::{BinaryExpr, Literal};
use datafusion::physical_plan::stream::RecordBatchStreamAdapter;
use datafusion::physical_plan::{DisplayAs, DisplayFormatType, ExecutionPlan, PlanProperties};
use futures::future::BoxFuture;
use futures::{StreamExt, TryStreamExt, stream};
use meridian_fragment::join::column;
use meridian_fragment::{ChunkScanExec, operator_methods};
use meridian_proto::catalog::Table;

use crate::keyed::KeyedExec;
use crate::source::PlannedFragment;
use crate::table::TableReader;

type Expression = Arc<dyn PhysicalExpr>;

#[derive(Debug)]
pub struct KeyedJoinExec {
    root: Arc<RowPlan<KeyedRead>>,
    /// Number of the registers in which joins pass their keys on.
    register_count: usize,
    properties: Arc<PlanProperties>,
}

/// An operator over single rows. `R` describes a read, in a cached plan or for one statement.
#[derive(Debug)]
pub struct RowPlan<R> {
    pub schema: SchemaRef,
    pub step: RowStep<R>,
}

#[derive(Debug)]
pub enum RowStep<R> {
    /// One row without columns.
    OneRow,
    Read(R),
    Filter(Box<RowPlan<R>>, Expression),
    Project(Box<RowPlan<R>>, Vec<Expression>),
    Limit(Box<RowPlan<R>>, usize),
    Aggregate(Box<RowPlan<R>>, Arc<SingleGroup>),
    Join {
        outer: Box<RowPlan<R>>,
        /// Runs once for each outer row.
        inner: Box<RowPlan<R>>,
        /// The conditions beside the keys, over [`RowJoin::pair_schema`].
        condition: Option<Expression>,
        join: Arc<RowJoin>,
    },
}

/// An aggregate whose input rows all have the same group keys.
#[derive(Debug)]
pub struct SingleGroup {
    /// Positions of the group keys in the input.
    pub keys: Vec<usize>,
    pub functions: Vec<Arc<AggregateFunctionExpr>>,
}

#[derive(Debug)]
pub struct RowJoin {
    pub kind: RowJoinKind,
    /// Values of the outer row, each with the register from which the inner reads take it.
    pub keys: Vec<(Expression, usize)>,
    /// The outer columns, then the inner ones.
    pub pair_schema: SchemaRef,
    /// Position of each result column in a pair; `None` for the mark.
    pub columns: Vec<Option<usize>>,
}

/// The kinds of joins, with the outer side on the left.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RowJoinKind {
    Inner,
    Left,
    Semi,
    Anti,
    Mark,
}

#[derive(Debug)]
pub enum KeyedRead {
    Row(Box<RowRead>),
    /// The first row of a series.
    Series(Box<KeyedExec>),
}

/// A read by a unique key. It may return rows that fail its predicates, but none that differs from its given columns.
#[derive(Debug)]
pub struct RowRead {
    pub reader: TableReader,
    pub table: Arc<Table>,
    /// The leaf without bounds.
    pub leaf: Arc<ChunkScanExec>,
    /// Filters over all columns of the table.
    pub predicates: Vec<Expression>,
    pub given: Vec<GivenColumn>,
}

/// An output column that must equal a key of an outer row.
#[derive(Clone, Copy, Debug)]
pub struct GivenColumn {
    pub position: usize,
    pub register: usize,
}

/// The state of one execution.
struct RowRun {
    registers: Vec<ScalarValue>,
    context: Arc<TaskContext>,
}

impl KeyedJoinExec {
    #[must_use]
    pub fn new(root: RowPlan<KeyedRead>, register_count: usize, properties: Arc<PlanProperties>) -> Self {
        Self { root: Arc::new(root), register_count, properties }
    }
}

impl RowRun {
    /// The rows of a plan, each as a batch of its own.
    fn run<'a>(&'a mut self, plan: &'a RowPlan<KeyedRead>) -> BoxFuture<'a, Result<Vec<RecordBatch>>> {
        Box::pin(async move {
            let schema = &plan.schema;
            match &plan.step {
                RowStep::OneRow => Ok(vec![make_row(schema, Vec::new())?]),
                RowStep::Read(KeyedRead::Row(read)) => self.read_row(read).await,
                RowStep::Read(KeyedRead::Series(read)) => {
                    let batches: Vec<_> = read.execute(0, Arc::clone(&self.context))?.try_collect().await?;
                    Ok(batches.into_iter().flat_map(split_rows).collect())
                }
                RowStep::Filter(input, predicate) => filter_rows(self.run(input).await?, predicate),
                RowStep::Project(input, values) => {
                    let rows = self.run(input).await?;
                    rows.iter().map(|row| make_row(schema, evaluate_all(values, row)?)).collect()
                }
                RowStep::Limit(input, rows_max) => Ok(self.run(input).await?.into_iter().take(*rows_max).collect()),
                RowStep::Aggregate(input, group) => group.aggregate(&self.run(input).await?, schema),
                RowStep::Join { outer, inner, condition, join } => {
                    let mut joined = Vec::new();
                    for row in self.run(outer).await? {
                        let mut pairs = self.find_pairs(&row, inner, join).await?;
                        if let Some(condition) = condition {
                            pairs = filter_rows(pairs, condition)?;
                        }
                        joined.extend(join.make_results(&row, &pairs, schema)?);
                    }
                    Ok(joined)
                }
            }
        })
    }

    /// An outer row beside each inner row that has its keys.
    async fn find_pairs(
        &mut self,
        outer: &RecordBatch,
        inner: &RowPlan<KeyedRead>,
        join: &RowJoin,
    ) -> Result<Vec<RecordBatch>> {
        for (key, register) in &join.keys {
            let value = ScalarValue::try_from_array(&key.evaluate(outer)?.into_array(1)?, 0)?;
            if value.is_null() {
                return Ok(Vec::new());
            }
            self.registers[*register] = value;
        }

        let partners = self.run(inner).await?;
        partners.iter().map(|row| make_row(&join.pair_schema, [outer.columns(), row.columns()].concat())).collect()
    }

    async fn read_row(&self, read: &RowRead) -> Result<Vec<RecordBatch>> {
        let schema = read.leaf.schema();
        let mut predicates = read.predicates.clone();
        let mut equalities = Vec::with_capacity(read.given.len());
        for given in &read.given {
            let value: Expression = Arc::new(Literal::new(self.registers[given.register].clone()));
            let stored = column(read.leaf.table_schema(), read.leaf.projection()[given.position]);
            predicates.push(equate(stored, Arc::clone(&value)));
            equalities.push(equate(column(&schema, given.position), value));
        }

        let (leaf, targets) = read.reader.targets(&read.table, &read.leaf, &predicates)?;
        let fragment = Arc::new(PlannedFragment::new(Arc::new(leaf)));
        let mut rows = Vec::new();
        for target in targets.targets {
            let context = Arc::clone(&self.context);
            let mut batches =
                read.reader.source.open(target, Arc::clone(&fragment), Arc::clone(&schema), Arc::default(), context);
            while let Some(mut batch) = batches.try_next().await? {
                for equality in &equalities {
                    batch = filter_batch(batch, equality)?;
                }
                rows.extend(split_rows(batch));
            }
        }
        Ok(rows)
    }
}

impl SingleGroup {
    fn aggregate(&self, rows: &[RecordBatch], schema: &SchemaRef) -> Result<Vec<RecordBatch>> {
        let mut columns: Vec<ArrayRef> = match rows.first() {
            Some(first) => self.keys.iter().map(|position| Arc::clone(first.column(*position))).collect(),
            None if self.keys.is_empty() => Vec::new(),
            None => return Ok(Vec::new()),
        };

        for function in &self.functions {
            let arguments = function.expressions();
            let mut accumulator = function.create_accumulator()?;
            for row in rows {
                accumulator.update_batch(&evaluate_all(&arguments, row)?)?;
            }
            columns.push(accumulator.evaluate()?.to_array()?);
        }
        Ok(vec![make_row(schema, columns)?])
    }
}

impl RowJoin {
    /// The result rows of an outer row with these matching pairs.
    fn make_results(&self, outer: &RecordBatch, pairs: &[RecordBatch], schema: &SchemaRef) -> Result<Vec<RecordBatch>> {
        let has_partner = !pairs.is_empty();
        let sources: &[RecordBatch] = match (self.kind, has_partner) {
            (RowJoinKind::Inner | RowJoinKind::Left, true) => pairs,
            (RowJoinKind::Inner | RowJoinKind::Semi, false) | (RowJoinKind::Anti, true) => &[],
            (RowJoinKind::Left | RowJoinKind::Anti, false) | (RowJoinKind::Semi, true) | (RowJoinKind::Mark, _) => {
                std::slice::from_ref(outer)
            }
        };

        let value_of = |source: &RecordBatch, position: Option<usize>| -> ArrayRef {
            match position {
                Some(position) if position < source.num_columns() => Arc::clone(source.column(position)),
                Some(position) => new_null_array(self.pair_schema.field(position).data_type(), 1),
                None => Arc::new(BooleanArray::from(vec![has_partner])),
            }
        };
        let result_of = |source: &RecordBatch| {
            make_row(schema, self.columns.iter().map(|position| value_of(source, *position)).collect())
        };
        sources.iter().map(result_of).collect()
    }
}

fn equate(left: Expression, right: Expression) -> Expression {
    Arc::new(BinaryExpr::new(left, Operator::Eq, right))
}

fn make_row(schema: &SchemaRef, columns: Vec<ArrayRef>) -> Result<RecordBatch> {
    let options = RecordBatchOptions::new().with_row_count(Some(1));
    Ok(RecordBatch::try_new_with_options(Arc::clone(schema), columns, &options)?)
}

fn split_rows(batch: RecordBatch) -> Vec<RecordBatch> {
    if batch.num_rows() == 1 { vec![batch] } else { (0..batch.num_rows()).map(|row| batch.slice(row, 1)).collect() }
}

fn evaluate_all(values: &[Expression], row: &RecordBatch) -> Result<Vec<ArrayRef>> {
    values.iter().map(|value| value.evaluate(row)?.into_array(1)).collect()
}

fn filter_rows(rows: Vec<RecordBatch>, predicate: &Expression) -> Result<Vec<RecordBatch>> {
    let mut kept = Vec::with_capacity(rows.len());
    for row in rows {
        if predicate.evaluate(&row)?.into_array(1)?.as_boolean().true_count() == 1 {
            kept.push(row);
        }
    }
    Ok(kept)
}

fn filter_batch(batch: RecordBatch, predicate: &Expression) -> Result<RecordBatch> {
    let passes = predicate.evaluate(&batch)?.into_array(batch.num_rows())?;
    let passes = passes.as_boolean();
    if passes.true_count() == batch.num_rows() { Ok(batch) } else { Ok(filter_record_batch(&batch, passes)?) }
}

impl DisplayAs for KeyedJoinExec {
    fn fmt_as(&self, _format: DisplayFormatType, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

impl ExecutionPlan for KeyedJoinExec {
    operator_methods!(leaf);

    fn name(&self) -> &'static str {
        "KeyedJoin"
    }

    fn properties(&self) -> &Arc<PlanProperties> {
        &self.properties
    }

    fn execute(&self, _partition: usize, context: Arc<TaskContext>) -> Result<SendableRecordBatchStream> {
        let root = Arc::clone(&self.root);
        let mut run = RowRun { registers: vec![ScalarValue::Null; self.register_count], context };
        let rows = stream::once(async move { run.run(&root).await });
        let rows = rows.map_ok(|rows| stream::iter(rows).map(Ok::<_, DataFusionError>)).try_flatten();
        Ok(Box::pin(RecordBatchStreamAdapter::new(self.schema(), rows)))
    }
}
