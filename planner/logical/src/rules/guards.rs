//! AND and OR evaluate their right side only where the left side does not decide: `b <> 0 AND a / b > 1` never divides
//! by zero. DataFusion evaluates both sides for whole batches. After an error it evaluates the right side again without
//! the decided rows, but it takes no NULL for decided, even in a filter. So after all other optimizations, expressions
//! that may fail are put into a CASE, which is evaluated only for the rows that need it:
//!
//! ```text
//! left AND right  ->  left AND CASE WHEN left IS NOT FALSE THEN right ELSE false END
//! left OR right   ->  left OR CASE WHEN left IS NOT TRUE THEN right ELSE true END
//! ```
//!
//! If the left side is the longer one, or volatile (`random() < 0.5`), it is written only once:
//!
//! ```text
//! left AND right  ->  CASE left WHEN false THEN false WHEN true THEN right ELSE right AND NULL END
//! left OR right   ->  CASE left WHEN true THEN true WHEN false THEN right ELSE right OR NULL END
//! ```
//!
//! Conditions of one filter come from several places of a query. Infallible conditions are moved to the front. There
//! they stay outside of any CASE, so that bounds on columns are recognized. A NULL excludes a row as false does, so the
//! guards between the conditions of a filter or a join test for IS TRUE.

use arrow::datatypes::DataType;
use datafusion::common::tree_node::{Transformed, TransformedResult, TreeNodeRecursion};
use datafusion::common::{DFSchema, Result, ScalarValue};
use datafusion::logical_expr::expr::Case;
use datafusion::logical_expr::expr_rewriter::NamePreserver;
use datafusion::logical_expr::utils::merge_schema;
use datafusion::logical_expr::{BinaryExpr, Expr, ExprSchemable, Filter, LogicalPlan, Operator, Projection, lit};
use meridian_fragment::{PlanWalk, TreeWalk};

use super::long_chains::{self, operands};
use super::long_lists::IsListed;
use crate::functions::closure::terms_of;
use crate::functions::is_total;
use crate::functions::spread::{is_spread, spread};

#[derive(Clone, Copy, PartialEq, Eq)]
enum Junction {
    And,
    Or,
    /// An AND whose reader takes NULL for false.
    Conditions,
}

impl Junction {
    fn operator(self) -> Operator {
        if self == Self::Or { Operator::Or } else { Operator::And }
    }

    /// The test whether the operands after this one are needed.
    fn is_open_after(self, operand: Expr) -> Expr {
        match self {
            Self::And => operand.is_not_false(),
            Self::Or => operand.is_not_true(),
            Self::Conditions => operand.is_true(),
        }
    }
}

/// Guards the conditions of a plan, and marks long constants that would be copied for many rows.
pub(crate) fn guard_plan(plan: LogicalPlan) -> Result<LogicalPlan> {
    plan.transform_down_nested(|plan| guard_node(plan).map(Transformed::yes)).data()
}

fn guard_node(plan: LogicalPlan) -> Result<LogicalPlan> {
    match plan {
        // Filters of a scan are used only for pruning.
        LogicalPlan::TableScan(mut scan) => {
            scan.filters.iter_mut().for_each(long_chains::balance);
            Ok(LogicalPlan::TableScan(scan))
        }
        LogicalPlan::Filter(filter) => guard_filter(filter).map(LogicalPlan::Filter),
        LogicalPlan::Join(mut join) if !join.null_aware => {
            let schema = merge_schema(&[&join.left, &join.right]);
            for key in join.on.iter_mut().flat_map(|(left, right)| [left, right]) {
                *key = guard(std::mem::take(key), &schema)?.data;
            }
            if let Some(condition) = join.filter.take() {
                let terms = operands(condition, Operator::And).into_iter().map(|term| guard(term, &schema).data());
                join.filter = Some(chain(terms.collect::<Result<_>>()?, Junction::Conditions, &schema));
            }
            Ok(LogicalPlan::Join(join))
        }
        plan => {
            let schema = merge_schema(&plan.inputs());
            let names = NamePreserver::new(&plan);
            let plan = plan.map_exprs(|expr| {
                let name = names.save(&expr);
                let guarded = guard(expr, &schema)?;
                Ok(guarded.update_data(|expr| name.restore(expr)))
            })?;
            Ok(match plan.data {
                LogicalPlan::Projection(projection) => LogicalPlan::Projection(spread_constants(projection)),
                plan => plan,
            })
        }
    }
}

