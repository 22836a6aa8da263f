//! Bounds the cost of compiling nested CASEs. DataFusion's CASE copies all CASEs within it to renumber their columns,
//! and each copy does the same, so a level can double time and memory. A costly CASE is therefore compiled by itself,
//! and the levels around it see only a call. Such a call runs on the access node.

use arrow::datatypes::DataType;
use datafusion::common::tree_node::{Transformed, TransformedResult, TreeNodeRecursion};
use datafusion::common::{Column, DFSchema, Result};
use datafusion::execution::SessionState;
use datafusion::logical_expr::expr_rewriter::NamePreserver;
use datafusion::logical_expr::physical_planning_context::PhysicalPlanningContext;
use datafusion::logical_expr::utils::merge_schema;
use datafusion::logical_expr::{Case, Expr, ExprSchemable, LogicalPlan, ScalarUDF};
use datafusion::physical_expr::create_physical_expr;
use meridian_fragment::{PlanWalk, TreeWalk, is_known_scalar};
use meridian_planner_base::supervision::checkpoint;
use meridian_planner_binder::deeper;

use super::effects::blocking;
use super::partial_functions::is_partial;
use crate::functions::closure::{ClosureFunction, ClosureInput, ClosureMode, capture_inputs, input_schema};
use crate::functions::is_lasting;

/// Most CASEs that are built for one CASE, along one path into it. Nine levels with a column each reach this number,
/// and take about a millisecond.
const COPIES_MAX: usize = 256;

/// Most levels of CASEs within the conditions or calls of other CASEs. DataFusion visits each such level twice to find
/// the type and the nullability of the one around it.
const TYPED_LEVELS_MAX: u32 = 7;

/// Most inputs of a closure whose types DataFusion checks again. It searches all inputs for each column at each level.
const COERCED_INPUTS_MAX: usize = 64;

/// The cost of the outermost CASE on the costliest path into an expression.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
struct CaseCost {
    /// Sum of `copies` for this CASE and those within it.
    path_copies: usize,
    /// Number of CASEs that are built along with this one.
    copies: usize,
    column_count: usize,
}

/// Must run after all rules that make or nest CASEs.
pub(crate) fn split_cases_of_plan(plan: LogicalPlan, state: &SessionState) -> Result<LogicalPlan> {
    let split_node = |mut node: LogicalPlan| {
        let find = |expr: &Expr| Ok(if is_deep(expr) { TreeNodeRecursion::Stop } else { TreeNodeRecursion::Continue });
        if node.apply_exprs(find)? != TreeNodeRecursion::Stop {
            return Ok(Transformed::no(node));
        }
        if let LogicalPlan::TableScan(scan) = &mut node {
            // Filters of a scan are used only for pruning.
            scan.filters.retain(|filter| !is_deep(filter));
            return Ok(Transformed::yes(node));
        }
        let (schema, names) = (merge_schema(&node.inputs()), NamePreserver::new(&node));
        node.map_exprs(|expr| {
            let name = names.save(&expr);
            Ok(Transformed::yes(name.restore(split_cases(expr, &schema, state)?)))
        })
    };
    plan.transform_down_nested(split_node).data()
}

pub(crate) fn split_cases(expr: Expr, schema: &DFSchema, state: &SessionState) -> Result<Expr> {
    if is_deep(&expr) { split(expr, schema, state).map(|(expr, _)| expr) } else { Ok(expr) }
}

