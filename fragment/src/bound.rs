//! Bounds of a column's values, derived from a predicate. They only serve to skip data. Rows outside the bounds may
//! still be returned, so the predicate stays in the plan.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::{Arc, LazyLock};

use arrow::datatypes::{DataType, Field};
use datafusion::logical_expr::{Operator, ScalarUDF};
use datafusion::physical_expr::expressions::{BinaryExpr, Column, InListExpr, Literal};
use datafusion::physical_expr::{PhysicalExpr, ScalarFunctionExpr};
use datafusion::scalar::ScalarValue;

use crate::scan_strategy::is_exact;

/// Longest list of alternatives that row groups are checked against one by one. Of a longer list only the ends are
/// used.
pub const ALTERNATIVES_MAX: usize = 1000;

/// The function by which numerics of any size are compared. It leaves out the zeros that a number shows.
static NUMERIC_KEY: LazyLock<Arc<ScalarUDF>> =
    LazyLock::new(|| meridian_hyperfunctions::scalar_function("numeric_key").expect("numerics have keys"));

/// Both ends are inclusive. A row whose value of `column` lies outside, or is NULL, cannot satisfy the predicate.
#[derive(Clone, Debug, PartialEq)]
pub struct ScanBound {
    /// Position in the table's schema.
    pub column: usize,
    /// Ends in the column's own type; `None` for an open end. A numeric stands for all its spellings.
    pub min: Option<ScalarValue>,
    pub max: Option<ScalarValue>,
}

impl ScanBound {
    /// The bound as SQL, for EXPLAIN.
    pub(crate) fn write(&self, name: &str, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (&self.min, &self.max) {
            (Some(min), Some(max)) if min == max => write!(f, "{name} = {min}"),
            (Some(min), Some(max)) => write!(f, "{name} >= {min}, {name} <= {max}"),
            (Some(min), None) => match step_in_short(min, -1) {
                Some(below) => write!(f, "{name} > {below}"),
                None => write!(f, "{name} >= {min}"),
            },
            (None, Some(max)) => match step_in_short(max, 1) {
                Some(above) => write!(f, "{name} < {above}"),
                None => write!(f, "{name} <= {max}"),
            },
            (None, None) => write!(f, "{name}"),
        }
    }
}

/// The float next to `end`, if it is shorter to write. The predicate was then `<` or `>`, and is shown that way.
fn step_in_short(end: &ScalarValue, step: i8) -> Option<ScalarValue> {
    let next = float_neighbour(end, step)?;
    (next.to_string().len() < end.to_string().len()).then_some(next)
}

/// Bounds that every row with a true `predicate` satisfies. `positions` maps the columns of the predicate's input to
/// positions in the table's schema.
#[must_use]
pub fn bounds_of(predicate: &Arc<dyn PhysicalExpr>, positions: &[usize]) -> Vec<ScanBound> {
    let bounds = ranges(predicate).into_iter().filter_map(|(column, range)| {
        let column = *positions.get(column)?;
        Some(ScanBound { column, min: range.min, max: range.max })
    });
    bounds.collect()
}

/// The bytes that equal numerics have in common. Its equality with constants gives bounds, as that of a column does.
#[must_use]
pub fn numeric_key(column: Arc<dyn PhysicalExpr>) -> Arc<dyn PhysicalExpr> {
    let result = Arc::new(Field::new(NUMERIC_KEY.name(), DataType::Binary, true));
    Arc::new(ScalarFunctionExpr::new(
        NUMERIC_KEY.name(),
        Arc::clone(&NUMERIC_KEY),
        vec![column],
        result,
        Arc::default(),
    ))
}

/// For each column that `IN (...)` or `OR` restricts: a list of bounds, of which each matching row satisfies at least
/// one. `positions` as in [`exact_bound_of`].
pub(crate) fn any_of(predicate: &Arc<dyn PhysicalExpr>, positions: &[Option<usize>]) -> Vec<Vec<ScanBound>> {
    let mut alternatives = Vec::new();
    if !alternatives_of(predicate, &mut alternatives) || alternatives.len() < 2 {
        return Vec::new();
    }
    let list = |column: &usize| {
        let position = positions.get(*column).copied().flatten()?;
        let bound = |ranges: &Ranges| {
            let range = ranges.get(column)?;
            Some(ScanBound { column: position, min: range.min.clone(), max: range.max.clone() })
        };
        alternatives.iter().map(bound).collect::<Option<Vec<_>>>()
    };
    // A column that the first alternative does not restrict is not restricted by the predicate as a whole.
    alternatives[0].keys().filter_map(list).collect()
}

