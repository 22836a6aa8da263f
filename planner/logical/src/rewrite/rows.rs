//! Row values. Comparisons of two rows become comparisons of their columns. Rows stay rows when they are compared with
//! a subquery, and in `count(DISTINCT (a, b))`.

use datafusion::sql::sqlparser::ast::{
    BinaryOperator, DuplicateTreatment, Expr, FunctionArg, FunctionArgExpr, FunctionArguments, Query, SetExpr,
    TableFactor, UnaryOperator, Value,
};
use meridian_planner_base::error::SqlError;
use meridian_planner_syntax::calls::function_name;
use meridian_planner_syntax::output_names::HIDDEN;
use meridian_planner_syntax::statements::update_delete::as_tuple;
use meridian_planner_syntax::trees::parse_query_text;

/// Rewrites an expression with rows as operands, such as `(a, b) op (c, d)` and `(a, b) IN ((c, d), ...)`. `None` if it
/// has none.
pub(super) fn compare_rows(expr: &Expr) -> Result<Option<Expr>, SqlError> {
    match expr {
        Expr::BinaryOp { left, op, right } => match (row(left), row(right)) {
            (Some(left), Some(right)) => compare(left, op, right).map(Some),
            _ => Ok(None),
        },
        Expr::IsNull(operand) => Ok(row(operand).and_then(|columns| all(columns, Expr::IsNull))),
        Expr::IsNotNull(operand) => Ok(row(operand).and_then(|columns| all(columns, Expr::IsNotNull))),
        Expr::IsNotDistinctFrom(left, right) => Ok(same(left, right)),
        Expr::IsDistinctFrom(left, right) => Ok(same(left, right).map(not)),
        Expr::InList { expr, list, negated } => {
            let Some(left) = row(expr) else { return Ok(None) };
            let equal = |item: &Expr| match row(item) {
                Some(right) => compare(left, &BinaryOperator::Eq, right),
                None => Err(unsupported()),
            };
            let equal = list.iter().map(equal).collect::<Result<Vec<_>, _>>()?;
            let Some(found) = join(equal, &BinaryOperator::Or) else { return Err(unsupported()) };
            let found = Expr::Nested(Box::new(found));
            Ok(Some(if *negated { not(found) } else { found }))
        }
        Expr::InSubquery { expr: left, subquery, negated } => {
            let Some(columns) = row(left) else { return Ok(None) };
            if matches!(columns.first(), Some(Expr::Identifier(_) | Expr::CompoundIdentifier(_))) {
                let left = Box::new(held(columns));
                return Ok(Some(Expr::InSubquery { expr: left, subquery: subquery.clone(), negated: *negated }));
            }
            let (left, subquery) = with_constant(columns, subquery)?;
            Ok(Some(Expr::InSubquery { expr: Box::new(left), subquery: Box::new(subquery), negated: *negated }))
        }
        Expr::Function(function) if function_name(&function.name).is_some_and(|name| name == "count") => {
            let mut function = function.clone();
            let FunctionArguments::List(list) = &mut function.args else { return Ok(None) };
            let [FunctionArg::Unnamed(FunctionArgExpr::Expr(counted))] = list.args.as_mut_slice() else {
                return Ok(None);
            };
            let Some(columns) = row(counted).filter(|_| list.duplicate_treatment == Some(DuplicateTreatment::Distinct))
            else {
                return Ok(None);
            };
            *counted = held(columns);
            Ok(Some(Expr::Function(function)))
        }
        _ => Ok(None),
    }
}

/// Spells the operands of `ROW(a, b) = ROW(c, d)` without the word.
pub(super) fn spell_as_tuples(expr: &mut Expr) {
    if let Expr::BinaryOp { left, right, .. }
    | Expr::IsDistinctFrom(left, right)
    | Expr::IsNotDistinctFrom(left, right) = expr
    {
        for operand in [left, right].into_iter().filter(|operand| matches!(operand.as_ref(), Expr::Function(_))) {
            **operand = as_tuple(std::mem::replace(operand.as_mut(), Expr::Tuple(Vec::new())));
        }
    }
}

/// The condition that every column passes a test.
fn all(columns: &[Expr], test: fn(Box<Expr>) -> Expr) -> Option<Expr> {
    let tests = columns.iter().map(|column| test(Box::new(column.clone()))).collect();
    join(tests, &BinaryOperator::And).map(|all| Expr::Nested(Box::new(all)))
}

/// `IS NOT DISTINCT FROM` between two rows of equal length.
fn same(left: &Expr, right: &Expr) -> Option<Expr> {
    let (left, right) = row(left).zip(row(right)).filter(|(left, right)| left.len() == right.len())?;
    let pairs = left.iter().zip(right).map(|(l, r)| Expr::IsNotDistinctFrom(Box::new(l.clone()), Box::new(r.clone())));
    join(pairs.collect(), &BinaryOperator::And).map(|all| Expr::Nested(Box::new(all)))
}