/// Compiles a result of [`capture_inputs`] into a function.
pub(crate) fn compile_closure(
    over: ClosureMode,
    body: Expr,
    body_type: DataType,
    inputs: &[ClosureInput],
    state: &SessionState,
) -> Result<ScalarUDF> {
    let schema = DFSchema::try_from(input_schema(inputs))?;
    let body = split_cases(blocking(body)?, &schema, state)?;
    let compiled = if inputs.len() > COERCED_INPUTS_MAX {
        create_physical_expr(&body, &schema, state.execution_props(), &PhysicalPlanningContext::default())?
    } else {
        state.create_physical_expr(body.clone(), &schema)?
    };
    let is_fleeting = |part: &Expr| matches!(part, Expr::ScalarFunction(call) if !is_known_scalar(&call.func) && !is_lasting(&call.func));
    // A plan parameter would reach the body as a column, where a kernel may need a constant.
    let has_parameters = inputs.iter().any(|(input, _)| matches!(input, Expr::Placeholder(_)));
    let facts = (
        is_partial(&body),
        over == ClosureMode::Value && !has_parameters && !body.exists(|part| Ok(is_fleeting(part)))?,
    );
    let mut closure = ClosureFunction::new(over, body, compiled, input_schema(inputs), body_type);
    (closure.is_partial, closure.is_lasting) = facts;
    Ok(closure.into())
}

/// Whether an expression must be compiled before DataFusion's logical plan sees it.
pub(crate) fn is_costly_to_type(expr: &Expr) -> bool {
    fn levels_of(expr: &Expr) -> u32 {
        let mut levels = 0;
        // The closure never fails.
        let _ = expr.apply_children(|child| {
            let doubles = matches!(expr, Expr::Case(case) if !is_case_in_result(case, child));
            levels = levels.max(deeper(|| levels_of(child)) + u32::from(doubles));
            Ok(TreeNodeRecursion::Continue)
        });
        levels
    }
    levels_of(expr) > TYPED_LEVELS_MAX
}

fn is_case_in_result(case: &Case, child: &Expr) -> bool {
    matches!(child, Expr::Case(_)) && !case.when_then_expr.iter().any(|(when, _)| std::ptr::eq(when.as_ref(), child))
}

/// Whether CASEs nest deep enough to exceed the limit.
fn is_deep(expr: &Expr) -> bool {
    fn depth_of(expr: &Expr) -> u32 {
        let mut depth = 0;
        // The closure never fails.
        let _ = expr.apply_children(|child| {
            depth = depth.max(deeper(|| depth_of(child)));
            Ok(TreeNodeRecursion::Continue)
        });
        depth + u32::from(matches!(expr, Expr::Case(_)))
    }
    depth_of(expr) > COPIES_MAX.ilog2() + 1
}

fn split(expr: Expr, schema: &DFSchema, state: &SessionState) -> Result<(Expr, CaseCost)> {
    checkpoint();
    let column_count = matches!(expr, Expr::Case(_)).then(|| expr.column_refs().len());
    let mut cost = CaseCost::default();
    let expr = expr.map_children(|child| {
        let (mut child, mut inner) = deeper(|| split(child, schema, state))?;
        if let Some(column_count) = column_count {
            if inner.within(column_count).copies > COPIES_MAX && inner.column_count > 0 {
                (child, inner) = (as_call(child, schema, state)?, CaseCost::default());
            }
            inner = inner.within(column_count);
        }
        cost = cost.max(inner);
        Ok(Transformed::yes(child))
    })?;
    Ok((expr.data, cost))
}

impl CaseCost {
    /// The cost of a CASE around this one. A copy that reads all of its columns has nothing left to renumber.
    fn within(self, column_count: usize) -> Self {
        let copies = 1 + if column_count == self.column_count { self.copies } else { self.path_copies };
        Self { path_copies: self.path_copies + copies, copies, column_count }
    }
}

fn as_call(expr: Expr, schema: &DFSchema, state: &SessionState) -> Result<Expr> {
    let (data_type, mut inputs) = (expr.get_type(schema)?, Vec::new());
    let body = capture_inputs(expr, &mut inputs, &|column: &Column| Expr::Column(column.clone()).get_type(schema))?;
    let function = compile_closure(ClosureMode::Value, body, data_type, &inputs, state)?;
    Ok(function.call(inputs.into_iter().map(|(input, _)| input).collect()))
}
