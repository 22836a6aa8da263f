//! Fills the gaps of queries that group by `time_bucket_gapfill`. The aggregate groups by an ordinary `time_bucket`, so
//! that it runs where it always does. Above it, and above HAVING, an operator adds the missing rows:
//!
//! ```text
//! SELECT time_bucket_gapfill('1 day', t) AS day, k, locf(avg(v)) FROM m WHERE t >= a AND t < b GROUP BY day, k
//!
//! Projection: day, k, filled_0
//!   GapFill: day, k, avg(v), filled_0
//!     Projection: day, k, avg(v), avg(v) AS value_0
//!       Aggregate: time_bucket('1 day', t) AS day, k, avg(v)
//!     Projection: '1 day', a, b
//! ```
//!
//! Values that `locf` and `interpolate` look up outside of the range are columns of one of the two inputs.

mod bounds;
mod node;
pub mod physical;

use std::sync::Arc;

use arrow::datatypes::DataType;
use datafusion::common::config::ConfigOptions;
use datafusion::common::tree_node::{Transformed, TransformedResult, TreeNodeRecursion};
use datafusion::common::{Column, DFSchema, DataFusionError, Result, ScalarValue};
use datafusion::logical_expr::expr::{Cast, ScalarFunction};
use datafusion::logical_expr::expr_rewriter::NamePreserver;
use datafusion::logical_expr::utils::merge_schema;
use datafusion::logical_expr::{Aggregate, Distinct, Expr, ExprSchemable, Extension, LogicalPlan, LogicalPlanBuilder};
use datafusion::optimizer::AnalyzerRule;
use meridian_fragment::gap_fill::{Bound, Filled, Filling, Lookup};
use meridian_fragment::{PlanWalk, TreeWalk};
use meridian_hyperfunctions::gaps::{GAPFILL, INTERPOLATE, LOCF};
use meridian_planner_base::error::SqlError;
use meridian_planner_base::errors::external;
use meridian_planner_syntax::output_names::HIDDEN;
use meridian_proto::SqlType;
use meridian_proto::sqlstate::INVALID_PARAMETER_VALUE;

use self::bounds::{Bounds, without_cast};
pub(crate) use self::node::GapFill;
use crate::functions::called;
use crate::types::comparisons::base_name;
use crate::types::keys::Key;

/// Runs after types were coerced, so that the types of all bounds are final. It runs before subqueries become joins,
/// since bounds and looked-up values may be subqueries.
#[derive(Debug)]
pub(crate) struct GapFilling;

impl AnalyzerRule for GapFilling {
    fn name(&self) -> &str {
        "gap_filling"
    }

    fn analyze(&self, plan: LogicalPlan, _config: &ConfigOptions) -> Result<LogicalPlan> {
        let mut has_gaps = false;
        plan.apply_nested(|plan| {
            has_gaps |= count(plan, &[GAPFILL])? > 0;
            Ok(if has_gaps { TreeNodeRecursion::Stop } else { TreeNodeRecursion::Continue })
        })?;
        if !has_gaps {
            return Ok(plan);
        }
        let filled = plan.transform_down_nested(fill).data()?;
        filled.transform_up_nested(without_gaps).data()
    }
}

