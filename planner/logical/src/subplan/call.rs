//! A subquery as a function of its outer columns. One plan answers all distinct arguments of a batch, by the usual
//! joins. A volatile subquery gets a plan for each row, with constants in place of the outer columns.

use std::collections::HashMap;
use std::fmt;
use std::hash::{Hash, Hasher};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use arrow::array::{Array, ArrayRef, AsArray, RecordBatch, UInt64Array, new_empty_array, new_null_array};
use arrow::compute::{cast, concat, take, take_arrays};
use arrow::datatypes::{DataType, UInt64Type};
use arrow::row::{RowConverter, SortField};
use datafusion::common::tree_node::{Transformed, TransformedResult};
use datafusion::common::{Column, Result, ScalarValue};
use datafusion::datasource::provider_as_source;
use datafusion::logical_expr::expr_rewriter::NamePreserver;
use datafusion::logical_expr::{
    ColumnarValue, Expr, LogicalPlan, LogicalPlanBuilder, Projection, ScalarFunctionArgs, ScalarUDFImpl, Signature,
    Volatility, lit,
};
use futures::TryStreamExt;
use meridian_fragment::{PlanWalk, TreeWalk, is_data_exception};
use meridian_planner_base::error::SqlError;
use meridian_planner_base::errors::external;

use super::SubplanContext;
use crate::spool::in_memory;

/// Most bytes of the results that one call site caches for later batches.
const CACHED_BYTES_MAX: usize = 1 << 20;
/// Most distinct arguments of a batch that pass through the cache. It would not hold the results of more.
const CACHED_ROWS_MAX: usize = 8192;
/// Parts into which the arguments of a failed join are split. Few parts find one failing row in the fewest runs.
const SPLIT_PARTS: usize = 4;
/// The same once a join has failed although none of its rows does. Most may then need a plan of their own.
const FINE_SPLIT_PARTS: usize = 24;

type Arguments = Vec<ScalarValue>;

/// The first argument is a constant, since a call needs at least one.
pub(crate) struct SubplanCall {
    name: String,
    /// A subquery expression over `inputs`.
    body: Expr,
    inputs: Vec<Column>,
    result_type: DataType,
    options: SubplanCallOptions,
    signature: Signature,
    context: SubplanContext,
    cache: Mutex<ResultCache>,
    /// Whether a join has failed for arguments of which none fails alone.
    has_spurious_errors: AtomicBool,
}

#[derive(Clone, Copy)]
pub(crate) struct SubplanCallOptions {
    pub is_volatile: bool,
    /// Whether only the plan for a single row may raise a data exception.
    pub is_lazy: bool,
    /// Whether the call may run during planning.
    pub is_foldable: bool,
}

/// Holds errors too. Each level of nested calls would otherwise repeat the failed attempts of all levels below it.
#[derive(Default)]
struct ResultCache {
    results: HashMap<Arguments, Result<ScalarValue, SqlError>>,
    bytes: usize,
}

struct DistinctRows {
    /// Position of the first occurrence of each distinct row.
    firsts: UInt64Array,
    /// Index in `firsts` for each row.
    numbers: UInt64Array,
}

impl SubplanCall {
    pub(crate) fn new(
        name: String,
        body: Expr,
        inputs: Vec<Column>,
        result_type: DataType,
        options: SubplanCallOptions,
        context: SubplanContext,
    ) -> Self {
        let volatility = if options.is_volatile { Volatility::Volatile } else { Volatility::Stable };
        let signature = Signature::variadic_any(volatility);
        Self {
            name,
            body,
            inputs,
            result_type,
            options,
            signature,
            context,
            cache: Mutex::default(),
            has_spurious_errors: false.into(),
        }
    }

    pub(crate) fn is_within(expr: &Expr) -> bool {
        let is_call = |part: &Expr| matches!(part, Expr::ScalarFunction(call) if call.func.inner().is::<Self>());
        expr.exists(|part| Ok(is_call(part))).unwrap_or(false)
    }