/// Collects the ranges of each alternative. Returns false when there are too many to be worth checking.
fn alternatives_of(predicate: &Arc<dyn PhysicalExpr>, found: &mut Vec<Ranges>) -> bool {
    if let Some(binary) = predicate.downcast_ref::<BinaryExpr>().filter(|binary| *binary.op() == Operator::Or) {
        return alternatives_of(binary.left(), found) && alternatives_of(binary.right(), found);
    }
    match predicate.downcast_ref::<InListExpr>().and_then(values_of) {
        Some((column, values)) if values.len() + found.len() <= ALTERNATIVES_MAX => {
            let point = |value: ScalarValue| Range { min: Some(low_end(value.clone())), max: Some(high_end(value)) };
            found.extend(values.into_iter().map(|value| Ranges::from([(column, point(value))])));
        }
        Some(_) => return false,
        None => found.push(ranges(predicate)),
    }
    found.len() <= ALTERNATIVES_MAX
}

/// The intersection of `bounds` and `more`, with one entry per column.
#[must_use]
pub(crate) fn intersect(bounds: &[ScanBound], more: Vec<ScanBound>) -> Vec<ScanBound> {
    let mut all = Ranges::new();
    for bound in bounds.iter().cloned().chain(more) {
        let range = Range { min: bound.min, max: bound.max };
        narrow(&mut all, bound.column, range);
    }
    all.into_iter().map(|(column, range)| ScanBound { column, min: range.min, max: range.max }).collect()
}

/// The bound that is equivalent to `predicate`, if there is one: a row satisfies both or neither. `positions` as in
/// [`bounds_of`], with `None` for computed columns.
pub(crate) fn exact_bound_of(predicate: &Arc<dyn PhysicalExpr>, positions: &[Option<usize>]) -> Option<ScanBound> {
    let (column, operator, value) = match predicate.downcast_ref::<BinaryExpr>() {
        Some(binary) => match (column_of(binary.left()), literal(binary.right())) {
            (Some(column), Some(value)) => (column, *binary.op(), value),
            _ => (column_of(binary.right())?, binary.op().swap()?, literal(binary.left())?),
        },
        None => {
            let list = predicate.downcast_ref::<InListExpr>().filter(|list| !list.negated())?;
            let [only] = list.list() else { return None };
            (column_of(list.expr())?, Operator::Eq, literal(only)?)
        }
    };
    let column = *positions.get(column)?.as_ref()?;
    if !is_exact(&value.data_type()) {
        return None;
    }
    let (min, max) = match operator {
        Operator::Eq => (Some(value.clone()), Some(value)),
        Operator::GtEq => (Some(value), None),
        Operator::LtEq => (None, Some(value)),
        Operator::Gt => (Some(neighbour(&value, 1)?), None),
        Operator::Lt => (None, Some(neighbour(&value, -1)?)),
        _ => return None,
    };
    Some(ScanBound { column, min, max })
}

/// The next greater or smaller value, for types that have one. It turns exclusive ends into inclusive ones.
#[must_use]
pub fn neighbour(value: &ScalarValue, step: i8) -> Option<ScalarValue> {
    Some(match value {
        ScalarValue::TimestampMicrosecond(Some(us), zone) => {
            ScalarValue::TimestampMicrosecond(Some(us.checked_add(step.into())?), zone.clone())
        }
        ScalarValue::Date32(Some(days)) => ScalarValue::Date32(Some(days.checked_add(step.into())?)),
        ScalarValue::Int64(Some(value)) => ScalarValue::Int64(Some(value.checked_add(step.into())?)),
        ScalarValue::Int32(Some(value)) => ScalarValue::Int32(Some(value.checked_add(step.into())?)),
        ScalarValue::Int16(Some(value)) => ScalarValue::Int16(Some(value.checked_add(step.into())?)),
        _ => return None,
    })
}

