//! Fills the gaps of queries that group by `time_bucket_gapfill`. The aggregate groups by an ordinary `time_bucket`, so
//! that it runs where it always does. Above it, and above HAVING, an operator adds the missing rows:
//!
//! ```text
//! SELECT time_bucket_gapfill('1 day', t) AS day, k, locf(avg(v)) FROM m WHERE t >= a AND t < b GROUP BY day, k
//!
//! Projection: day, k, filled
//!   GapFill: day, k, avg(v), filled
//!     Projection: day, k, avg(v), avg(v) AS value
//!       Aggregate: time_bucket('1 day', t) AS day, k, avg(v)
//!     Projection: '1 day', a, b
//! ```
//!
//! Values that `interpolate` looks up outside of the range are columns of one of the two inputs.

use std::sync::Arc;

use arrow::datatypes::DataType;
use datafusion::common::{Column, DFSchema, ScalarValue};
use datafusion::logical_expr::{Expr, ExprSchemable, Extension, LogicalPlan, lit, when};
use meridian_fragment::gap_fill::{FillBound, FillLookup, FillMethod, GapFillSpec};
use meridian_planner_base::error::SqlError;
use meridian_planner_binder::registry::SpecialFunction;
use meridian_planner_binder::tree::{self, BoundGroupBy, BoundQuery, ExprKind, ResolvedCall};
use meridian_planner_binder::types::{ExprType, TypeCategory};
use meridian_proto::sqlstate::INVALID_PARAMETER_VALUE;

use super::calls::bucket_arguments;
use super::{LoweredExpr, QueryLowering, Result, lost, one_row};
use crate::gap_filling::bounds::{GapFillBounds, names_columns, without_cast};
use crate::gap_filling::node::GapFill;

const BOUNDS_HINT: &str = "Specify start and finish as arguments or in the WHERE clause.";

/// A gap filling while its inputs are collected.
pub(super) struct GapFillBuilder {
    /// The key that is the bucket.
    key: usize,
    settings: Vec<LoweredExpr>,
    /// The columns that follow those of the aggregate.
    values: Vec<LoweredExpr>,
    /// The names of the filled columns.
    names: Vec<String>,
    filling: GapFillSpec,
}

