//! A subquery as a function of its outer columns. One plan answers all distinct arguments of a batch, by the usual
//! joins. A volatile subquery gets a plan for each row, with constants in place of the outer columns.

use std::collections::HashMap;
use std::fmt;
use std::hash::{Hash, Hasher};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use arrow::array::{ArrayRef, AsArray, RecordBatch, UInt64Array, new_empty_array};
use arrow::compute::cast;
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

use super::SubplanContext;
use crate::spool::in_memory;

/// Most bytes of the results that one call site caches for later batches.
const CACHED_BYTES_MAX: usize = 1 << 20;
/// Parts into which the arguments of a failed join are split. Three splits reduce a batch to single rows.
const SPLIT_PARTS: usize = 24;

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
        Self { name, body, inputs, result_type, options, signature, context, cache: Mutex::default() }
    }

    pub(crate) fn is_within(expr: &Expr) -> bool {
        let is_call = |part: &Expr| matches!(part, Expr::ScalarFunction(call) if call.func.inner().is::<Self>());
        expr.exists(|part| Ok(is_call(part))).unwrap_or(false)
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
            Ok(values) => {
                rows.iter().zip(&values).for_each(|(row, value)| self.cache().insert(row, Ok(value.clone())));
                Ok(values)
            }
            Err(error) if self.options.is_lazy && is_data_exception(&error.sqlstate) => {
                let parts = rows.chunks(rows.len().div_ceil(SPLIT_PARTS)).map(|part| self.evaluate_distinct(part));
                Ok(parts.collect::<Result<Vec<_>, _>>()?.concat())
            }
            Err(error) => {
                // The statement's lazy attempt finds out which row has failed.
                rows.iter().for_each(|row| self.cache().insert(row, Err(error.clone())));
                Err(error)
            }
        }
    }

    fn evaluate_row(&self, row: &[ScalarValue]) -> Result<ScalarValue, SqlError> {
        Ok(self.run(self.plan_for_row(row)?, 1)?.remove(0))
    }

    /// Runs a plan that returns the position of each row of arguments, and its result.
    fn run(&self, plan: LogicalPlan, row_count: usize) -> Result<Vec<ScalarValue>, SqlError> {
        let mut values = vec![ScalarValue::try_from(&self.result_type)?; row_count];
        let work = async {
            let mut batches = self.context.start(plan).await?;
            while let Some(batch) = batches.try_next().await? {
                let results = cast(batch.column(1), &self.result_type)?;
                for (row, position) in batch.column(0).as_primitive::<UInt64Type>().values().iter().enumerate() {
                    values[*position as usize] = ScalarValue::try_from_array(&results, row)?.compacted();
                }
            }
            Ok::<_, SqlError>(())
        };
        self.context.runner.block_on(Box::pin(work))?;
        Ok(values)
    }

    fn plan_for_rows(&self, rows: &[Arguments]) -> Result<LogicalPlan> {
        let mut arrays = vec![Arc::new(UInt64Array::from_iter_values(0..rows.len() as u64)) as ArrayRef];
        for input in 0..self.inputs.len() {
            arrays.push(ScalarValue::iter_to_array(rows.iter().map(|row| row[input].clone()))?);
        }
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
        let value_at = |argument: &ColumnarValue, row: usize| match argument {
            ColumnarValue::Scalar(value) => Ok(value.clone()),
            ColumnarValue::Array(values) => ScalarValue::try_from_array(values, row),
        };
        let row_at = |row| args.args[1..].iter().map(|argument| value_at(argument, row)).collect::<Result<Arguments>>();
        let rows = (0..args.number_rows).map(row_at).collect::<Result<Vec<_>>>()?;
        let values = match self.options.is_volatile {
            true => rows.iter().map(|row| self.evaluate_row(row)).collect(),
            false => self.evaluate_cached(&rows),
        };
        Ok(ColumnarValue::Array(ScalarValue::iter_to_array(values.map_err(external)?)?))
    }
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