/// The next greater or smaller float. NaN has none. SQL sorts NaN above infinity, so infinity has no next value either.
fn float_neighbour(value: &ScalarValue, step: i8) -> Option<ScalarValue> {
    Some(match (value, step > 0) {
        (ScalarValue::Float64(Some(value)), up) if value.is_finite() => {
            ScalarValue::Float64(Some(if up { value.next_up() } else { value.next_down() }))
        }
        (ScalarValue::Float32(Some(value)), up) if value.is_finite() => {
            ScalarValue::Float32(Some(if up { value.next_up() } else { value.next_down() }))
        }
        _ => return None,
    })
}

/// The end that just excludes `value`, so that rows with it need not be read. For types without a next value, the end
/// includes it.
fn beyond(value: ScalarValue, step: i8) -> ScalarValue {
    let next = neighbour(&value, step).or_else(|| float_neighbour(&value, step));
    next.unwrap_or_else(|| if step > 0 { low_end(value) } else { high_end(value) })
}

#[derive(Clone, Default)]
struct Range {
    min: Option<ScalarValue>,
    max: Option<ScalarValue>,
}

type Ranges = BTreeMap<usize, Range>;

fn ranges(predicate: &Arc<dyn PhysicalExpr>) -> Ranges {
    if let Some(binary) = predicate.downcast_ref::<BinaryExpr>() {
        return match binary.op() {
            Operator::And => both(ranges(binary.left()), ranges(binary.right())),
            Operator::Or => either(ranges(binary.left()), &ranges(binary.right())),
            operator => comparison(binary.left(), *operator, binary.right()),
        };
    }
    predicate.downcast_ref::<InListExpr>().and_then(in_list).unwrap_or_default()
}

fn both(mut left: Ranges, right: Ranges) -> Ranges {
    for (column, range) in right {
        narrow(&mut left, column, range);
    }
    left
}

/// The hull of both sides of an `OR`. A column stays bounded only if both sides bound it.
fn either(left: Ranges, right: &Ranges) -> Ranges {
    let hull = |(column, range): (usize, Range)| {
        let other = right.get(&column)?;
        let min = range.min.zip(other.min.clone()).and_then(|(a, b)| lesser(a, b));
        let max = range.max.zip(other.max.clone()).and_then(|(a, b)| greater(a, b));
        (min.is_some() || max.is_some()).then_some((column, Range { min, max }))
    };
    left.into_iter().filter_map(hull).collect()
}

fn narrow(ranges: &mut Ranges, column: usize, range: Range) {
    let known = ranges.entry(column).or_default();
    known.min = match (known.min.take(), range.min) {
        (Some(a), Some(b)) => greater(a.clone(), b).or(Some(a)),
        (a, b) => a.or(b),
    };
    known.max = match (known.max.take(), range.max) {
        (Some(a), Some(b)) => lesser(a.clone(), b).or(Some(a)),
        (a, b) => a.or(b),
    };
}

fn lesser(a: ScalarValue, b: ScalarValue) -> Option<ScalarValue> {
    a.partial_cmp(&b).map(|order| if order.is_le() { a } else { b })
}

fn greater(a: ScalarValue, b: ScalarValue) -> Option<ScalarValue> {
    a.partial_cmp(&b).map(|order| if order.is_ge() { a } else { b })
}

fn comparison(left: &Arc<dyn PhysicalExpr>, operator: Operator, right: &Arc<dyn PhysicalExpr>) -> Ranges {
    let numeric = |key, value| Some((numeric_column_of(key)?, numeric_of(literal(value)?)?));
    if let Some((column, value)) =
        numeric(left, right).or_else(|| numeric(right, left)).filter(|_| operator == Operator::Eq)
    {
        return Ranges::from([(column, Range { min: Some(value.clone()), max: Some(value) })]);
    }
    let (column, operator, value) = match (column_of(left), literal(right), column_of(right), literal(left)) {
        (Some(column), Some(value), _, _) => (column, operator, value),
        (_, _, Some(column), Some(value)) => match operator.swap() {
            Some(operator) => (column, operator, value),
            None => return Ranges::new(),
        },
        _ => return Ranges::new(),
    };
    let range = match operator {
        Operator::Eq => Range { min: Some(low_end(value.clone())), max: Some(high_end(value)) },
        Operator::Gt => Range { min: Some(beyond(value, 1)), max: None },
        Operator::GtEq => Range { min: Some(low_end(value)), max: None },
        Operator::Lt => Range { min: None, max: Some(beyond(value, -1)) },
        Operator::LtEq => Range { min: None, max: Some(high_end(value)) },
        _ => return Ranges::new(),
    };
    Ranges::from([(column, range)])
}

