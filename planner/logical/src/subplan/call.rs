//! A subquery as a function of its outer columns. One plan answers all distinct arguments of a batch, by the usual
//! joins. A volatile subquery gets a plan for each row, with constants in place of the outer columns.

use std::fmt;
use std::hash::{Hash, Hasher};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use arrow::array::{Array, ArrayRef, AsArray, RecordBatch, UInt64Array, new_empty_array, new_null_array};
use arrow::compute::{cast, take, take_arrays};
use arrow::datatypes::{DataType, UInt64Type};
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
use parking_lot::{Mutex, MutexGuard};

use super::SubplanContext;
use super::cache::{BatchLookup, ResultCache, concatenate};
use crate::spool::in_memory;

/// Parts into which the arguments of a failed join are split, once a join has failed although none of its rows does.
/// Most rows may then need a plan of their own. Until then, halves find one failing row in the fewest runs.
const FINE_SPLIT_PARTS: usize = 24;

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
    /// The caches that no batch is using. Partitions that call at the same time take one each.
    idle_caches: Mutex<Vec<ResultCache>>,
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

/// Distinct rows of arguments whose results are not cached.
struct MissingArguments<'a> {
    columns: Vec<ArrayRef>,
    /// The number of each row in the cache.
    numbers: &'a [usize],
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
            idle_caches: Mutex::default(),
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
            let results = (0..row_count).map(|row| self.evaluate_row(arguments, row));
            return Ok(concatenate(&results.collect::<Result<Vec<_>, _>>()?)?);
        }

        let mut cache = self.idle_caches().pop().unwrap_or_default();
        let results = self.evaluate_cached(arguments, row_count, &mut cache);
        if cache.reserve(self.context.runner.memory_pool()) {
            self.idle_caches().push(cache);
        }
        results
    }

    fn evaluate_cached(
        &self,
        arguments: &[ArrayRef],
        row_count: usize,
        cache: &mut ResultCache,
    ) -> Result<ArrayRef, SqlError> {
        let BatchLookup { numbers, missing_rows } = cache.look_up(arguments, row_count)?;
        if !missing_rows.is_empty() {
            let positions = UInt64Array::from_iter_values(missing_rows.iter().map(|row| *row as u64));
            let columns = take_arrays(arguments, &positions, None)?;
            let missing_numbers: Vec<_> = missing_rows.into_iter().map(|row| numbers[row]).collect();
            self.evaluate_missing(&MissingArguments { columns, numbers: &missing_numbers }, cache)?;
        }
        Ok(cache.results_of(&numbers)?)
    }

    fn evaluate_missing(&self, rows: &MissingArguments<'_>, cache: &mut ResultCache) -> Result<(), SqlError> {
        let has_own_plan = rows.len() == 1 && (self.options.is_lazy || self.inputs.is_empty());
        let results = if has_own_plan {
            self.evaluate_row(&rows.columns, 0)
        } else {
            self.run(self.plan_for_columns(&rows.columns, rows.len())?, rows.len())
        };

        match results {
            Ok(results) => {
                cache.insert_results(rows.numbers, results);
                Ok(())
            }
            Err(error) if !has_own_plan && self.options.is_lazy && is_data_exception(&error.sqlstate) => {
                self.evaluate_in_parts(rows, cache)
            }
            Err(error) => {
                // If the call is not lazy, the statement's lazy attempt finds out which row has failed.
                cache.insert_error(rows.numbers, error.clone());
                Err(error)
            }
        }
    }

    /// Evaluates rows whose join has failed, up to the first row that fails alone.
    fn evaluate_in_parts(&self, rows: &MissingArguments<'_>, cache: &mut ResultCache) -> Result<(), SqlError> {
        let has_spurious_errors = || self.has_spurious_errors.load(Ordering::Relaxed);
        let part_rows = rows.len().div_ceil(if has_spurious_errors() { FINE_SPLIT_PARTS } else { 2 });

        for start in (0..rows.len()).step_by(part_rows) {
            let part = rows.slice(start, part_rows.min(rows.len() - start));
            // After a first half without an error, the join of the second would only fail again.
            if start > 0 && part.len() > 1 && !has_spurious_errors() {
                self.evaluate_in_parts(&part, cache)?;
            } else {
                self.evaluate_missing(&part, cache)?;
            }
        }
        self.has_spurious_errors.store(true, Ordering::Relaxed);
        Ok(())
    }

    fn evaluate_row(&self, arguments: &[ArrayRef], row: usize) -> Result<ArrayRef, SqlError> {
        let values = arguments.iter().map(|column| value_at(column, row)).collect::<Result<Vec<_>>>()?;
        self.run(self.plan_for_row(&values)?, 1)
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

    fn idle_caches(&self) -> MutexGuard<'_, Vec<ResultCache>> {
        self.idle_caches.lock()
    }
}

impl MissingArguments<'_> {
    fn len(&self) -> usize {
        self.numbers.len()
    }

    fn slice(&self, start: usize, count: usize) -> Self {
        let columns = self.columns.iter().map(|column| column.slice(start, count)).collect();
        Self { columns, numbers: &self.numbers[start..start + count] }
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

/// A value that does not keep its whole array in memory.
fn value_at(values: &ArrayRef, row: usize) -> Result<ScalarValue> {
    Ok(ScalarValue::try_from_array(values, row)?.compacted())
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