/// Fills the gaps of a SELECT. Other operators stay as they are.
fn fill(plan: LogicalPlan) -> Result<Transformed<LogicalPlan>> {
    if let LogicalPlan::Sort(sort) = &plan
        && count(&plan, &[LOCF, INTERPOLATE])? > 0
        && aggregate_below(&sort.input).is_some()
    {
        return Err(unsupported("locf and interpolate in ORDER BY must also be in the select list"));
    }
    let Some(aggregate) = aggregate_of(&plan).cloned() else { return Ok(Transformed::no(plan)) };
    let in_groups = aggregate.group_expr.iter().map(|group| count_in(group, &[GAPFILL])).sum::<Result<usize>>()?;
    if in_groups == 0 && count(&plan, &[GAPFILL])? == 0 {
        return Ok(Transformed::no(plan));
    }
    let is_call = |group: &Expr| call_of(group, GAPFILL).is_some();
    let place = aggregate.group_expr.iter().position(is_call).filter(|_| in_groups > 0);
    let several = || unsupported("multiple time_bucket_gapfill calls not allowed");
    if in_groups > 1 {
        return Err(several());
    }
    let Some(place) = place else { return Err(refused("no top level time_bucket_gapfill in group by clause")) };
    let selected = match &plan {
        LogicalPlan::Projection(projection) => projection.expr.as_slice(),
        LogicalPlan::Distinct(Distinct::On(on)) => on.select_expr.as_slice(),
        _ => &[],
    };
    let time = Column::from(aggregate.schema.qualified_field(place));
    if selected.iter().filter(|expr| expr.column_refs().contains(&time)).count() > 1 {
        return Err(several());
    }
    for function in &aggregate.aggr_expr {
        for name in [LOCF, INTERPOLATE] {
            if count_in(function, &[name])? > 0 {
                return Err(unsupported(format!("aggregate functions must be below {name}")));
            }
        }
    }
    Select::new(&aggregate, place)?.fill(plan).map(Transformed::yes)
}

/// The aggregate of a SELECT, which is given by its uppermost operator.
fn aggregate_of(plan: &LogicalPlan) -> Option<&Aggregate> {
    let mut below = match plan {
        LogicalPlan::Projection(projection) => &projection.input,
        LogicalPlan::Distinct(Distinct::On(on)) => &on.input,
        _ => return None,
    };
    loop {
        below = match below.as_ref() {
            LogicalPlan::Window(window) => &window.input,
            LogicalPlan::Filter(filter) => &filter.input,
            LogicalPlan::Aggregate(aggregate) => return Some(aggregate),
            _ => return None,
        }
    }
}

fn aggregate_below(plan: &LogicalPlan) -> Option<&Aggregate> {
    match plan {
        LogicalPlan::Distinct(Distinct::All(input)) => aggregate_of(input),
        plan => aggregate_of(plan),
    }
}

/// A SELECT that fills gaps, while its plan is rewritten.
struct Select {
    /// The aggregate by `time_bucket`. Its columns have the same names as before.
    aggregate: LogicalPlan,
    columns: Vec<Expr>,
    filling: Filling,
    settings: Vec<Expr>,
    /// Calls of `locf` and `interpolate`, with the names of the columns that replace them.
    calls: Vec<(Expr, String)>,
    time_type: DataType,
}

impl Select {
    fn new(aggregate: &Aggregate, time: usize) -> Result<Self> {
        let input = aggregate.input.schema();
        let Some(call) = call_of(&aggregate.group_expr[time], GAPFILL) else {
            return Err(refused("no top level time_bucket_gapfill in group by clause"));
        };
        let call = Call::of(call, input)?;
        let mut groups = aggregate.group_expr.clone();
        let (qualifier, field) = aggregate.schema.qualified_field(time);
        groups[time] = call.time_bucket()?.alias_qualified(qualifier.cloned(), field.name());
        let time_type = field.data_type().clone();
        let (settings, has_zone, starts, finishes) = call.settings(&aggregate.input, &time_type)?;
        let group_count = groups.len();
        let aggregate = Aggregate::try_new(Arc::clone(&aggregate.input), groups, aggregate.aggr_expr.clone())?;
        let schema = Arc::clone(&aggregate.schema);
        let mut columns: Vec<Expr> = schema.columns().into_iter().map(Expr::Column).collect();
        let groups: Vec<usize> = (0..group_count).filter(|group| *group != time).collect();
        let mut keys = groups.clone();
        for (place, group) in keys.iter_mut().zip(&groups) {
            // Equal values may differ in their bytes, and each bucket shows another one.
            if let Some(key) = Key::find(&columns[*group], &schema)? {
                *place = columns.len();
                columns.push(key.of(columns[*group].clone())?.alias(hidden("key", *group)));
            }
        }
        let columns_count = schema.fields().len();
        let filling =
            Filling { columns: columns_count, time, groups, keys, filled: Vec::new(), has_zone, starts, finishes };
        let aggregate = LogicalPlan::Aggregate(aggregate);
        Ok(Self { aggregate, columns, filling, settings, calls: Vec::new(), time_type })
    }