    /// Whether an expression has a call that runs its subquery for each batch.
    pub(super) fn reads_rows_within(expr: &Expr) -> bool {
        let reads_rows = |part: &Expr| {
            let Expr::ScalarFunction(call) = part else { return Ok(false) };
            let subplan = call.func.inner().downcast_ref::<Self>();
            Ok(subplan.is_some_and(|subplan| !subplan.inputs.is_empty() && !subplan.options.is_volatile))
        };
        expr.exists(reads_rows).unwrap_or(false)
    }

    fn evaluate_batch(&self, arguments: &[ArrayRef], row_count: usize) -> Result<ArrayRef, SqlError> {
        if self.options.is_volatile {
            let rows = rows_of(arguments, row_count)?;
            let values = rows.iter().map(|row| self.evaluate_row(row)).collect::<Result<Vec<_>, _>>()?;
            return Ok(ScalarValue::iter_to_array(values)?);
        }

        let DistinctRows { firsts, numbers } = DistinctRows::find(arguments, row_count)?;
        let results = self.evaluate_columns(&take_arrays(arguments, &firsts, None)?, firsts.len())?;
        Ok(take(&results, &numbers, None)?)
    }

    fn evaluate_columns(&self, arguments: &[ArrayRef], row_count: usize) -> Result<ArrayRef, SqlError> {
        if row_count <= CACHED_ROWS_MAX {
            return Ok(ScalarValue::iter_to_array(self.evaluate_cached(&rows_of(arguments, row_count)?)?)?);
        }
        match self.run(self.plan_for_columns(arguments, row_count)?, row_count) {
            Err(error) if self.options.is_lazy && is_data_exception(&error.sqlstate) => {}
            results => return results,
        }

        let part_rows = self.rows_of_part(row_count);
        let mut results = Vec::new();
        for start in (0..row_count).step_by(part_rows) {
            let count = part_rows.min(row_count - start);
            let part: Vec<_> = arguments.iter().map(|values| values.slice(start, count)).collect();
            results.push(self.evaluate_columns(&part, count)?);
        }
        Ok(concatenate(&results)?)
    }

    fn rows_of_part(&self, row_count: usize) -> usize {
        row_count.div_ceil(if self.has_spurious_errors.load(Ordering::Relaxed) {
            FINE_SPLIT_PARTS
        } else {
            SPLIT_PARTS
        })
    }

    fn evaluate_cached(&self, rows: &[Arguments]) -> Result<Vec<ScalarValue>, SqlError> {
        let (mut known, mut missing) = (HashMap::new(), Vec::new());
        for row in rows {
            if !known.contains_key(row) {
                let cached = self.cache().results.get(row).cloned().transpose()?;
                missing.extend(cached.is_none().then(|| row.clone()));
                known.insert(row, cached.unwrap_or(ScalarValue::Null));
            }
        }
        if !missing.is_empty() {
            known.extend(missing.iter().zip(self.evaluate_distinct(&missing)?));
        }
        Ok(rows.iter().map(|row| known[row].clone()).collect())
    }

    fn evaluate_distinct(&self, rows: &[Arguments]) -> Result<Vec<ScalarValue>, SqlError> {
        if let [row] = rows
            && (self.options.is_lazy || row.is_empty())
        {
            let result = self.evaluate_row(row);
            self.cache().insert(row, result.clone());
            return Ok(vec![result?]);
        }
        match self.run(self.plan_for_rows(rows)?, rows.len()) {
            Ok(results) => {
                let values = (0..rows.len()).map(|row| value_at(&results, row)).collect::<Result<Vec<_>>>()?;
                rows.iter().zip(&values).for_each(|(row, value)| self.cache().insert(row, Ok(value.clone())));
                Ok(values)
            }
            Err(error) if self.options.is_lazy && is_data_exception(&error.sqlstate) => {
                let parts = rows.chunks(self.rows_of_part(rows.len())).map(|part| self.evaluate_distinct(part));
                let values = parts.collect::<Result<Vec<_>, _>>()?.concat();
                self.has_spurious_errors.store(true, Ordering::Relaxed);
                Ok(values)
            }
            Err(error) => {
                // The statement's lazy attempt finds out which row has failed.
                rows.iter().for_each(|row| self.cache().insert(row, Err(error.clone())));
                Err(error)
            }
        }
    }

