//! Calls with effects run for the same rows as in PostgreSQL. They are the calls of users' volatile functions, and of
//! built-in ones such as `compress_chunk` and `delete_job`. DataFusion assumes that a call only computes a value.

use std::sync::Arc;

use arrow::datatypes::{DataType, FieldRef};
use datafusion::common::tree_node::{Transformed, TransformedResult, TreeNodeRecursion};
use datafusion::common::{Result, internal_err};
use datafusion::functions::math::expr_fn::random;
use datafusion::logical_expr::{
    ColumnarValue, Expr, Filter, LogicalPlan, Projection, ReturnFieldArgs, ScalarFunctionArgs, ScalarUDF,
    ScalarUDFImpl, Signature, Sort, TypeSignature, Volatility, ident, lit,
};
use meridian_fragment::{PlanWalk, TreeWalk};
use meridian_planner_syntax::output_names::HIDDEN;
use tokio::runtime::Handle;
use tokio::task::block_in_place;

pub(crate) struct Effects {
    /// The users' volatile functions that the statement calls.
    routines: Vec<Arc<ScalarUDF>>,
}

impl Effects {
    /// `None` if the plan has no call with effects.
    pub(crate) fn of(plan: &LogicalPlan, routines: Vec<Arc<ScalarUDF>>) -> Result<Option<Self>> {
        let effects = Self { routines };
        let search =
            |expr: &Expr| Ok(if effects.are_in(expr) { TreeNodeRecursion::Stop } else { TreeNodeRecursion::Continue });
        let end = plan.apply_nested(|node| node.apply_exprs(search))?;
        Ok((end == TreeNodeRecursion::Stop).then_some(effects))
    }

    /// Prepares a plan for the optimizer.
    pub(crate) fn protect(&self, plan: LogicalPlan) -> Result<LogicalPlan> {
        plan.transform_up_nested(|plan| match plan {
            LogicalPlan::Sort(sort) => {
                Ok(self.postponed(&sort)?.map_or(Transformed::no(LogicalPlan::Sort(sort)), Transformed::yes))
            }
            LogicalPlan::SubqueryAlias(_) => plan.map_children(|query| self.keep(query)),
            plan => Ok(Transformed::no(plan)),
        })
        .data()
    }

    /// Moves a select list behind its sort, so that a LIMIT also limits the calls. `None` if a key needs their values.
    fn postponed(&self, sort: &Sort) -> Result<Option<LogicalPlan>> {
        let LogicalPlan::Projection(list) = sort.input.as_ref() else { return Ok(None) };
        let mut read = sort.expr.iter().flat_map(|key| key.expr.column_refs());
        if !list.expr.iter().any(|item| self.are_in(item))
            || read.any(|column| list.schema.maybe_index_of_column(column).is_none_or(|at| list.expr[at].is_volatile()))
        {
            return Ok(None);
        }
        let mut items: Vec<Expr> = list.input.schema().columns().into_iter().map(Expr::Column).collect();
        let mut keys = sort.expr.clone();
        for (place, key) in keys.iter_mut().enumerate() {
            // The select list lacks this column, so no rule can move the list below the sort again.
            let name = format!("{HIDDEN}key{place}");
            items.push(over_input(std::mem::replace(&mut key.expr, ident(&name)), list)?.alias(name));
        }
        let input = Arc::new(LogicalPlan::Projection(Projection::try_new(items, Arc::clone(&list.input))?));
        let mut list = list.clone();
        list.input = Arc::new(LogicalPlan::Sort(Sort { expr: keys, input, fetch: sort.fetch }));
        Ok(Some(LogicalPlan::Projection(list)))
    }

