//! Finds the bounds of a column in the conditions of a query.

use arrow::datatypes::DataType;
use datafusion::common::{Column, DFSchema, JoinType};
use datafusion::logical_expr::utils::split_conjunction;
use datafusion::logical_expr::{BinaryExpr, Distinct, Expr, LogicalPlan, Operator};
use meridian_fragment::TreeWalk;

/// Values that a column is compared with. The tightest bound applies.
#[derive(Default)]
pub(crate) struct GapFillBounds {
    /// Each value with whether the bound is one unit of time after it.
    pub starts: Vec<(Expr, bool)>,
    pub finishes: Vec<(Expr, bool)>,
    /// The session's time zone.
    zone: String,
}

impl GapFillBounds {
    /// The bounds of a column of `plan`, from conditions that all its rows fulfil.
    pub(crate) fn find(column: &Column, plan: &LogicalPlan, zone: &str) -> Self {
        let mut bounds = Self { zone: zone.to_owned(), ..Self::default() };
        bounds.descend(column, plan);
        bounds
    }

    fn descend(&mut self, column: &Column, plan: &LogicalPlan) {
        match plan {
            LogicalPlan::Filter(filter) => {
                self.conditions(column, &filter.predicate);
                self.descend(column, &filter.input);
            }
            LogicalPlan::SubqueryAlias(alias) => {
                let place = alias.schema.maybe_index_of_column(column);
                if let Some(place) = place {
                    self.descend(&Column::from(alias.input.schema().qualified_field(place)), &alias.input);
                }
            }
            LogicalPlan::Projection(projection) => {
                let place = projection.schema.maybe_index_of_column(column);
                if let Some(Expr::Column(inner)) = place.map(|place| without_alias(&projection.expr[place])) {
                    self.descend(inner, &projection.input);
                }
            }
            LogicalPlan::Sort(sort) => self.descend(column, &sort.input),
            LogicalPlan::Limit(limit) => self.descend(column, &limit.input),
            LogicalPlan::Distinct(Distinct::All(input)) => self.descend(column, input),
            LogicalPlan::Subquery(subquery) => self.descend(column, &subquery.subquery),
            LogicalPlan::Join(join) => {
                if let (JoinType::Inner, Some(filter)) = (join.join_type, &join.filter) {
                    self.conditions(column, filter);
                }
                let is_in = |schema: &DFSchema| schema.maybe_index_of_column(column).is_some();
                // The other side of an outer join may be NULL, whatever its conditions are.
                match join.join_type {
                    JoinType::Inner | JoinType::Left if is_in(join.left.schema()) => self.descend(column, &join.left),
                    JoinType::Inner | JoinType::Right if is_in(join.right.schema()) => {
                        self.descend(column, &join.right);
                    }
                    _ => {}
                }
            }
            _ => {}
        }
    }

    fn conditions(&mut self, column: &Column, predicate: &Expr) {
        for term in split_conjunction(predicate) {
            match term {
                Expr::BinaryExpr(BinaryExpr { left, op, right }) => {
                    if is_column(left, column, &self.zone) {
                        self.compared(*op, right);
                    } else if is_column(right, column, &self.zone)
                        && let Some(op) = op.swap()
                    {
                        self.compared(op, left);
                    }
                }
                Expr::Between(between) if !between.negated && is_column(&between.expr, column, &self.zone) => {
                    self.compared(Operator::GtEq, &between.low);
                    self.compared(Operator::LtEq, &between.high);
                }
                _ => {}
            }
        }
    }

    fn compared(&mut self, op: Operator, value: &Expr) {
        if names_columns(value) || value.is_volatile() {
            return;
        }
        match op {
            Operator::GtEq => self.starts.push((value.clone(), false)),
            Operator::Gt => self.starts.push((value.clone(), true)),
            Operator::Lt => self.finishes.push((value.clone(), false)),
            Operator::LtEq => self.finishes.push((value.clone(), true)),
            _ => {}
        }
    }
}

/// Whether an expression is the column, possibly converted for the comparison.
fn is_column(expr: &Expr, column: &Column, zone: &str) -> bool {
    matches!(without_cast(expr, zone), Expr::Column(found) if found == column)
}

fn without_alias(expr: &Expr) -> &Expr {
    match expr {
        Expr::Alias(alias) => without_alias(&alias.expr),
        expr => expr,
    }
}

/// The expression below casts between integers or between times, which keep the order of values.
pub(crate) fn without_cast<'a>(expr: &'a Expr, zone: &str) -> &'a Expr {
    let keeps_order = |to: &DataType| to.is_integer() || matches!(to, DataType::Timestamp(..) | DataType::Date32);
    match expr {
        Expr::Cast(cast) if keeps_order(cast.field.data_type()) => without_cast(&cast.expr, zone),
        Expr::ScalarFunction(call) => match (call.name(), call.args.as_slice()) {
            // A conversion in another zone than the session's is no cast, and would shift the bounds.
            ("timezone", [Expr::Literal(own, _), time]) if own.try_as_str() == Some(Some(zone)) => {
                without_cast(time, zone)
            }
            ("date_to_timestamp" | "timestamp_to_date", [time]) => without_cast(time, zone),
            _ => expr,
        },
        expr => expr,
    }
}

/// Whether a value depends on columns, be they of its own query or, in a subquery, of the query around it.
pub(crate) fn names_columns(expr: &Expr) -> bool {
    let names_one = |expr: &Expr| match expr {
        Expr::Column(_) | Expr::OuterReferenceColumn(..) => true,
        Expr::ScalarSubquery(subquery) => !subquery.outer_ref_columns.is_empty(),
        _ => false,
    };
    // The closure never fails.
    expr.exists(|expr| Ok(names_one(expr))).unwrap_or(true)
}