fn guard_filter(mut filter: Filter) -> Result<Filter> {
    let schema = merge_schema(&[filter.input.as_ref()]);
    let conditions = operands(filter.predicate, Operator::And);
    let (risky, safe): (Vec<_>, Vec<_>) = conditions.into_iter().partition(|condition| may_fail(condition, &schema));
    let guarded = |conditions: Vec<Expr>| -> Result<Vec<Expr>> {
        conditions.into_iter().map(|condition| guard(condition, &schema).data()).collect()
    };
    let safe =
        Some(guarded(safe)?).filter(|safe| !safe.is_empty()).map(|safe| long_chains::joined(safe, Operator::And));
    let risky = Some(guarded(risky)?).filter(|risky| !risky.is_empty());
    let risky = risky.map(|risky| chain(risky, Junction::Conditions, &schema));
    filter.predicate = match (safe, risky) {
        // Safe conditions stay outside of the CASE, where bounds on columns are recognized.
        (Some(safe), Some(risky)) => twice_guarded(safe, risky, Junction::Conditions),
        (Some(condition), None) | (None, Some(condition)) => condition,
        (None, None) => lit(true),
    };
    Ok(filter)
}

fn spread_constants(mut projection: Projection) -> Projection {
    projection.expr = projection.expr.into_iter().map(spread).collect();
    projection
}

pub(crate) fn guard(expr: Expr, schema: &DFSchema) -> Result<Transformed<Expr>> {
    expr.transform_down(|expr| match expr {
        Expr::AggregateFunction(mut function) => {
            function.params.args = function.params.args.into_iter().map(spread).collect();
            Ok(Transformed::yes(Expr::AggregateFunction(function)))
        }
        // Marked already. The constant within must not be marked again.
        Expr::ScalarFunction(function) if is_spread(&function) => {
            Ok(Transformed::new(Expr::ScalarFunction(function), false, TreeNodeRecursion::Jump))
        }
        Expr::ScalarFunction(mut function) => {
            function.args = function.args.into_iter().map(spread).collect();
            Ok(Transformed::yes(Expr::ScalarFunction(function)))
        }
        Expr::Case(mut case) => {
            let results = case.when_then_expr.iter_mut().map(|(_, result)| result).chain(&mut case.else_expr);
            for result in results {
                **result = spread(std::mem::replace(result, lit(0)));
            }
            Ok(Transformed::yes(Expr::Case(case)))
        }
        Expr::BinaryExpr(BinaryExpr { op: op @ (Operator::And | Operator::Or), .. }) => {
            let guarded = operands(expr, op).into_iter().map(|operand| guard(operand, schema).data());
            let junction = if op == Operator::And { Junction::And } else { Junction::Or };
            let expr = chain(guarded.collect::<Result<_>>()?, junction, schema);
            Ok(Transformed::new(expr, true, TreeNodeRecursion::Jump))
        }
        expr => Ok(Transformed::no(expr)),
    })
}

/// Joins operands to one condition again, beginning with the last. Each operand that may fail is guarded by those
/// before it.
fn chain(operands: Vec<Expr>, junction: Junction, schema: &DFSchema) -> Expr {
    if operands.iter().filter(|operand| may_fail(operand, schema)).count() > NESTED_GUARDS_MAX
        && operands.iter().all(|operand| terms_of(operand) <= SHORT_SIZE && !operand.is_volatile())
    {
        return flat_chain(operands, junction);
    }
    let mut guarded: Option<Expr> = None;
    let mut run: Vec<Expr> = Vec::new();
    for operand in operands.into_iter().rev() {
        let is_risky = may_fail(&operand, schema);
        run.push(operand);
        if is_risky {
            // The operands after one that may fail are guarded by it, too.
            let rest = guarded.take();
            guarded = Some(guarded_by(joined(std::mem::take(&mut run), junction), rest, junction));
        }
    }
    if run.is_empty() {
        guarded.unwrap_or_else(|| lit(junction != Junction::Or))
    } else {
        guarded_by(joined(run, junction), guarded, junction)
    }
}

/// One CASE with a branch for each operand. A row that takes none has passed all operands without an error.
fn flat_chain(operands: Vec<Expr>, junction: Junction) -> Expr {
    let closes = junction == Junction::Or;
    let decided = operands.clone().into_iter().map(|operand| (!junction.is_open_after(operand), Some(closes)));
    let unknown =
        operands.into_iter().filter(|_| junction != Junction::Conditions).map(|operand| (operand.is_null(), None));
    let branches =
        decided.chain(unknown).map(|(when, then)| (Box::new(when), Box::new(lit(ScalarValue::Boolean(then)))));
    Expr::Case(Case::new(None, branches.collect(), Some(Box::new(lit(!closes)))))
}

/// Joins operands, which are in reverse order, to one condition.
fn joined(reversed: Vec<Expr>, junction: Junction) -> Expr {
    long_chains::joined(reversed.into_iter().rev().collect(), junction.operator())
}

fn guarded_by(left: Expr, right: Option<Expr>, junction: Junction) -> Expr {
    let Some(right) = right else { return left };
    if left.is_volatile() || terms_of(&left) > SHORT_SIZE.max(terms_of(&right)) {
        once_guarded(left, right, junction)
    } else {
        twice_guarded(left, right, junction)
    }
}

