//! The arguments of `create_hypertable` and its kin, and the form of a query that may consist of one such call.

use meridian_pgtypes::parse_interval;
use meridian_planner_base::error::SqlError;
use meridian_proto::sqlstate::{DATETIME_FIELD_OVERFLOW, INVALID_PARAMETER_VALUE};
use meridian_proto::time::US_PER_DAY;
use sqlparser::ast::{self, Expr, FunctionArg, FunctionArgExpr, SelectItem, TableFactor};

use crate::parts::hypertables::ChunkInterval;

pub const FUNCTIONS: [&str; 4] =
    ["create_hypertable", "create_distributed_hypertable", "add_dimension", "set_number_partitions"];

/// The name of the function that is a query's only relation, and of that which is its only column.
pub fn lone_call_names(query: &ast::Query) -> [Option<&ast::ObjectName>; 2] {
    let Some(select) = query.body.as_select() else { return [None, None] };
    let relation = match select.from.as_slice() {
        [from]
            if let TableFactor::Table {
                name,
                args: Some(_),
                alias: _,
                with_hints: _,
                version: _,
                with_ordinality: _,
                partitions: _,
                json_path: _,
                sample: _,
                index_directives: _,
                inheritance: _,
            } = &from.relation =>
        {
            Some(name)
        }
        _ => None,
    };
    let column = match select.projection.as_slice() {
        [
            SelectItem::UnnamedExpr(Expr::Function(call))
            | SelectItem::ExprWithAlias { expr: Expr::Function(call), alias: _ },
        ] => Some(&call.name),
        _ => None,
    };
    [relation, column]
}

pub fn argument_name(arg: &FunctionArg) -> Option<String> {
    match arg {
        FunctionArg::Named { name, arg: _, operator: _ } => Some(name.value.to_ascii_lowercase()),
        _ => None,
    }
}

pub fn argument_expr(arg: &FunctionArg) -> Option<&Expr> {
    match arg {
        FunctionArg::Named { arg: FunctionArgExpr::Expr(expr), name: _, operator: _ }
        | FunctionArg::Unnamed(FunctionArgExpr::Expr(expr)) => Some(expr),
        _ => None,
    }
}

/// Reads a chunk's width: a number or an interval.
pub fn chunk_interval(text: &str) -> Result<ChunkInterval, SqlError> {
    text.parse().map(ChunkInterval::Integer).or_else(|_| interval_us(text).map(ChunkInterval::Us))
}

/// Reads an interval in microseconds. A month counts as 30 days, as in TimescaleDB's chunk intervals.
fn interval_us(text: &str) -> Result<i64, SqlError> {
    let interval = parse_interval(text).map_err(|error| SqlError::new(error.sqlstate, error.message))?;
    let days = i64::from(interval.months) * 30 + i64::from(interval.days);
    let us = days.checked_mul(US_PER_DAY).and_then(|us| us.checked_add(interval.nanoseconds / 1000));
    us.ok_or_else(|| SqlError::new(DATETIME_FIELD_OVERFLOW, "interval out of range"))
}

pub fn partition_count(count: i64) -> Result<u32, SqlError> {
    match u32::try_from(count) {
        Ok(count @ 1..=32767) => Ok(count),
        _ => Err(SqlError::new(INVALID_PARAMETER_VALUE, "invalid number of partitions: must be between 1 and 32767")),
    }
}
