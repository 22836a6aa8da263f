//! INTERSECT ALL and EXCEPT ALL count equal rows. DataFusion plans them as semi and anti joins, which only ask whether
//! a row has any partner. Here equal rows are numbered on both sides, and the number is one more key of the join.

use std::sync::Arc;

use datafusion::common::Result;
use datafusion::functions::math::expr_fn::random;
use datafusion::functions_window::row_number::row_number;
use datafusion::logical_expr::{Case, Expr, ExprFunctionExt, Join, LogicalPlan, LogicalPlanBuilder, ident, lit};

/// Lets each row on the right of a semi or anti join be the partner of only one row on the left.
pub(crate) fn by_occurrence(mut join: Join) -> Result<LogicalPlan> {
    const LEFT: &str = "__left_occurrence";
    const RIGHT: &str = "__right_occurrence";
    let columns = join.schema.columns().into_iter().map(Expr::Column);
    let (left_keys, right_keys) = join.on.iter().cloned().unzip();
    join.left = numbered(join.left, left_keys, LEFT)?;
    join.right = numbered(join.right, right_keys, RIGHT)?;
    join.on.push((ident(LEFT), ident(RIGHT)));
    LogicalPlanBuilder::from(LogicalPlan::Join(join).recompute_schema()?).project(columns)?.build()
}

fn numbered(rows: Arc<LogicalPlan>, keys: Vec<Expr>, name: &str) -> Result<Arc<LogicalPlan>> {
    let names = (0..keys.len()).map(|place| format!("{name}_{place}"));
    let number = row_number().partition_by(names.clone().map(ident).collect()).build()?.alias(name);
    let keys = keys.into_iter().zip(names).map(|(key, name)| opaque(key).alias(name));
    let columns = rows.schema().columns().into_iter().map(Expr::Column).chain(keys);
    LogicalPlanBuilder::from(rows).project(columns)?.window([number])?.build().map(Arc::new)
}

/// The same value in a form that is never known to be constant. DataFusion drops a constant key from the sort below a
/// window, and may then fail to see that the rows are sorted by it.
fn opaque(key: Expr) -> Expr {
    let always = random().lt(lit(2.0));
    Expr::Case(Case::new(None, vec![(Box::new(always), Box::new(key))], None))
}
#[cfg(test)]
mod tests {
    use datafusion::prelude::dataframe;

    #[tokio::test]
    async fn datafusion_still_needs_this_module() -> datafusion::common::Result<()> {
        let rest = dataframe!("k" => [1, 1])?.except(dataframe!("k" => [1])?)?;
        assert_eq!(rest.count().await?, 0, "one row is right: delete multisets.rs");
        Ok(())
    }
}