/// Writes the left side twice: as an operand, and in the CASE that decides whether to evaluate the right side.
fn twice_guarded(left: Expr, right: Expr, junction: Junction) -> Expr {
    let is_and = junction != Junction::Or;
    let is_open = junction.is_open_after(left.clone());
    let case = Case::new(None, vec![(Box::new(is_open), Box::new(right))], Some(Box::new(lit(!is_and))));
    binary(left, junction.operator(), Expr::Case(case))
}

/// Evaluates the left side only once. The right side is written twice.
fn once_guarded(left: Expr, right: Expr, junction: Junction) -> Expr {
    let closes = junction == Junction::Or;
    let unknown = match junction {
        Junction::Conditions => lit(false),
        Junction::And | Junction::Or => binary(right.clone(), junction.operator(), lit(ScalarValue::Boolean(None))),
    };
    let results = [(lit(closes), lit(closes)), (lit(!closes), right)];
    let results = results.map(|(is, result)| (Box::new(is), Box::new(result)));
    Expr::Case(Case::new(Some(Box::new(left)), results.into(), Some(Box::new(unknown))))
}

/// Number of nodes up to which a left side is written twice, whatever the size of the right side. That form looks at
/// the value of the left side less often.
const SHORT_SIZE: usize = 64;

/// Most guards of one chain that nest. The cost of compiling a CASE grows with the square of its depth, or faster.
const NESTED_GUARDS_MAX: usize = 8;

fn binary(left: Expr, op: Operator, right: Expr) -> Expr {
    Expr::BinaryExpr(BinaryExpr { left: Box::new(left), op, right: Box::new(right) })
}

/// Whether evaluating an expression may fail for some values.
pub(crate) fn may_fail(expr: &Expr, schema: &DFSchema) -> bool {
    expr.exists(|expr| Ok(fails_itself(expr, schema))).unwrap_or(true)
}

pub(super) fn fails_itself(expr: &Expr, schema: &DFSchema) -> bool {
    match expr {
        Expr::BinaryExpr(binary) => operator_fails(binary),
        Expr::Negative(_) => true,
        Expr::Cast(cast) => {
            let to = cast.field.data_type();
            !cast.expr.get_type(schema).is_ok_and(|from| fits_always(&from, to))
        }
        Expr::ScalarFunction(function) => !is_total(&function.func) && !function.func.inner().is::<IsListed>(),
        Expr::ScalarSubquery(_) | Expr::InSubquery(_) | Expr::Exists(_) | Expr::SetComparison(_) => true,
        _ => false,
    }
}

fn operator_fails(binary: &BinaryExpr) -> bool {
    use Operator::{
        And, Eq, Gt, GtEq, ILikeMatch, IsDistinctFrom, IsNotDistinctFrom, LikeMatch, Lt, LtEq, NotEq, NotILikeMatch,
        NotLikeMatch, Or, RegexIMatch, RegexMatch, RegexNotIMatch, RegexNotMatch,
    };
    match binary.op {
        And | Or | Eq | NotEq | Lt | LtEq | Gt | GtEq | IsDistinctFrom | IsNotDistinctFrom => false,
        LikeMatch | ILikeMatch | NotLikeMatch | NotILikeMatch => false,
        RegexMatch | RegexIMatch | RegexNotMatch | RegexNotIMatch => !matches!(*binary.right, Expr::Literal(..)),
        _ => true,
    }
}