    /// Puts the operator that fills gaps below `plan`, its windows and their conditions.
    fn fill(mut self, plan: LogicalPlan) -> Result<LogicalPlan> {
        let mut above = Vec::new();
        let mut below = plan;
        while !matches!(below, LogicalPlan::Aggregate(_)) {
            let Some(input) = below.inputs().first().map(|input| (*input).clone()) else {
                return Err(DataFusionError::Internal("the aggregate was lost".to_owned()));
            };
            above.push(std::mem::replace(&mut below, input));
        }
        // HAVING applies to the rows that exist. Groups that it drops are gaps.
        let mut rows = self.aggregate.clone();
        if matches!(above.last(), Some(LogicalPlan::Filter(_)))
            && let Some(having) = above.pop()
        {
            rows = on(having, rows)?;
        }
        let schema = Arc::clone(rows.schema());
        for plan in &above {
            self.note_calls(plan, &schema)?;
        }
        let rows = LogicalPlanBuilder::from(rows).project(self.columns)?.build()?;
        let settings =
            self.settings.into_iter().enumerate().map(|(place, value)| value.alias(format!("setting_{place}")));
        let settings = LogicalPlanBuilder::empty(true).project(settings)?.build()?;
        let names: Vec<String> = self.calls.iter().map(|(_, name)| name.clone()).collect();
        let node = Arc::new(GapFill::try_new(rows, settings, self.filling, &names)?);
        let filled = LogicalPlan::Extension(Extension { node });
        above.into_iter().rev().try_fold(filled, |input, plan| with_columns(on(plan, input)?, &self.calls))
    }

    /// Finds the calls of `locf` and `interpolate` in the expressions of an operator.
    fn note_calls(&mut self, plan: &LogicalPlan, schema: &DFSchema) -> Result<()> {
        plan.apply_exprs(|expr| {
            expr.apply(|expr| match expr {
                Expr::ScalarFunction(call) if [LOCF, INTERPOLATE].contains(&call.name()) => {
                    self.note_call(expr, call, schema)?;
                    Ok(TreeNodeRecursion::Jump)
                }
                _ => Ok(TreeNodeRecursion::Continue),
            })
        })?;
        Ok(())
    }

    /// Adds the column that replaces a call.
    fn note_call(&mut self, expr: &Expr, call: &ScalarFunction, schema: &DFSchema) -> Result<()> {
        if self.calls.iter().any(|(known, _)| known == expr) {
            return Ok(());
        }
        let value = &call.args[0];
        if count_in(value, &[LOCF, INTERPOLATE])? > 0 {
            return Err(unsupported("multiple interpolate/locf function calls per resultset column not supported"));
        }
        if !value.column_refs().iter().all(|column| schema.has_column(column)) {
            return Err(unsupported(format!("window functions must not be below {}", call.name())));
        }
        let value_type = value.get_type(schema)?;
        let place = self.columns.len();
        self.columns.push(value.clone().alias(hidden("value", place)));
        let filled = if call.name() == LOCF {
            let before = self.look_up(call.args.get(1));
            let null_is_missing = match call.args.get(2).map(constant) {
                None | Some(Some(ScalarValue::Null | ScalarValue::Boolean(None))) => false,
                Some(Some(ScalarValue::Boolean(Some(flag)))) => *flag,
                _ => return Err(unsupported("invalid locf argument: treat_null_as_missing must be a BOOL literal")),
            };
            Filled::Last { value: place, before, null_is_missing }
        } else {
            for record in call.args.iter().skip(1) {
                self.check_record(&record.get_type(schema)?, &value_type)?;
            }
            let (before, after) = (self.look_up(call.args.get(1)), self.look_up(call.args.get(2)));
            Filled::Line { value: place, before, after }
        };
        self.filling.filled.push(filled);
        let name = hidden("filled", self.calls.len());
        self.calls.push((expr.clone(), name));
        Ok(())
    }