/// A row that stays a row.
fn held(columns: &[Expr]) -> Expr {
    Expr::Struct { values: columns.to_vec(), fields: vec![] }
}

/// Converts a row to a tuple, as which DataFusion compares it with a subquery.
pub(super) fn row_of_subquery(expr: &mut Expr) {
    if let Expr::Struct { values, .. } = expr {
        *expr = Expr::Tuple(std::mem::take(values));
    }
}

/// Adds the same constant before the columns on both sides of `(a + 1, b) IN (SELECT ...)`. DataFusion recognizes a row
/// only if it begins with a column or a literal.
fn with_constant(columns: &[Expr], subquery: &Query) -> Result<(Expr, Query), SqlError> {
    let names = (0..columns.len()).map(|index| format!("\"{HIDDEN}{index}\"")).collect::<Vec<_>>().join(", ");
    let text = format!("SELECT true, {names} FROM (SELECT 1) AS \"{HIDDEN}\" ({names})");
    let mut around = parse_query_text(&text)?.as_ref().clone();
    if let SetExpr::Select(select) = around.body.as_mut()
        && let Some(TableFactor::Derived { subquery: inner, .. }) =
            select.from.first_mut().map(|from| &mut from.relation)
    {
        **inner = subquery.clone();
    }
    let constant = Expr::Value(Value::Boolean(true).with_empty_span());
    Ok((held(&[&[constant], columns].concat()), around))
}

fn not(expr: Expr) -> Expr {
    Expr::Nested(Box::new(Expr::UnaryOp { op: UnaryOperator::Not, expr: Box::new(expr) }))
}

/// The error for rows that are left after all comparisons were rewritten.
pub(super) fn unsupported() -> SqlError {
    SqlError::unsupported("row values are not supported here")
}

fn row(expr: &Expr) -> Option<&[Expr]> {
    match expr {
        Expr::Tuple(columns) => Some(columns),
        Expr::Nested(inner) => row(inner),
        _ => None,
    }
}

fn compare(left: &[Expr], op: &BinaryOperator, right: &[Expr]) -> Result<Expr, SqlError> {
    if left.len() != right.len() {
        return Err(SqlError::new("42601", "unequal number of entries in row expressions"));
    }
    if *op == BinaryOperator::Overlaps {
        return overlap(left, right);
    }
    let each = |op: &BinaryOperator| left.iter().zip(right).map(|(l, r)| binary(l, op, r)).collect::<Vec<_>>();
    let whole = match op {
        BinaryOperator::Eq => join(each(op), &BinaryOperator::And),
        BinaryOperator::NotEq => join(each(op), &BinaryOperator::Or),
        BinaryOperator::Lt | BinaryOperator::LtEq => ordered(left, &BinaryOperator::Lt, op, right),
        BinaryOperator::Gt | BinaryOperator::GtEq => ordered(left, &BinaryOperator::Gt, op, right),
        _ => None,
    };
    whole.map(|whole| Expr::Nested(Box::new(whole))).ok_or_else(unsupported)
}

/// Rewrites `(start, end) OVERLAPS (start, end)`.
fn overlap(left: &[Expr], right: &[Expr]) -> Result<Expr, SqlError> {
    if left.len() != 2 {
        return Err(SqlError::new("42601", "wrong number of parameters on left side of OVERLAPS expression"));
    }
    Ok(super::call("overlaps", [left, right].concat()))
}

/// Compares rows by order, as `a < c OR (a = c AND b <= d)`. `strict` compares all columns but the last, `op` the last.
fn ordered(left: &[Expr], strict: &BinaryOperator, op: &BinaryOperator, right: &[Expr]) -> Option<Expr> {
    let ([l, left @ ..], [r, right @ ..]) = (left, right) else { return None };
    if left.is_empty() {
        return Some(binary(l, op, r));
    }
    let rest = Expr::Nested(Box::new(ordered(left, strict, op, right)?));
    let equal = binary(&binary(l, &BinaryOperator::Eq, r), &BinaryOperator::And, &rest);
    Some(binary(&binary(l, strict, r), &BinaryOperator::Or, &Expr::Nested(Box::new(equal))))
}

fn join(parts: Vec<Expr>, op: &BinaryOperator) -> Option<Expr> {
    parts.into_iter().reduce(|left, right| binary(&left, op, &right))
}

fn binary(left: &Expr, op: &BinaryOperator, right: &Expr) -> Expr {
    Expr::BinaryOp { left: Box::new(left.clone()), op: op.clone(), right: Box::new(right.clone()) }
}