/// Whether a cast between two types succeeds for all values.
fn fits_always(from: &DataType, to: &DataType) -> bool {
    use DataType::{Decimal128, Float32, Float64, Int16, Int32, Int64, Null, Timestamp, Utf8};
    match (from, to) {
        (from, to) if from == to => true,
        (Null, _) | (_, Utf8) => true,
        (Int16, Int32 | Int64 | Float32 | Float64) | (Int32, Int64 | Float64) | (Int64, Float64) => true,
        (Float32, Float64) => true,
        (Int16, Decimal128(..)) => fits_always(&Decimal128(5, 0), to),
        (Int32, Decimal128(..)) => fits_always(&Decimal128(10, 0), to),
        (Int64, Decimal128(..)) => fits_always(&Decimal128(19, 0), to),
        (Decimal128(digits, scale), Decimal128(to_digits, to_scale)) => {
            scale <= to_scale && i16::from(*digits) - i16::from(*scale) <= i16::from(*to_digits) - i16::from(*to_scale)
        }
        (Timestamp(from, _), Timestamp(to, _)) => from == to,
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use arrow::datatypes::{Field, Schema};
    use datafusion::logical_expr::col;

    use super::*;

    fn check(expr: Expr, expected: &str) {
        let fields = ["a", "b"].map(|name| Field::new(name, DataType::Int32, true));
        let schema = DFSchema::try_from(Schema::new(fields.to_vec())).unwrap();
        assert_eq!(guard(expr, &schema).unwrap().data.to_string(), expected);
    }

    #[test]
    fn fallible_conditions_run_only_on_undecided_rows() {
        let safe = || col("b").not_eq(lit(0));
        let risky = || (col("a") / col("b")).gt(lit(1));
        check(safe().and(col("a").gt(lit(5))), "b != Int32(0) AND a > Int32(5)");
        check(
            safe().and(risky()),
            "b != Int32(0) AND CASE WHEN b != Int32(0) IS NOT FALSE THEN a / b > Int32(1) ELSE Boolean(false) END",
        );
        check(
            safe().or(risky()),
            "b != Int32(0) OR CASE WHEN b != Int32(0) IS NOT TRUE THEN a / b > Int32(1) ELSE Boolean(true) END",
        );
        check(risky().and(safe()), "a / b > Int32(1) AND b != Int32(0)");
        check(
            Expr::Not(Box::new(safe().or(risky()))),
            "NOT b != Int32(0) OR CASE WHEN b != Int32(0) IS NOT TRUE THEN a / b > Int32(1) ELSE Boolean(true) END",
        );
    }

    #[test]
    fn volatile_conditions_are_evaluated_once() {
        let random = datafusion::functions::math::expr_fn::random().lt(lit(0.5));
        let risky = (col("a") / col("b")).gt(lit(1));
        check(
            random.and(risky),
            "CASE random() < Float64(0.5) WHEN Boolean(false) THEN Boolean(false) WHEN Boolean(true) THEN \
             a / b > Int32(1) ELSE a / b > Int32(1) AND Boolean(NULL) END",
        );
    }

    #[test]
    fn conditions_grow_little_however_they_nest() {
        let fields = ["a", "b"].map(|name| Field::new(name, DataType::Int32, true));
        let schema = DFSchema::try_from(Schema::new(fields.to_vec())).unwrap();
        let risky = |n: i32| (lit(n) / col("b")).gt(lit(1));
        let mut left = risky(0);
        let mut right = risky(0);
        for n in 1..20 {
            left = if n % 2 == 0 { left.and(risky(n)) } else { left.or(risky(n)) };
            right = if n % 2 == 0 { risky(n).and(right) } else { risky(n).or(right) };
        }
        for expr in [left, right] {
            let guarded = guard(expr.clone(), &schema).unwrap().data;
            assert!(
                terms_of(&guarded) < terms_of(&expr) * terms_of(&expr),
                "{} from {}",
                terms_of(&guarded),
                terms_of(&expr)
            );
        }
    }

    #[test]
    fn a_long_constant_is_spread_once() {
        let long = || lit("x".repeat(100_000));
        let expr = datafusion::functions::string::expr_fn::replace(long(), lit("x"), lit("y"));
        let schema = DFSchema::empty();
        let guarded = guard(expr, &schema).unwrap().data;
        assert_eq!(guarded.to_string().matches("spread(").count(), 1);
        assert_eq!(guard(guarded.clone(), &schema).unwrap().data, guarded, "nor when it is guarded again");
    }

    #[test]
    fn conditions_that_cannot_fail_come_first_in_a_filter() {
        use datafusion::logical_expr::LogicalPlanBuilder;
        let fields = ["a", "b"].map(|name| Field::new(name, DataType::Int32, true));
        let schema = Schema::new(fields.to_vec());
        let scan = LogicalPlanBuilder::scan(
            "t",
            datafusion::datasource::provider_as_source(std::sync::Arc::new(
                datafusion::datasource::empty::EmptyTable::new(std::sync::Arc::new(schema)),
            )),
            None,
        );
        let filter = (col("a") / col("b")).gt(lit(1)).and(col("b").not_eq(lit(0)));
        let plan = scan.unwrap().filter(filter).unwrap().build().unwrap();
        let guarded = guard_plan(plan).unwrap().display_indent().to_string();
        assert!(guarded.starts_with("Filter: t.b != Int32(0) AND CASE WHEN t.b != Int32(0) IS TRUE THEN"), "{guarded}");
    }

    #[tokio::test]
    async fn datafusion_still_needs_this_module() -> datafusion::common::Result<()> {
        let rows = datafusion::dataframe!("k" => [None, Some(1)], "a" => [1, 4], "b" => [0, 2])?;
        let query = rows.filter(col("k").gt(lit(0)).and((col("a") / col("b")).gt(lit(1))))?;

        let error = query.collect().await.expect_err("a NULL excludes its row: delete the guards of conditions");
        assert_eq!(meridian_planner_base::errors::translate(&error).sqlstate, "22012");
        Ok(())
    }
}