    /// Notes a value from outside of the range; `None` for NULL.
    fn look_up(&mut self, value: Option<&Expr>) -> Option<Lookup> {
        let value = value.filter(|value| !is_null(value))?;
        let (places, is_row) =
            if names_columns(value) { (&mut self.columns, true) } else { (&mut self.settings, false) };
        let place = places.len();
        places.push(value.clone().alias(hidden("lookup", place)));
        Some(if is_row { Lookup::Row(place) } else { Lookup::Setting(place) })
    }

    /// Refuses records whose types do not fit. Integers and floats may have any width.
    fn check_record(&self, record: &DataType, value_type: &DataType) -> Result<()> {
        let DataType::Struct(fields) = record else { return Ok(()) };
        let fits = |given: &DataType, wanted: &DataType| {
            given == wanted
                || (given.is_integer() && wanted.is_integer())
                || (given.is_numeric() && wanted.is_floating())
        };
        let name =
            |data_type: &DataType| SqlType::of_arrow(data_type).map_or_else(String::new, |known| base_name(&known));
        let parts = [("first", "timestamp", &self.time_type), ("second", "interpolate", value_type)];
        for (field, (place, used, wanted)) in fields.iter().zip(parts) {
            if !fits(field.data_type(), wanted) {
                let message =
                    format!("{place} argument of interpolate returned record must match used {used} datatype");
                let (found, wanted) = (name(field.data_type()), name(wanted));
                return Err(external(
                    SqlError::new(INVALID_PARAMETER_VALUE, message)
                        .with_detail(format!("Returned type {found} does not match expected type {wanted}.")),
                ));
            }
        }
        Ok(())
    }
}

/// Replaces calls by the columns of these names.
fn with_columns(plan: LogicalPlan, calls: &[(Expr, String)]) -> Result<LogicalPlan> {
    let names = NamePreserver::new(&plan);
    let plan = plan.map_exprs(|expr| {
        let name = names.save(&expr);
        let expr = expr.transform_down(|expr| match calls.iter().find(|(call, _)| *call == expr) {
            Some((_, column)) => {
                let column = Expr::Column(Column::new_unqualified(column));
                Ok(Transformed::new(column, true, TreeNodeRecursion::Jump))
            }
            None => Ok(Transformed::no(expr)),
        })?;
        Ok(expr.update_data(|expr| name.restore(expr)))
    })?;
    plan.data.recompute_schema()
}

/// The arguments of `time_bucket_gapfill`.
struct Call<'a> {
    width: &'a Expr,
    time: &'a Expr,
    zone: Option<&'a Expr>,
    start: Option<&'a Expr>,
    finish: Option<&'a Expr>,
}

/// The settings, whether they have a time zone, and the bounds among them.
type Settings = (Vec<Expr>, bool, Vec<Bound>, Vec<Bound>);

impl<'a> Call<'a> {
    fn of(call: &'a ScalarFunction, schema: &DFSchema) -> Result<Self> {
        let given = |bound: &'a Expr| Some(bound).filter(|bound| !is_null(bound));
        Ok(match call.args.as_slice() {
            [width, time] => Self { width, time, zone: None, start: None, finish: None },
            [width, time, zone] if zone.get_type(schema)? == DataType::Utf8 => {
                Self { width, time, zone: Some(zone), start: None, finish: None }
            }
            [width, time, start] => Self { width, time, zone: None, start: given(start), finish: None },
            [width, time, start, finish] => {
                Self { width, time, zone: None, start: given(start), finish: given(finish) }
            }
            [width, time, zone, start, finish] => {
                Self { width, time, zone: Some(zone), start: given(start), finish: given(finish) }
            }
            _ => return Err(refused("time_bucket_gapfill takes two to five arguments")),
        })
    }