    fn evaluate_row(&self, row: &[ScalarValue]) -> Result<ScalarValue, SqlError> {
        Ok(value_at(&self.run(self.plan_for_row(row)?, 1)?, 0)?)
    }

    /// Runs a plan that returns the position of each row of arguments, and its result.
    fn run(&self, plan: LogicalPlan, row_count: usize) -> Result<ArrayRef, SqlError> {
        // A row of arguments for which the plan returns nothing gets this NULL.
        let mut results = vec![new_null_array(&self.result_type, 1)];
        let mut places = vec![0; row_count];
        let work = async {
            let mut batches = self.context.start(plan).await?;
            let mut next_place = 1_u64;
            while let Some(batch) = batches.try_next().await? {
                results.push(cast(batch.column(1), &self.result_type)?);
                for position in batch.column(0).as_primitive::<UInt64Type>().values() {
                    places[*position as usize] = next_place;
                    next_place += 1;
                }
            }
            Ok::<_, SqlError>(())
        };
        self.context.runner.block_on(Box::pin(work))?;
        Ok(take(&concatenate(&results)?, &UInt64Array::from(places), None)?)
    }

    fn plan_for_rows(&self, rows: &[Arguments]) -> Result<LogicalPlan> {
        let column = |input: usize| ScalarValue::iter_to_array(rows.iter().map(|row| row[input].clone()));
        let columns = (0..self.inputs.len()).map(column).collect::<Result<Vec<_>>>()?;
        self.plan_for_columns(&columns, rows.len())
    }

    fn plan_for_columns(&self, arguments: &[ArrayRef], row_count: usize) -> Result<LogicalPlan> {
        let mut arrays = vec![Arc::new(UInt64Array::from_iter_values(0..row_count as u64)) as ArrayRef];
        arrays.extend_from_slice(arguments);
        let table = in_memory(&RecordBatch::try_from_iter(arrays.into_iter().map(|array| ("__argument", array)))?)?;
        let scan = LogicalPlanBuilder::scan("__arguments", provider_as_source(table), None)?.build()?;
        let mut items: Vec<Expr> = scan.schema().columns().into_iter().map(Expr::Column).collect();
        for (item, input) in items[1..].iter_mut().zip(&self.inputs) {
            *item = std::mem::take(item).alias_qualified(input.relation.clone(), &input.name);
        }
        let position = items[0].clone();
        results_over(LogicalPlan::Projection(Projection::try_new(items, Arc::new(scan))?), position, self.body.clone())
    }

    fn plan_for_row(&self, row: &[ScalarValue]) -> Result<LogicalPlan> {
        let value_of = |column: &Column| Some(lit(row[self.inputs.iter().position(|input| input == column)?].clone()));
        let with_operand =
            |part: Expr| Ok(part.try_as_col().and_then(value_of).map_or(Transformed::no(part), Transformed::yes));
        let mut body = self.body.clone().transform_up(with_operand).data()?;
        if let Expr::Exists(exists) = &mut body {
            let rows = LogicalPlanBuilder::from(Arc::clone(&exists.subquery.subquery));
            exists.subquery.subquery = Arc::new(rows.limit(0, Some(1))?.build()?);
        }
        let plan = results_over(LogicalPlanBuilder::empty(true).build()?, lit(0_u64), body)?;
        with_constants(plan, &|part| {
            if let Expr::OuterReferenceColumn(_, column) = part { value_of(column) } else { None }
        })
    }