fn in_list(expr: &InListExpr) -> Option<Ranges> {
    let (column, values) = values_of(expr)?;
    let mut values = values.into_iter();
    let first = values.next()?;
    let (mut min, mut max) = (first.clone(), first);
    for value in values {
        min = lesser(min, value.clone())?;
        max = greater(max, value)?;
    }
    Some(Ranges::from([(column, Range { min: Some(low_end(min)), max: Some(high_end(max)) })]))
}

/// The column and the constants of an `IN` list. NULL is left out, since nothing equals it.
fn values_of(expr: &InListExpr) -> Option<(usize, Vec<ScalarValue>)> {
    let numeric = numeric_column_of(expr.expr());
    let column = column_of(expr.expr()).or(numeric).filter(|_| !expr.negated())?;
    let value = |item: &Arc<dyn PhysicalExpr>| item.downcast_ref::<Literal>().map(|literal| literal.value().clone());
    let values = expr.list().iter().map(value).collect::<Option<Vec<_>>>()?;
    let values = values.into_iter().filter(|value| !value.is_null());
    Some((column, if numeric.is_some() { values.map(numeric_of).collect::<Option<_>>()? } else { values.collect() }))
}

/// The column whose [`numeric_key`] an expression is.
pub(crate) fn numeric_column_of(expr: &Arc<dyn PhysicalExpr>) -> Option<usize> {
    let call = expr.downcast_ref::<ScalarFunctionExpr>().filter(|call| call.fun() == NUMERIC_KEY.as_ref())?;
    column_of(call.args().first()?)
}

/// The numeric with this key that shows no further zeros.
fn numeric_of(key: ScalarValue) -> Option<ScalarValue> {
    if let ScalarValue::Binary(key) = key { Some(ScalarValue::LargeBinary(key)) } else { None }
}

fn column_of(expr: &Arc<dyn PhysicalExpr>) -> Option<usize> {
    expr.downcast_ref::<Column>().map(Column::index)
}

fn literal(expr: &Arc<dyn PhysicalExpr>) -> Option<ScalarValue> {
    expr.downcast_ref::<Literal>().map(Literal::value).filter(|value| !value.is_null()).cloned()
}

fn low_end(value: ScalarValue) -> ScalarValue {
    with_zero(value, -0.0)
}

fn high_end(value: ScalarValue) -> ScalarValue {
    with_zero(value, 0.0)
}

/// Replaces an end of zero by the zero of the given sign. SQL treats 0.0 and -0.0 as equal, so the end must include
/// both.
fn with_zero(value: ScalarValue, zero: f32) -> ScalarValue {
    match value {
        ScalarValue::Float64(Some(0.0)) => ScalarValue::Float64(Some(f64::from(zero))),
        ScalarValue::Float32(Some(0.0)) => ScalarValue::Float32(Some(zero)),
        value => value,
    }
}

#[cfg(test)]
mod tests {
    use arrow::datatypes::{DataType, Field, Schema};
    use datafusion::physical_expr::expressions::{binary, col, in_list, lit};

    use super::*;

    fn schema() -> Schema {
        Schema::new(vec![Field::new("a", DataType::Int64, true), Field::new("b", DataType::Float64, true)])
    }

    fn compare(
        column: &str,
        operator: Operator,
        value: impl datafusion::logical_expr::Literal,
    ) -> Arc<dyn PhysicalExpr> {
        binary(col(column, &schema()).unwrap(), operator, lit(value), &schema()).unwrap()
    }

    fn join(left: Arc<dyn PhysicalExpr>, operator: Operator, right: Arc<dyn PhysicalExpr>) -> Arc<dyn PhysicalExpr> {
        binary(left, operator, right, &schema()).unwrap()
    }