impl QueryLowering<'_> {
    /// Finds the width and the bounds, before the rows of `input` are grouped. `None` if the query fills no gaps.
    pub(super) fn gaps(
        &mut self,
        query: &BoundQuery,
        groups: &BoundGroupBy,
        input: &LogicalPlan,
    ) -> Result<Option<GapFillBuilder>> {
        let Some((key, call)) = bucket_of(query, groups)? else { return Ok(None) };
        let (mut values, count) = (self.values(&call.arguments)?, bucket_arguments(call));
        let mut given = values.split_off(count).into_iter().map(|bound| Some(bound).filter(|bound| !bound.is_null()));
        let (start, finish, time) = (given.next().flatten(), given.next().flatten(), values.remove(1));
        let mut settings =
            ["bucket_width", "timezone"].into_iter().zip(values).map(simple).collect::<Result<Vec<_>>>()?;
        let zone = self.zone();
        let found = match without_cast(&time.expr, &zone) {
            _ if start.is_some() && finish.is_some() => GapFillBounds::default(),
            Expr::Column(column) => GapFillBounds::find(column, input, &zone),
            _ => {
                let message = "invalid time_bucket_gapfill argument: ts needs to refer to a single column if no start or \
                               finish is supplied";
                return Err(invalid_parameter(message).with_hint(BOUNDS_HINT));
            }
        };
        let starts = self.bounds(("start", start), found.starts, &time, &mut settings)?;
        let finishes = self.bounds(("finish", finish), found.finishes, &time, &mut settings)?;
        let (groups, keys, filled) = Default::default();
        let filling = GapFillSpec {
            columns: 0,
            time: 0,
            groups,
            keys,
            filled,
            has_zone: count > 2,
            starts,
            finishes,
            presence: None,
        };
        Ok(Some(GapFillBuilder { key, settings, values: Vec::new(), names: Vec::new(), filling }))
    }

    /// Adds the argument to the settings, or else the values that the conditions have.
    fn bounds(
        &mut self,
        (name, argument): (&str, Option<LoweredExpr>),
        found: Vec<(Expr, bool)>,
        time: &LoweredExpr,
        settings: &mut Vec<LoweredExpr>,
    ) -> Result<Vec<FillBound>> {
        let typed = |(expr, is_after): (Expr, bool)| {
            Ok((LoweredExpr::new(expr.clone(), expr.get_type(&DFSchema::empty())?), is_after))
        };
        let values = match argument {
            Some(argument) => vec![(simple((name, argument))?, false)],
            None => found.into_iter().map(typed).collect::<Result<_>>()?,
        };
        if values.is_empty() && !self.statement.is_described {
            let message = format!("missing time_bucket_gapfill argument: could not infer {name} from WHERE clause");
            return Err(invalid_parameter(message).with_hint(BOUNDS_HINT));
        }
        let bound = |(value, is_after): (LoweredExpr, bool)| {
            settings.push(self.represent(value, &time.data_type)?);
            Ok(FillBound { setting: settings.len() - 1, is_after })
        };
        values.into_iter().map(bound).collect()
    }

    /// `keys` has, for each key of the groups, the column that tells groups apart and the one that shows its value.
    pub(super) fn fill_gaps(
        &mut self,
        rows: LogicalPlan,
        mut gaps: GapFillBuilder,
        query: &BoundQuery,
        keys: &[[LoweredExpr; 2]],
    ) -> Result<LogicalPlan> {
        if self.statement.generic.is_some() {
            return Err(SqlError::unsupported("the plan fills gaps"));
        }
        let schema = Arc::clone(rows.schema());
        let place =
            |value: &LoweredExpr| value.expr.try_as_col().and_then(|column| schema.maybe_index_of_column(column));
        let place = |value: &LoweredExpr| place(value).ok_or_else(|| lost("a key"));
        (gaps.filling.columns, gaps.filling.time) = (schema.fields().len(), place(&keys[gaps.key][0])?);
        for [key, shown] in keys {
            let (key, shown) = (place(key)?, place(shown)?);
            if key != gaps.filling.time && !gaps.filling.keys.contains(&key) {
                gaps.filling.keys.push(key);
                gaps.filling.groups.extend([key].into_iter().chain((shown != key).then_some(shown)));
            }
        }
        let (time, mut filled) =
            (&query.groups.as_ref().ok_or_else(|| lost("a key"))?.keys[gaps.key].value_type, Vec::new());
        for expr in fills_of(query)? {
            filled.push((expr.clone(), self.note_fill(expr, &mut gaps, time)?));
        }
        self.frame().computed.extend(filled);
        let rows = self.extend(rows, "value", gaps.values)?.plan;
        let settings = self.extend(one_row(), "setting", gaps.settings)?.plan;
        Ok(LogicalPlan::Extension(Extension {
            node: Arc::new(GapFill::try_new(rows, settings, gaps.filling, &gaps.names)?),
        }))
    }

    /// Adds the inputs of a call of `locf` or `interpolate`, and returns its result.
    fn note_fill(&mut self, expr: &tree::BoundExpr, gaps: &mut GapFillBuilder, time: &ExprType) -> Result<LoweredExpr> {
        let ExprKind::Call(call) = &expr.node else { return Err(lost("a call")) };
        let mut values = self.values(&call.arguments)?;
        self.align_polymorphic(call, &mut values)?;
        let (value, data_type) = (gaps.filling.columns + gaps.values.len(), values[0].data_type.clone());
        gaps.values.push(values[0].clone());
        let filled = if call.function.special() == Some(SpecialFunction::Locf) {
            let null_is_missing = match values.get(2).map(LoweredExpr::literal) {
                None => false,
                Some(Some(ScalarValue::Boolean(flag))) => *flag == Some(true),
                _ => {
                    return Err(SqlError::unsupported(
                        "invalid locf argument: treat_null_as_missing must be a BOOL literal",
                    ));
                }
            };
            if let Some(lookup) = values.get(1).filter(|lookup| lookup.literal().is_none()) {
                let last = self.filled(gaps, FillMethod::Last { value, before: None, null_is_missing }, data_type);
                return self.or_looked_up(gaps, [&values[0], &last, lookup], null_is_missing);
            }
            FillMethod::Last { value, before: gaps.look_up(values.get(1)), null_is_missing }
        } else {
            call.arguments[1..]
                .iter()
                .filter(|record| !record.is_null())
                .try_for_each(|record| check_record(&record.value_type, time, &expr.value_type))?;
            FillMethod::Line { value, before: gaps.look_up(values.get(1)), after: gaps.look_up(values.get(2)) }
        };
        Ok(self.filled(gaps, filled, data_type))
    }

    fn filled(&mut self, gaps: &mut GapFillBuilder, filled: FillMethod, data_type: DataType) -> LoweredExpr {
        let name = self.name("filled");
        gaps.filling.filled.push(filled);
        gaps.names.push(name.clone());
        self.column(Column::new_unqualified(name), data_type)
    }

    /// Computes the lookup of `locf` above the operator, so that it fails only where a gap needs it. A second column
    /// is filled by the same rules to find those gaps.
    fn or_looked_up(
        &mut self,
        gaps: &mut GapFillBuilder,
        values: [&LoweredExpr; 3],
        null_is_missing: bool,
    ) -> Result<LoweredExpr> {
        let [given, last, lookup] = values;
        let value = gaps.filling.columns + gaps.values.len();
        gaps.values
            .push(LoweredExpr::new(when(given.expr.clone().is_not_null(), lit(false)).end()?, DataType::Boolean));
        let before = gaps.look_up(Some(&LoweredExpr::constant(true)));
        let is_needed = self.filled(gaps, FillMethod::Last { value, before, null_is_missing }, DataType::Boolean);
        let lookup = self.represent(lookup.clone(), &last.data_type)?;
        Ok(LoweredExpr::new(when(is_needed.expr, lookup.expr).otherwise(last.expr.clone())?, last.data_type.clone()))
    }
}

