//! Evaluates the arguments of a function that returns rows about chunks.

use std::sync::Arc;

use arrow::datatypes::DataType;
use datafusion::catalog::TableProvider;
use datafusion::common::tree_node::Transformed;
use datafusion::common::{DFSchema, Result};
use datafusion::logical_expr::planner::{ExprPlanner, PlannerResult, RawBinaryExpr};
use datafusion::logical_expr::{Expr, ExprSchemable};
use datafusion::scalar::ScalarValue;
use datafusion::sql::sqlparser::ast::BinaryOperator;
use meridian_client::cluster::split::date_time;
use meridian_fragment::TreeWalk;
use meridian_planner_base::error::SqlError;
use meridian_planner_base::errors::external;
use meridian_planner_syntax::calls::no_such_function;
use meridian_proto::sqlstate::{INTERNAL_ERROR, INVALID_PARAMETER_VALUE};
use meridian_proto::{SqlType, TimeUs};

use crate::functions::convert::constant;
use crate::plan::Planning;
use crate::set_function::{SetCall, SetFunction};
use crate::types::operators::Operators;

impl Planning<'_> {
    /// Plans a call. `args` has all arguments by position.
    pub(crate) fn set_function(
        &self,
        function: SetFunction,
        args: Vec<Expr>,
    ) -> Result<Arc<dyn TableProvider>, SqlError> {
        let mut call = SetCall::new(function, Arc::clone(self.environment()));
        let args = args.into_iter().map(|arg| self.with_values(arg)).collect::<Result<Vec<_>, _>>()?;
        if args.iter().all(Option::is_some) {
            let mut args = args.into_iter().flatten();
            if matches!(function, SetFunction::AlterJob | SetFunction::Node(_)) {
                call.values = args.map(|arg| self.constant(arg)).collect::<Result<_, _>>()?;
                return self.relations().rows_of(call);
            }
            let relation = args.next().map(|arg| self.relation_name(function, arg)).transpose()?;
            call.relation = relation.flatten();
            if matches!(function, SetFunction::ShowChunks | SetFunction::DropChunks) {
                self.read_bounds(&mut call, args.collect())?;
            }
        }
        self.relations().rows_of(call)
    }

    /// Evaluates the arguments that choose chunks.
    fn read_bounds(&self, call: &mut SetCall, args: Vec<Expr>) -> Result<(), SqlError> {
        let (Some(relation), [older, newer, verbose @ .., before, after]) = (&call.relation, args.as_slice()) else {
            return Ok(());
        };
        let bounds = |end: &Expr, start: &Expr, time: &SqlType| {
            Ok::<_, SqlError>((self.time_bound(end.clone(), time)?, self.time_bound(start.clone(), time)?))
        };
        let of_rows = bounds(older, newer, &self.relations().time_type(relation)?)?;
        let of_creation = bounds(before, after, &SqlType::Timestamptz)?;
        if let [verbose] = verbose {
            call.is_verbose = self.constant(verbose.clone())?.cast_to(&DataType::Boolean)? == ScalarValue::from(true);
        }
        call.set_bounds(of_rows, of_creation)
    }

    /// Replaces the parameters in an argument by their values. `None` if they have no values yet.
    pub(crate) fn with_values(&self, arg: Expr) -> Result<Option<Expr>, SqlError> {
        let mut known = true;
        let arg = arg.transform_up(|expr| match &expr {
            Expr::Placeholder(placeholder) => match self.value_of(&placeholder.id).map_err(external)? {
                Some(value) => Ok(Transformed::yes(Expr::Literal(value, None))),
                None => {
                    known = false;
                    Ok(Transformed::no(expr))
                }
            },
            _ => Ok(Transformed::no(expr)),
        })?;
        Ok(known.then_some(arg.data))
    }

    /// Evaluates an argument of type `regclass`: a name, or the digits of an OID.
    fn relation_name(&self, function: SetFunction, arg: Expr) -> Result<Option<String>, SqlError> {
        let sql_type = type_of(&arg)?;
        match self.constant(arg)? {
            ScalarValue::Utf8(text) => Ok(text),
            ScalarValue::Int32(oid) => Ok(oid.map(|oid| oid.to_string())),
            ScalarValue::Int64(oid) => Ok(oid.map(|oid| oid.to_string())),
            ScalarValue::UInt32(oid) => Ok(oid.map(|oid| oid.to_string())),
            value if value.is_null() => Ok(None),
            _ => Err(no_such_function(function.name(), &sql_type)),
        }
    }

    /// Evaluates `older_than` or `newer_than` in units of the time column. An interval is subtracted from the current
    /// time.
    pub fn time_bound(&self, arg: Expr, time: &SqlType) -> Result<Option<TimeUs>, SqlError> {
        let environment = self.environment();
        let integer = |data_type: &DataType| data_type.is_integer();
        let given = arg.get_type(&DFSchema::empty())?;
        let arg = match &given {
            DataType::Null => return Ok(None),
            DataType::Utf8 => match self.constant(arg)? {
                ScalarValue::Utf8(Some(text)) => Expr::Literal(constant(&text, time, &environment.format)?, None),
                _ => return Ok(None),
            },
            given if integer(given) && integer(&time.arrow()) => arg,
            DataType::Interval(_) if !integer(&time.arrow()) => self.before_now(arg, time)?,
            _ if self.is_time_for(&arg, time)? => arg.cast_to(&time.arrow(), &DFSchema::empty())?,
            _ => {
                let message = format!("invalid time argument type \"{}\"", type_of(&arg)?);
                return Err(SqlError::new(INVALID_PARAMETER_VALUE, message)
                    .with_hint(format!("Try casting the argument to \"{time}\".")));
            }
        };
        Ok(match self.constant(arg)? {
            ScalarValue::TimestampMicrosecond(us, _) => us.map(TimeUs),
            ScalarValue::Date32(days) => days.map(date_time),
            ScalarValue::Int16(value) => value.map(|value| TimeUs(value.into())),
            ScalarValue::Int32(value) => value.map(|value| TimeUs(value.into())),
            ScalarValue::Int64(value) => value.map(TimeUs),
            other => return Err(SqlError::new(INTERNAL_ERROR, format!("a time bound of type {}", other.data_type()))),
        })
    }

    /// `now() - interval` in the time column's type.
    fn before_now(&self, interval: Expr, time: &SqlType) -> Result<Expr, SqlError> {
        let schema = DFSchema::empty();
        let environment = self.environment();
        let field = SqlType::Timestamptz.field("now", true);
        let now = ScalarValue::TimestampMicrosecond(Some(environment.transaction_us), Some(Arc::from("UTC")));
        let now = Expr::Literal(now, Some((&field).into())).cast_to(&time.arrow(), &schema)?;
        let minus = RawBinaryExpr { op: BinaryOperator::Minus, left: now, right: interval };
        let difference = match Operators(Arc::clone(environment)).plan_binary_op(minus, &schema)? {
            PlannerResult::Planned(expr) => expr,
            PlannerResult::Original(RawBinaryExpr { left, right, .. }) => left - right,
        };
        Ok(difference.cast_to(&time.arrow(), &schema)?)
    }

    /// Whether PostgreSQL casts an argument implicitly to the time column's type.
    fn is_time_for(&self, arg: &Expr, time: &SqlType) -> Result<bool, SqlError> {
        let (_, field) = arg.to_field(&DFSchema::empty())?;
        let given = SqlType::of_field(&field);
        Ok(match time {
            SqlType::Timestamptz => {
                matches!(given, Some(SqlType::Timestamptz | SqlType::Timestamp | SqlType::Date))
            }
            SqlType::Timestamp => matches!(given, Some(SqlType::Timestamp | SqlType::Date)),
            SqlType::Date => given == Some(SqlType::Date),
            _ => false,
        })
    }
}

/// PostgreSQL's name of an expression's type.
fn type_of(expr: &Expr) -> Result<String, SqlError> {
    let (_, field) = expr.to_field(&DFSchema::empty())?;
    Ok(SqlType::of_field(&field).map_or_else(|| field.data_type().to_string(), |sql_type| sql_type.to_string()))
}