    fn check(predicate: &Arc<dyn PhysicalExpr>, expected: &[(usize, Option<i64>, Option<i64>)]) {
        let int = |value: Option<i64>| value.map(|value| ScalarValue::Int64(Some(value)));
        let expected: Vec<_> = expected
            .iter()
            .map(|(column, min, max)| ScanBound { column: *column, min: int(*min), max: int(*max) })
            .collect();
        // The predicate's column 0 is the table's column 3.
        assert_eq!(bounds_of(predicate, &[3, 4]), expected, "{predicate}");
    }

    #[test]
    fn comparisons_bound_their_column() {
        check(&compare("a", Operator::Gt, 5i64), &[(3, Some(6), None)]);
        check(&compare("a", Operator::LtEq, 5i64), &[(3, None, Some(5))]);
        check(&compare("a", Operator::NotEq, 5i64), &[]);
        let turned = binary(lit(5i64), Operator::Gt, col("a", &schema()).unwrap(), &schema()).unwrap();
        check(&turned, &[(3, None, Some(4))]);
        check(&compare("a", Operator::Gt, i64::MAX), &[(3, Some(i64::MAX), None)]);
        check(&compare("a", Operator::Eq, ScalarValue::Int64(None)), &[]);
    }

    #[test]
    fn alternatives_are_told_apart() {
        type Ends = (usize, Option<i64>, Option<i64>);
        let points = |predicate: &Arc<dyn PhysicalExpr>| -> Vec<Vec<Ends>> {
            let end = |end: &Option<ScalarValue>| match end {
                Some(ScalarValue::Int64(value)) => *value,
                _ => None,
            };
            let bound = |bound: &ScanBound| (bound.column, end(&bound.min), end(&bound.max));
            any_of(predicate, &[Some(3), Some(7)]).iter().map(|list| list.iter().map(bound).collect()).collect()
        };
        let equals = |value: i64| compare("a", Operator::Eq, value);
        let point = |value| (3, Some(value), Some(value));
        let list = in_list(col("a", &schema()).unwrap(), vec![lit(4i64), lit(9i64)], &false, &schema()).unwrap();
        assert_eq!(points(&list), [vec![point(4), point(9)]]);
        let three = join(join(equals(4), Operator::Or, list), Operator::Or, compare("a", Operator::Gt, 20i64));
        assert_eq!(points(&three), [vec![point(4), point(4), point(9), (3, Some(21), None)]]);
        let with_other = join(equals(4), Operator::Or, compare("b", Operator::Eq, 1.0f64));
        assert!(points(&with_other).is_empty(), "the second alternative says nothing of the first column");
        let both = join(join(equals(4), Operator::And, compare("b", Operator::Gt, 1.0f64)), Operator::Or, equals(6));
        assert_eq!(points(&both), [vec![point(4), point(6)]]);
        assert!(points(&equals(4)).is_empty(), "a bound says that already");
        let many = (0..2000i64).map(lit).collect();
        let many = in_list(col("a", &schema()).unwrap(), many, &false, &schema()).unwrap();
        assert!(points(&many).is_empty());
    }

    #[test]
    fn floats_next_to_an_end_that_is_left_out_are_let_in() {
        let ends = |operator, value: f64| {
            let bounds = bounds_of(&compare("b", operator, value), &[3, 7]);
            let [bound] = &bounds[..] else { panic!("{bounds:?}") };
            let text = BoundDisplay(bound).to_string();
            let end = |end: &Option<ScalarValue>| match end {
                Some(ScalarValue::Float64(Some(value))) => Some(value.to_bits()),
                _ => None,
            };
            (end(&bound.min), end(&bound.max), text)
        };
        let only_min = |value: f64, text: &str| (Some(value.to_bits()), None, text.to_owned());
        assert_eq!(ends(Operator::Gt, 90.0), only_min(90.0_f64.next_up(), "b > 90"));
        assert_eq!(ends(Operator::GtEq, 90.0), only_min(90.0, "b >= 90"));
        assert_eq!(ends(Operator::Lt, 0.3), (None, Some(0.3_f64.next_down().to_bits()), "b < 0.3".to_owned()));
        for zero in [0.0, -0.0] {
            assert_eq!(ends(Operator::Gt, zero).0, Some(1));
            assert_eq!(ends(Operator::GtEq, zero).0, Some((-0.0_f64).to_bits()));
            assert_eq!(ends(Operator::Lt, zero).1, Some((-f64::from_bits(1)).to_bits()));
        }
        assert_eq!(ends(Operator::Gt, f64::INFINITY).0, Some(f64::INFINITY.to_bits()));
        assert_eq!(ends(Operator::Lt, f64::NAN).1, Some(f64::NAN.to_bits()));
    }

