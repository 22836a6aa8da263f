//! Values that may be equal although their bytes differ: the intervals `1 mon` and `30 days`, the jsonb `1` and `1.0`,
//! the numerics `1.5` and `1.50` in columns without limits. They are compared, grouped and sorted by a key. Of equal
//! values in a group, one is shown.

use std::sync::Arc;

use arrow::datatypes::{DataType, Field};
use datafusion::common::tree_node::Transformed;
use datafusion::common::{DFSchema, Result};
use datafusion::functions_aggregate::first_last::first_value;
use datafusion::logical_expr::utils::grouping_set_to_exprlist;
use datafusion::logical_expr::{
    Aggregate, Distinct, Expr, ExprSchemable, GroupingSet, Join, LogicalPlan, Projection, lit, when,
};
use meridian_hyperfunctions::numerics::UNLIMITED;
use meridian_hyperfunctions::times::interval_order;
use meridian_proto::SqlType;

use super::retype::retype;
use crate::functions::called;
use crate::functions::typed::typed;

pub(crate) fn is_interval(data_type: &DataType) -> bool {
    matches!(data_type, DataType::Interval(_))
}

/// Whether an expression is a jsonb. Its Arrow type is the same as that of a text.
pub(crate) fn is_jsonb(expr: &Expr, schema: &DFSchema) -> bool {
    match expr {
        Expr::Alias(alias) => is_jsonb(&alias.expr, schema),
        Expr::Case(case) => {
            let results = case.when_then_expr.iter().map(|(_, result)| result).chain(&case.else_expr);
            results.into_iter().any(|result| is_jsonb(result, schema))
        }
        // Answered without `to_field`: that writes out the names of all nested expressions, which takes long for long
        // conditions.
        Expr::BinaryExpr(_)
        | Expr::Literal(_, None)
        | Expr::Not(_)
        | Expr::IsNull(_)
        | Expr::IsNotNull(_)
        | Expr::Like(_)
        | Expr::Between(_)
        | Expr::InList(_) => false,
        expr => expr.to_field(schema).is_ok_and(|(_, field)| SqlType::of_field(&field) == Some(SqlType::Jsonb)),
    }
}

/// Marks the columns of a subquery that are a CASE of jsonb. The query around it would take them for texts.
pub(crate) fn mark_jsonb_cases(plan: LogicalPlan) -> Result<LogicalPlan> {
    retype(plan, |plan| {
        let LogicalPlan::Projection(mut projection) = plan else { return Ok(Transformed::no(plan)) };
        let mut changed = false;
        for column in &mut projection.expr {
            if let Expr::Alias(alias) = column
                && matches!(*alias.expr, Expr::Case(_))
                && is_jsonb(&alias.expr, projection.input.schema())
            {
                *alias.expr = typed(std::mem::take(alias.expr.as_mut()), SqlType::Jsonb);
                changed = true;
            }
        }
        Ok(Transformed::new_transformed(LogicalPlan::Projection(projection), changed))
    })
}

/// Keys by which values of a type are compared.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Key {
    Interval,
    Jsonb,
    Numeric,
}

impl Key {
    /// The key for an expression; `None` if its values are compared directly.
    pub(crate) fn find(expr: &Expr, schema: &DFSchema) -> Result<Option<Self>> {
        Ok(match expr.get_type(schema)? {
            DataType::Interval(_) => Some(Self::Interval),
            UNLIMITED => Some(Self::Numeric),
            DataType::Utf8 if is_jsonb(expr, schema) => Some(Self::Jsonb),
            _ => None,
        })
    }

    fn of_field(field: &Field) -> Option<Self> {
        match SqlType::of_field(field)? {
            SqlType::Interval => Some(Self::Interval),
            SqlType::Jsonb => Some(Self::Jsonb),
            SqlType::Numeric(None) => Some(Self::Numeric),
            _ => None,
        }
    }

    pub(crate) fn of(self, value: Expr) -> Result<Expr> {
        match self {
            Self::Interval => Ok(interval_order().call(vec![value])),
            Self::Jsonb => called("jsonb_order", vec![value]),
            Self::Numeric => called("numeric_key", vec![value]),
        }
    }

    /// Replaces a value by its key.
    pub(crate) fn replace(self, value: &mut Expr) -> Result<()> {
        *value = self.of(std::mem::replace(value, lit(0)))?;
        Ok(())
    }
}