    /// Keeps the calls whose values nobody reads, as in `SELECT count(*) FROM (SELECT f(x) FROM t)`. A condition that
    /// always holds reads them.
    fn keep(&self, query: LogicalPlan) -> Result<Transformed<LogicalPlan>> {
        let columns = query.schema().columns().into_iter().enumerate().filter(|(at, _)| self.make(&query, *at));
        let Some(read) = columns.map(|(_, column)| Expr::Column(column).is_null()).reduce(Expr::or) else {
            return Ok(Transformed::no(query));
        };
        let filter = Filter::try_new(read.or(random().lt(lit(2.0))), Arc::new(query))?;
        Ok(Transformed::yes(LogicalPlan::Filter(filter)))
    }

    /// Whether calls with effects make a column of a query.
    fn make(&self, query: &LogicalPlan, position: usize) -> bool {
        match query {
            LogicalPlan::Limit(limit) => self.make(&limit.input, position),
            LogicalPlan::Projection(list) => match &list.expr[position] {
                Expr::Column(column) => {
                    list.input.schema().maybe_index_of_column(column).is_some_and(|at| self.make(&list.input, at))
                }
                item => self.are_in(item),
            },
            _ => false,
        }
    }

    fn are_in(&self, expr: &Expr) -> bool {
        let is_call = |part: &Expr| {
            Ok(
                matches!(part, Expr::ScalarFunction(call) if is_action(&call.func) || self.routines.contains(&call.func)),
            )
        };
        expr.exists(is_call).unwrap_or(false)
    }
}

/// Makes the actions within a CASE synchronous. DataFusion runs asynchronous calls in advance, for all rows.
pub(crate) fn obey_conditions(plan: LogicalPlan) -> Result<LogicalPlan> {
    let block = |expr: Expr| match expr {
        Expr::ScalarFunction(mut call) if is_action(&call.func) => {
            let signature =
                Signature::one_of(vec![TypeSignature::Nullary, TypeSignature::VariadicAny], Volatility::Volatile);
            call.func = Arc::new(Blocking { action: call.func, signature }.into());
            Ok(Transformed::yes(Expr::ScalarFunction(call)))
        }
        other => Ok(Transformed::no(other)),
    };
    let within_case =
        |expr: Expr| if matches!(expr, Expr::Case(_)) { expr.transform_up(block) } else { Ok(Transformed::no(expr)) };
    plan.transform_up_nested(|node| node.map_exprs(|expr| expr.transform_down(within_case))).data()
}

/// Whether a built-in function changes something. Sizes only read, and a sleep or an advisory lock must stay
/// asynchronous to be canceled.
fn is_action(function: &ScalarUDF) -> bool {
    let name = function.name();
    function.as_async().is_some()
        && !(name.ends_with("_size") || name == "approximate_row_count")
        && (!name.starts_with("pg_") || name.ends_with("_backend"))
}

/// Replaces the columns of a select list by their expressions.
fn over_input(expr: Expr, list: &Projection) -> Result<Expr> {
    expr.transform_up(|part| match part {
        Expr::Column(column) => {
            Ok(Transformed::yes(list.expr[list.schema.index_of_column(&column)?].clone().unalias()))
        }
        other => Ok(Transformed::no(other)),
    })
    .data()
}

/// An asynchronous function that blocks its thread, as a user's function does.
#[derive(Debug, PartialEq, Eq, Hash)]
struct Blocking {
    action: Arc<ScalarUDF>,
    signature: Signature,
}

impl ScalarUDFImpl for Blocking {
    fn name(&self) -> &str {
        self.action.name()
    }

    fn signature(&self) -> &Signature {
        &self.signature
    }

    fn return_type(&self, types: &[DataType]) -> Result<DataType> {
        self.action.return_type(types)
    }

    fn return_field_from_args(&self, args: ReturnFieldArgs) -> Result<FieldRef> {
        self.action.return_field_from_args(args)
    }

    fn invoke_with_args(&self, args: ScalarFunctionArgs) -> Result<ColumnarValue> {
        let Some(action) = self.action.as_async() else { return internal_err!("{} is synchronous", self.name()) };
        block_in_place(|| Handle::current().block_on(action.invoke_async_with_args(args)))
    }
}