    struct BoundDisplay<'a>(&'a ScanBound);

    impl fmt::Display for BoundDisplay<'_> {
        fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
            self.0.write("b", f)
        }
    }

    #[test]
    fn and_narrows_and_or_widens() {
        let low = || compare("a", Operator::GtEq, 5i64);
        let high = || compare("a", Operator::Lt, 9i64);
        check(&join(low(), Operator::And, high()), &[(3, Some(5), Some(8))]);
        check(&join(low(), Operator::Or, high()), &[]);
        let two = join(compare("a", Operator::Eq, 2i64), Operator::Or, compare("a", Operator::Eq, 7i64));
        check(&two, &[(3, Some(2), Some(7))]);
        check(&join(two, Operator::And, low()), &[(3, Some(5), Some(7))]);
        check(&join(low(), Operator::Or, compare("b", Operator::Eq, 1.0f64)), &[]);
    }

    #[test]
    fn a_list_is_bounded_by_its_ends() {
        let list = |values: Vec<ScalarValue>, negated| {
            let values = values.into_iter().map(lit).collect();
            in_list(col("a", &schema()).unwrap(), values, &negated, &schema()).unwrap()
        };
        let int = |value: i64| ScalarValue::Int64(Some(value));
        check(&list(vec![int(4), int(1), int(9)], false), &[(3, Some(1), Some(9))]);
        check(&list(vec![int(4), int(1)], true), &[]);
        check(&list(vec![int(4), ScalarValue::Int64(None), int(7)], false), &[(3, Some(4), Some(7))]);
        check(&list(vec![ScalarValue::Int64(None)], false), &[]);
    }

    #[test]
    fn a_bound_is_exact_when_it_says_no_less_than_the_predicate() {
        let check = |predicate: &Arc<dyn PhysicalExpr>, expected: Option<(Option<i64>, Option<i64>)>| {
            let int = |value: Option<i64>| value.map(|value| ScalarValue::Int64(Some(value)));
            let expected = expected.map(|(min, max)| ScanBound { column: 3, min: int(min), max: int(max) });
            assert_eq!(exact_bound_of(predicate, &[Some(3), Some(4)]), expected, "{predicate}");
        };
        check(&compare("a", Operator::Gt, 5i64), Some((Some(6), None)));
        check(&compare("a", Operator::Lt, 5i64), Some((None, Some(4))));
        check(&compare("a", Operator::Eq, 5i64), Some((Some(5), Some(5))));
        check(&compare("a", Operator::Gt, i64::MAX), None);
        check(&compare("a", Operator::NotEq, 5i64), None);
        check(&compare("b", Operator::GtEq, 5.0f64), None);
        let turned = binary(lit(5i64), Operator::GtEq, col("a", &schema()).unwrap(), &schema()).unwrap();
        check(&turned, Some((None, Some(5))));
        let two = join(compare("a", Operator::Eq, 2i64), Operator::Or, compare("a", Operator::Eq, 7i64));
        check(&two, None);
        assert_eq!(exact_bound_of(&compare("a", Operator::Eq, 5i64), &[None]), None);
    }

    #[test]
    fn both_zeros_lie_within_a_bound_at_zero() {
        let bounds = bounds_of(&compare("b", Operator::Eq, -0.0f64), &[0, 1]);
        let sign = |value: &Option<ScalarValue>| match value {
            Some(ScalarValue::Float64(Some(value))) => value.is_sign_negative(),
            other => panic!("{other:?}"),
        };
        assert!(sign(&bounds[0].min) && !sign(&bounds[0].max));
    }
}