    fn cache(&self) -> MutexGuard<'_, ResultCache> {
        self.cache.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl DistinctRows {
    fn find(columns: &[ArrayRef], row_count: usize) -> Result<Self> {
        if columns.is_empty() {
            return Ok(Self { firsts: vec![0].into(), numbers: vec![0; row_count].into() });
        }
        let fields: Vec<_> = columns.iter().map(|column| SortField::new(column.data_type().clone())).collect();
        if !RowConverter::supports_fields(&fields) {
            let all = UInt64Array::from_iter_values(0..row_count as u64);
            return Ok(Self { firsts: all.clone(), numbers: all });
        }

        let rows = RowConverter::new(fields)?.convert_columns(columns)?;
        let mut known = datafusion::common::HashMap::<_, u64>::default();
        let mut firsts = Vec::new();
        let mut numbers = Vec::with_capacity(row_count);
        for (position, row) in rows.iter().enumerate() {
            numbers.push(*known.entry(row).or_insert_with(|| {
                firsts.push(position as u64);
                firsts.len() as u64 - 1
            }));
        }
        Ok(Self { firsts: firsts.into(), numbers: numbers.into() })
    }
}

impl ResultCache {
    fn insert(&mut self, row: &[ScalarValue], result: Result<ScalarValue, SqlError>) {
        if self.bytes > CACHED_BYTES_MAX {
            *self = Self::default();
        }
        self.bytes += row.iter().chain(&result).map(ScalarValue::size).sum::<usize>();
        self.results.insert(row.to_vec(), result);
    }
}

impl fmt::Debug for SubplanCall {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.name)
    }
}

impl PartialEq for SubplanCall {
    fn eq(&self, other: &Self) -> bool {
        std::ptr::eq(self, other)
    }
}

impl Eq for SubplanCall {}

impl Hash for SubplanCall {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.name.hash(state);
    }
}

impl ScalarUDFImpl for SubplanCall {
    fn name(&self) -> &str {
        &self.name
    }

    fn signature(&self) -> &Signature {
        &self.signature
    }

    fn return_type(&self, _types: &[DataType]) -> Result<DataType> {
        Ok(self.result_type.clone())
    }

    fn should_evaluate_const(&self, _args: &[&ScalarValue]) -> bool {
        self.options.is_foldable
    }

    fn invoke_with_args(&self, args: ScalarFunctionArgs) -> Result<ColumnarValue> {
        if args.number_rows == 0 {
            return Ok(ColumnarValue::Array(new_empty_array(&self.result_type)));
        }
        let arguments = args.args[1..].iter().map(|argument| argument.to_array(args.number_rows));
        let arguments = arguments.collect::<Result<Vec<_>>>()?;
        Ok(ColumnarValue::Array(self.evaluate_batch(&arguments, args.number_rows).map_err(external)?))
    }
}

fn rows_of(columns: &[ArrayRef], row_count: usize) -> Result<Vec<Arguments>> {
    (0..row_count).map(|row| columns.iter().map(|column| value_at(column, row)).collect()).collect()
}

/// A value that does not keep its whole array in memory.
fn value_at(values: &ArrayRef, row: usize) -> Result<ScalarValue> {
    Ok(ScalarValue::try_from_array(values, row)?.compacted())
}

fn concatenate(arrays: &[ArrayRef]) -> Result<ArrayRef> {
    Ok(concat(&arrays.iter().map(AsRef::as_ref).collect::<Vec<_>>())?)
}

fn results_over(input: LogicalPlan, position: Expr, result: Expr) -> Result<LogicalPlan> {
    let items = vec![position.alias("__position"), result.alias("__result")];
    Projection::try_new(items, Arc::new(input)).map(LogicalPlan::Projection)
}

fn with_constants(plan: LogicalPlan, constant_for: &dyn Fn(&Expr) -> Option<Expr>) -> Result<LogicalPlan> {
    let replace = |part: Expr| Ok(constant_for(&part).map_or(Transformed::no(part), Transformed::yes));
    let replaced = plan.transform_up_nested(|mut node| {
        if let LogicalPlan::Subquery(subquery) = &mut node {
            subquery.outer_ref_columns.retain(|column| constant_for(column).is_none());
            return Ok(Transformed::yes(node));
        }
        let names = NamePreserver::new(&node);
        node.map_exprs(|expr| {
            let name = names.save(&expr);
            Ok(expr.transform_up(replace)?.update_data(|expr| name.restore(expr)))
        })
    });
    replaced.data()
}