impl GapFillBuilder {
    /// Notes a value from outside of the range; `None` for NULL.
    fn look_up(&mut self, value: Option<&LoweredExpr>) -> Option<FillLookup> {
        let value = value.filter(|value| !value.is_null())?.clone();
        Some(if names_columns(&value.expr) {
            self.values.push(value);
            FillLookup::Row(self.filling.columns + self.values.len() - 1)
        } else {
            self.settings.push(value);
            FillLookup::Setting(self.settings.len() - 1)
        })
    }
}

/// The calls of these functions in an expression, outside of subqueries.
fn calls_in<'e>(expr: &'e tree::BoundExpr, specials: &[SpecialFunction], found: &mut Vec<&'e tree::BoundExpr>) {
    if matches!(&expr.node, ExprKind::Call(call) if call.function.special().is_some_and(|special| specials.contains(&special)))
    {
        found.push(expr);
    }
    expr.operands().into_iter().for_each(|operand| calls_in(operand, specials, found));
}

fn calls_among<'e>(
    exprs: impl IntoIterator<Item = &'e tree::BoundExpr>,
    specials: &[SpecialFunction],
) -> Vec<&'e tree::BoundExpr> {
    let mut found = Vec::new();
    exprs.into_iter().for_each(|expr| calls_in(expr, specials, &mut found));
    found
}

/// The key that is a call of `time_bucket_gapfill`.
fn bucket_of<'q>(query: &'q BoundQuery, groups: &'q BoundGroupBy) -> Result<Option<(usize, &'q ResolvedCall)>> {
    let in_keys = calls_among(&groups.keys, &[SpecialFunction::GapFill]);
    let selected = calls_among(&query.targets[..query.names.len()], &[SpecialFunction::GapFill]);
    if in_keys.is_empty() && selected.is_empty() {
        return Ok(None);
    }
    if in_keys.len() > 1 || selected.len() > 1 {
        return Err(SqlError::unsupported("multiple time_bucket_gapfill calls not allowed"));
    }
    let key = groups.keys.iter().position(|key| in_keys.contains(&key)).filter(|_| groups.sets.len() == 1);
    match key.map(|key| (key, &groups.keys[key].node)) {
        Some((key, ExprKind::Call(call))) => Ok(Some((key, call))),
        _ => Err(invalid_parameter("no top level time_bucket_gapfill in group by clause")),
    }
}

/// The distinct calls of `locf` and `interpolate`.
fn fills_of(query: &BoundQuery) -> Result<Vec<&tree::BoundExpr>> {
    const FILLS: [SpecialFunction; 2] = [SpecialFunction::Locf, SpecialFunction::Interpolate];
    let name = |expr: &tree::BoundExpr| {
        if let ExprKind::Call(call) = &expr.node { call.function.name.clone() } else { String::new() }
    };
    if let Some(fill) = calls_among(query.aggregates.iter().flat_map(tree::BoundAggregate::expressions), &FILLS).first()
    {
        return Err(SqlError::unsupported(format!("aggregate functions must be below {}", name(fill))));
    }
    let later = query.targets.iter().chain(&query.sets).chain(&query.qualify);
    let mut fills = Vec::new();
    for fill in calls_among(later.chain(query.windows.iter().flat_map(tree::BoundWindow::expressions)), &FILLS) {
        if !calls_among(fill.operands(), &FILLS).is_empty() {
            return Err(SqlError::unsupported(
                "multiple interpolate/locf function calls per resultset column not supported",
            ));
        }
        if fill.any(&mut |part, depth| depth == 0 && matches!(part.node, ExprKind::Window(_) | ExprKind::Set(_))) {
            return Err(SqlError::unsupported(format!("window functions must not be below {}", name(fill))));
        }
        fills.extend((!fills.contains(&fill)).then_some(fill));
    }
    Ok(fills)
}

/// Rejects a record whose types do not fit. Integers and floats may have any width.
fn check_record(record: &ExprType, time: &ExprType, value: &ExprType) -> Result<()> {
    let fields = if let ExprType::Record(record) = record { record.fields.as_slice() } else { &[] };
    if fields.len() != 2 {
        return Err(invalid_parameter("interpolate RECORD arguments must have 2 elements"));
    }
    for (field, (place, used, wanted)) in
        fields.iter().zip([("first", "timestamp", time), ("second", "interpolate", value)])
    {
        let given = &field.value_type;
        if given != wanted
            && !(given.is_integer() && wanted.is_integer())
            && !(given.category() == TypeCategory::Number && wanted.is_float())
        {
            let message = format!("{place} argument of interpolate returned record must match used {used} datatype");
            return Err(invalid_parameter(message)
                .with_detail(format!("Returned type {given} does not match expected type {wanted}.")));
        }
    }
    Ok(())
}

fn simple((name, value): (&str, LoweredExpr)) -> Result<LoweredExpr> {
    let message = || format!("invalid time_bucket_gapfill argument: {name} must be a simple expression");
    if names_columns(&value.expr) { Err(invalid_parameter(message())) } else { Ok(value) }
}

fn invalid_parameter(message: impl Into<String>) -> SqlError {
    SqlError::new(INVALID_PARAMETER_VALUE, message)
}