    fn time_bucket(&self) -> Result<Expr> {
        called("time_bucket", [self.width, self.time].into_iter().chain(self.zone).cloned().collect())
    }

    /// The width, the time zone and the bounds. Bounds that are no arguments are found in the conditions on the time.
    fn settings(&self, input: &LogicalPlan, time_type: &DataType) -> Result<Settings> {
        let simple = |name: &str, value: &Expr| {
            if names_columns(value) {
                return Err(refused(format!(
                    "invalid time_bucket_gapfill argument: {name} must be a simple expression"
                )));
            }
            Ok(value.clone())
        };
        let mut settings = vec![simple("bucket_width", self.width)?];
        if let Some(zone) = self.zone {
            settings.push(simple("timezone", zone)?);
        }
        let conditions = match without_cast(self.time) {
            _ if self.start.is_some() && self.finish.is_some() => Bounds::default(),
            Expr::Column(column) => Bounds::find(column, input),
            _ => {
                return Err(external(
                    SqlError::new(
                        INVALID_PARAMETER_VALUE,
                        "invalid time_bucket_gapfill argument: ts needs to refer to a single column if no start or \
                         finish is supplied",
                    )
                    .with_hint(BOUNDS_HINT),
                ));
            }
        };
        let mut bounds = |name: &str, argument: Option<&Expr>, found: Vec<(Expr, bool)>| -> Result<Vec<Bound>> {
            let values = match argument {
                Some(argument) => vec![(simple(name, argument)?, false)],
                None => found,
            };
            if values.is_empty() {
                let message = format!("missing time_bucket_gapfill argument: could not infer {name} from WHERE clause");
                return Err(external(SqlError::new(INVALID_PARAMETER_VALUE, message).with_hint(BOUNDS_HINT)));
            }
            let bound = |(value, is_after): (Expr, bool)| {
                let setting = settings.len();
                settings.push(if value.get_type(&DFSchema::empty())? == *time_type {
                    value
                } else {
                    Expr::Cast(Cast::new(Box::new(value), time_type.clone()))
                });
                Ok(Bound { setting, is_after })
            };
            values.into_iter().map(bound).collect()
        };
        let starts = bounds("start", self.start, conditions.starts)?;
        let finishes = bounds("finish", self.finish, conditions.finishes)?;
        Ok((settings, self.zone.is_some(), starts, finishes))
    }
}

const BOUNDS_HINT: &str = "Specify start and finish as arguments or in the WHERE clause.";

/// Names and types of the parameters that are bounds. `plan` has not been analyzed.
pub(crate) fn bound_parameters(plan: &LogicalPlan) -> Result<Vec<(String, SqlType)>> {
    let mut found = Vec::new();
    plan.apply_nested(|plan| {
        let schema = merge_schema(&plan.inputs());
        plan.apply_exprs(|expr| {
            expr.apply(|expr| {
                let args = call_of(expr, GAPFILL).map_or(&[][..], |call| &call.args);
                // A single third argument is a time zone if it has no type.
                let bounds = args.get(args.len().saturating_sub(2).max(2)..).filter(|_| args.len() > 3);
                let time_type = args.get(1).and_then(|time| SqlType::of_arrow(&time.get_type(&schema).ok()?));
                if let Some(time_type) = time_type {
                    let is_integer = time_type.arrow().is_integer();
                    let width = args.first().filter(|_| is_integer);
                    for expr in bounds.into_iter().flatten().chain(width) {
                        if let Expr::Placeholder(parameter) = expr {
                            found.push((parameter.id.clone(), time_type.clone()));
                        }
                    }
                }
                Ok(TreeNodeRecursion::Continue)
            })
        })
    })?;
    Ok(found)
}