/// Replaces values by their keys, also within rows and within arrays of numerics.
pub(crate) fn key_each(values: &mut [Expr], schema: &DFSchema) -> Result<()> {
    for value in values {
        if let Some(key) = Key::find(value, schema)? {
            key.replace(value)?;
        } else if matches!(value.get_type(schema)?, DataType::List(item) if *item.data_type() == UNLIMITED) {
            *value = called("numeric_keys", vec![std::mem::take(value)])?;
        } else if let Expr::ScalarFunction(row) = value
            && row.func.name() == "struct"
        {
            key_each(&mut row.args, schema)?;
        }
    }
    Ok(())
}

/// Rewrites a plan to sort, group and join by keys.
pub(crate) fn by_keys(plan: LogicalPlan) -> Result<LogicalPlan> {
    match plan {
        LogicalPlan::Sort(mut sort) => {
            for sorted in &mut sort.expr {
                if let Some(key) = Key::find(&sorted.expr, sort.input.schema())? {
                    key.replace(&mut sorted.expr)?;
                }
            }
            Ok(LogicalPlan::Sort(sort))
        }
        LogicalPlan::Distinct(Distinct::On(mut on)) => {
            let sorted = on.sort_expr.iter_mut().flatten().map(|sorted| &mut sorted.expr);
            for expr in on.on_expr.iter_mut().chain(sorted) {
                if let Some(key) = Key::find(expr, on.input.schema())? {
                    key.replace(expr)?;
                }
            }
            Ok(LogicalPlan::Distinct(Distinct::On(on)))
        }
        LogicalPlan::Join(join) => join_by_keys(join).map(LogicalPlan::Join),
        LogicalPlan::Distinct(Distinct::All(input))
            if input.schema().fields().iter().any(|field| Key::of_field(field).is_some()) =>
        {
            let columns = input.schema().columns().into_iter().map(Expr::Column).collect();
            group(Aggregate::try_new(input, columns, vec![])?)
        }
        LogicalPlan::Aggregate(aggregate) => group(aggregate),
        plan => Ok(plan),
    }
}

fn join_by_keys(mut join: Join) -> Result<Join> {
    for (left, right) in &mut join.on {
        let key = Key::find(left, join.left.schema())?;
        if let Some(key) = key.filter(|_| matches!(Key::find(right, join.right.schema()), Ok(found) if found == key)) {
            key.replace(left)?;
            key.replace(right)?;
        }
    }
    Ok(join)
}

/// The group expressions in an expression of GROUP BY, which may be a grouping set.
fn places_of(expr: &mut Expr) -> Vec<&mut Expr> {
    match expr {
        Expr::GroupingSet(GroupingSet::Rollup(groups) | GroupingSet::Cube(groups)) => groups.iter_mut().collect(),
        Expr::GroupingSet(GroupingSet::GroupingSets(sets)) => sets.iter_mut().flatten().collect(),
        group => vec![group],
    }
}

fn group(aggregate: Aggregate) -> Result<LogicalPlan> {
    let is_set = matches!(aggregate.group_expr.as_slice(), [Expr::GroupingSet(_)]);
    let groups: Vec<Expr> = grouping_set_to_exprlist(&aggregate.group_expr)?.into_iter().cloned().collect();
    let mut found = Vec::with_capacity(groups.len());
    for expr in &groups {
        found.push(Key::find(expr, aggregate.input.schema())?);
    }
    if found.iter().all(Option::is_none) {
        return Ok(LogicalPlan::Aggregate(aggregate));
    }
    let Aggregate { input, group_expr: mut keys, mut aggr_expr, schema, .. } = aggregate;
    let mut output: Vec<Expr> = schema.columns().into_iter().map(Expr::Column).collect();
    for (index, (group, key)) in groups.into_iter().zip(found).enumerate() {
        let Some(key) = key else { continue };
        let (key_name, value_name) = (format!("key_{index}"), format!("value_{index}"));
        let expr = group.clone().unalias();
        let is_jsonb = key == Key::Jsonb;
        let key = key.of(expr.clone())?.alias(&key_name);
        keys.iter_mut().flat_map(places_of).filter(|place| **place == group).for_each(|place| *place = key.clone());
        aggr_expr.push(first_value(expr, vec![]).alias(&value_name));
        let (qualifier, field) = schema.qualified_field(index);
        let column = |name: String| Expr::Column(datafusion::common::Column::new_unqualified(name));
        let value = match is_set {
            // A grouping set without this group has NULL for it.
            true => when(column(key_name).is_not_null(), column(value_name)).end()?,
            false => column(value_name),
        };
        let value = if is_set && is_jsonb { typed(value, SqlType::Jsonb) } else { value };
        output[index] = value.alias_qualified(qualifier.cloned(), field.name());
    }
    let input = Arc::new(LogicalPlan::Aggregate(Aggregate::try_new(input, keys, aggr_expr)?));
    Ok(LogicalPlan::Projection(Projection::try_new(output, input)?))
}