/// Replaces the calls of `time_bucket_gapfill` that fill no gaps.
fn without_gaps(plan: LogicalPlan) -> Result<Transformed<LogicalPlan>> {
    let mut schema = merge_schema(&plan.inputs());
    if let LogicalPlan::TableScan(scan) = &plan {
        schema.merge(&DFSchema::try_from_qualified_schema(scan.table_name.clone(), &scan.source.schema())?);
    }
    let names = NamePreserver::new(&plan);
    let plan = plan.map_exprs(|expr| {
        let name = names.save(&expr);
        let expr = expr.transform_up(|expr| match call_of(&expr, GAPFILL) {
            Some(call) => Ok(Transformed::yes(Call::of(call, &schema)?.time_bucket()?)),
            None => Ok(Transformed::no(expr)),
        })?;
        Ok(expr.update_data(|expr| name.restore(expr)))
    })?;
    // Recomputed for every node, since columns below may be NULL now.
    plan.map_data(LogicalPlan::recompute_schema)
}

/// The same operator on another input.
fn on(plan: LogicalPlan, input: LogicalPlan) -> Result<LogicalPlan> {
    let mut input = Some(input);
    let plan = plan.map_children(|old| Ok(input.take().map_or_else(|| Transformed::no(old), Transformed::yes)))?;
    plan.data.recompute_schema()
}

/// The call of this function that an expression is.
fn call_of<'a>(expr: &'a Expr, name: &str) -> Option<&'a ScalarFunction> {
    match expr {
        Expr::Alias(alias) => call_of(&alias.expr, name),
        Expr::ScalarFunction(call) if call.name() == name => Some(call),
        _ => None,
    }
}

/// Number of calls of these functions in the expressions of an operator.
fn count(plan: &LogicalPlan, names: &[&str]) -> Result<usize> {
    let mut calls = 0;
    plan.apply_exprs(|expr| {
        calls += count_in(expr, names)?;
        Ok(TreeNodeRecursion::Continue)
    })?;
    Ok(calls)
}

fn count_in(expr: &Expr, names: &[&str]) -> Result<usize> {
    let mut calls = 0;
    expr.apply(|expr| {
        calls += usize::from(matches!(expr, Expr::ScalarFunction(call) if names.contains(&call.name())));
        Ok(TreeNodeRecursion::Continue)
    })?;
    Ok(calls)
}

/// Whether a value depends on columns, be they of its own query or, in a subquery, of the query around it.
fn names_columns(expr: &Expr) -> bool {
    let names_one = |expr: &Expr| match expr {
        Expr::Column(_) | Expr::OuterReferenceColumn(..) => true,
        Expr::ScalarSubquery(subquery) => !subquery.outer_ref_columns.is_empty(),
        _ => false,
    };
    // The closure never fails.
    expr.exists(|expr| Ok(names_one(expr))).unwrap_or(true)
}

fn is_null(expr: &Expr) -> bool {
    constant(expr).is_some_and(ScalarValue::is_null)
}

/// The value of a literal, also below a cast.
fn constant(expr: &Expr) -> Option<&ScalarValue> {
    match expr {
        Expr::Literal(value, _) => Some(value),
        Expr::Cast(cast) => constant(&cast.expr),
        Expr::Alias(alias) => constant(&alias.expr),
        _ => None,
    }
}

fn hidden(kind: &str, number: usize) -> String {
    format!("{HIDDEN}{kind}_{number}")
}

fn refused(message: impl Into<String>) -> DataFusionError {
    external(SqlError::new(INVALID_PARAMETER_VALUE, message))
}

fn unsupported(message: impl Into<String>) -> DataFusionError {
    external(SqlError::unsupported(message))
}
