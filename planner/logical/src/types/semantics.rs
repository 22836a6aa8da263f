//! Gives expressions PostgreSQL's semantics after DataFusion has coerced their types. Casts, arithmetic and comparisons
//! with other results in PostgreSQL are replaced by calls of our functions.

use std::sync::Arc;

use arrow::datatypes::{DataType, Field, TimeUnit};
use datafusion::common::config::ConfigOptions;
use datafusion::common::tree_node::{Transformed, TransformedResult};
use datafusion::common::{DFSchema, Result, ScalarValue};
use datafusion::logical_expr::expr::{Case, Cast, InList, ScalarFunction};
use datafusion::logical_expr::expr_rewriter::NamePreserver;
use datafusion::logical_expr::utils::merge_schema;
use datafusion::logical_expr::{
    BinaryExpr, Expr, ExprSchemable, LogicalPlan, Operator, ScalarUDF, WindowFunctionDefinition, binary_expr, lit,
};
use datafusion::optimizer::AnalyzerRule;
use meridian_fragment::{PlanWalk, TreeWalk};
use meridian_hyperfunctions::arithmetic::{
    decimal_to_double, double_to_real, float_add, float_divide, float_multiply, float_subtract, int_add, int_multiply,
    int_subtract, numeric_to_double, round_half_even,
};
use meridian_hyperfunctions::bounded::is_bounded;
use meridian_hyperfunctions::modifiers::round_time;
use meridian_hyperfunctions::texts::{cast_text, pad_char};
use meridian_hyperfunctions::times::{
    date_to_timestamp, time_add, time_difference, time_subtract, timestamp_to_date, timezone,
};
use meridian_hyperfunctions::{json_places, over_moving_frame};
use meridian_pgtypes::Format;
use meridian_planner_base::environment::Environment;
use meridian_planner_base::error::SqlError;
use meridian_planner_base::errors::{external, no_function};
use meridian_proto::SqlType;
use meridian_proto::modifier::{MODIFIER_KEY, Modifier};
use meridian_proto::types::{NUMERIC_DIGITS_MAX, UTC};

use super::keys::{Key, by_keys, is_interval, is_jsonb, key_each};
use super::numerics::{is_unlimited, value_of};
use crate::functions::called;
use crate::functions::convert::{from_text, to_text, to_texts};
use crate::functions::json::to_json;
use crate::functions::series_list::{SERIES_LIST, series_list};
use crate::functions::typed::typed;
use crate::rules::sorted_inputs::keep_order;

/// The analyzer rule of one statement, which knows the session's time zone and formats.
#[derive(Debug)]
pub(crate) struct Semantics(pub Arc<Environment>);

impl AnalyzerRule for Semantics {
    fn name(&self) -> &str {
        "postgresql_semantics"
    }

    fn analyze(&self, plan: LogicalPlan, _config: &ConfigOptions) -> Result<LogicalPlan> {
        let rewrite = Rewrite { environment: &self.0, zone: self.0.zone() };
        plan.transform_up_nested(|plan| rewrite.plan(plan)).data()
    }
}

struct Rewrite<'a> {
    environment: &'a Environment,
    /// Name of the session's time zone; `None` for UTC.
    zone: Option<String>,
}

impl Rewrite<'_> {
    fn plan(&self, plan: LogicalPlan) -> Result<Transformed<LogicalPlan>> {
        let mut schema = merge_schema(&plan.inputs());
        if let LogicalPlan::TableScan(scan) = &plan {
            schema.merge(&DFSchema::try_from_qualified_schema(scan.table_name.clone(), &scan.source.schema())?);
        }
        let names = NamePreserver::new(&plan);
        let plan = plan.map_exprs(|expr| {
            let name = names.save(&expr);
            let rewritten = expr.transform_up(|expr| self.expr(expr, &schema))?;
            Ok(rewritten.update_data(|expr| name.restore(expr)))
        })?;
        // Recomputed for every node, since its inputs may have changed.
        let plan = plan.map_data(LogicalPlan::recompute_schema)?;
        plan.map_data(keep_order)?.map_data(by_keys)
    }

    fn expr(&self, expr: Expr, schema: &DFSchema) -> Result<Transformed<Expr>> {
        let key = match &expr {
            Expr::Between(between) => Key::find(&between.expr, schema)?,
            Expr::InList(list) => Key::find(&list.expr, schema)?,
            _ => None,
        };
        if let Some(key) = key {
            return compared_by(key, expr).map(Transformed::yes);
        }
        match expr {
            Expr::Cast(cast) => match Modifier::of_field(&cast.field) {
                Some(modifier) => self.cast_rounded(cast, modifier, schema),
                None => self.cast(cast, schema),
            },
            Expr::BinaryExpr(binary) => self.binary(binary, schema),
            Expr::Negative(inner) => {
                let zero = match inner.get_type(schema)? {
                    DataType::Int16 => lit(0_i16),
                    DataType::Int32 => lit(0_i32),
                    DataType::Int64 => lit(0_i64),
                    data_type if is_interval(&data_type) => {
                        let zero = lit(ScalarValue::new_interval_mdn(0, 0, 0));
                        return Ok(Transformed::yes(called("interval_subtract", vec![zero, *inner])?));
                    }
                    _ => return Ok(Transformed::no(Expr::Negative(inner))),
                };
                Ok(Transformed::yes(int_subtract().call(vec![zero, *inner])))
            }
            // Values of char(n) are stored without trailing spaces. An untyped constant that is compared with one loses
            // them, too.
            Expr::InList(InList { expr, mut list, negated }) if char_length(&expr, schema).is_some() => {
                list.iter_mut().for_each(strip);
                Ok(Transformed::yes(Expr::InList(InList { expr, list, negated })))
            }
            Expr::Between(mut between) if char_length(&between.expr, schema).is_some() => {
                strip(&mut between.low);
                strip(&mut between.high);
                Ok(Transformed::yes(Expr::Between(between)))
            }
            Expr::Like(mut like) => match char_length(&like.expr, schema) {
                Some(length) => {
                    *like.expr = pad_char(*like.expr, length);
                    Ok(Transformed::yes(Expr::Like(like)))
                }
                None => Ok(Transformed::no(Expr::Like(like))),
            },
            Expr::AggregateFunction(mut function) if function.params.distinct && function.func.name() == "count" => {
                key_each(&mut function.params.args, schema)?;
                Ok(Transformed::yes(Expr::AggregateFunction(function)))
            }
            // Ordered-set aggregates sort by themselves.
            Expr::AggregateFunction(mut function)
                if !function.params.distinct && !function.func.supports_within_group_clause() =>
            {
                for sort in &mut function.params.order_by {
                    if let Some(key) = Key::find(&sort.expr, schema)? {
                        key.replace(&mut sort.expr)?;
                    }
                }
                Ok(Transformed::yes(Expr::AggregateFunction(function)))
            }
            Expr::WindowFunction(mut function) => {
                let params = &mut function.params;
                if let WindowFunctionDefinition::AggregateUDF(aggregate) = &mut function.fun
                    && !params.window_frame.is_ever_expanding()
                {
                    *aggregate = over_moving_frame(aggregate);
                }
                // The offset of a RANGE frame is added to the interval itself, so that one cannot become a key.
                let has_offset = !params.window_frame.can_accept_multi_orderby();
                let sorted = params.order_by.iter_mut().map(|sort| (&mut sort.expr, has_offset));
                for (expr, has_offset) in params.partition_by.iter_mut().map(|expr| (expr, false)).chain(sorted) {
                    if let Some(key) = Key::find(expr, schema)?.filter(|key| !has_offset || *key != Key::Interval) {
                        key.replace(expr)?;
                    }
                }
                Ok(Transformed::yes(Expr::WindowFunction(function)))
            }
            // DataFusion does not keep the metadata that distinguishes a jsonb from a text.
            Expr::Case(case) if is_jsonb_case(&case, schema) => {
                Ok(Transformed::yes(typed(Expr::Case(case), SqlType::Jsonb)))
            }
            Expr::ScalarFunction(function) => self.function(function, schema),
            expr => Ok(Transformed::no(expr)),
        }
    }

    /// Casts to a time type with a modifier, such as a number of digits.
    fn cast_rounded(&self, cast: Cast, modifier: Modifier, schema: &DFSchema) -> Result<Transformed<Expr>> {
        let mut field = cast.field.as_ref().clone();
        field.metadata_mut().remove(MODIFIER_KEY);
        let casted = self.cast(Cast { expr: cast.expr, field: Arc::new(field) }, schema)?.data;
        Ok(Transformed::yes(round_time(casted, modifier)))
    }

    fn cast(&self, cast: Cast, schema: &DFSchema) -> Result<Transformed<Expr>> {
        let (_, from_field) = cast.expr.to_field(schema)?;
        let (from, to) = (from_field.data_type().clone(), cast.field.data_type().clone());
        let format = &self.environment.format;
        let is_jsonb = |field: &Field| SqlType::of_field(field) == Some(SqlType::Jsonb);
        if is_text(&from) && is_jsonb(&cast.field) && !is_jsonb(&from_field) {
            // Both types are stored as text. A jsonb is validated and normalized.
            return Ok(Transformed::yes(from_text(*cast.expr, SqlType::Jsonb, format)));
        }
        let target = SqlType::of_field(&cast.field);
        if is_text(&from)
            && to == DataType::Utf8
            && target.as_ref().is_some_and(has_length)
            && !same_length(&from_field, &cast.field)
        {
            let text = if from == to { *cast.expr } else { Expr::Cast(Cast::new(cast.expr, to)) };
            return Ok(Transformed::yes(cast_text(text, &target.unwrap_or(SqlType::Text))));
        }
        if from == to || from.is_null() {
            return Ok(Transformed::no(Expr::Cast(cast)));
        }
        if is_text(&from) && !is_text(&to) {
            return Ok(match SqlType::of_field(&cast.field) {
                Some(sql_type) => {
                    let is_exact = sql_type.arrow() == to;
                    let read = from_text(*cast.expr, sql_type, format);
                    Transformed::yes(if is_exact { read } else { Expr::Cast(Cast::new(Box::new(read), to)) })
                }
                None => Transformed::no(Expr::Cast(cast)),
            });
        }
        if is_text(&to) && !is_text(&from) {
            return Ok(self.cast_to_text(cast, &from_field));
        }
        if from.is_floating() && to.is_integer() {
            let inner = round_half_even().call(vec![*cast.expr]);
            return Ok(Transformed::yes(Expr::Cast(Cast { expr: Box::new(inner), field: cast.field })));
        }
        if let (DataType::List(element), DataType::List(wanted)) = (&from, &to)
            && is_unlimited(element.data_type()) != is_unlimited(wanted.data_type())
            && let (Some(given), Some(wanted)) = (SqlType::of_field(&from_field), SqlType::of_field(&cast.field))
        {
            return Ok(Transformed::yes(from_text(to_text(*cast.expr, given, format), wanted, format)));
        }
        match (&from, &to) {
            (DataType::Float64, DataType::Float32) => {
                return Ok(Transformed::yes(double_to_real().call(vec![*cast.expr])));
            }
            (from, DataType::Decimal128(precision, scale)) if is_unlimited(from) => {
                let wanted = SqlType::Numeric(Some((*precision, *scale)));
                return Ok(Transformed::yes(self.limited(*cast.expr, wanted)));
            }
            (from, to) if is_unlimited(from) && to.is_integer() => {
                let whole = self.limited(*cast.expr, SqlType::Numeric(Some((NUMERIC_DIGITS_MAX, 0))));
                return Ok(Transformed::yes(Expr::Cast(Cast { expr: Box::new(whole), field: cast.field })));
            }
            (from, to) if (is_decimal(from) || is_unlimited(from)) && to.is_floating() => {
                return Ok(Transformed::yes(decimal_to_float(*cast.expr, to)));
            }
            (DataType::Decimal128(_, scale), to) if to.is_integer() && *scale > 0 => {
                // Arrow truncates fractions. A cast to a decimal without fraction digits rounds.
                let whole = Expr::Cast(Cast::new(cast.expr, DataType::Decimal128(NUMERIC_DIGITS_MAX, 0)));
                return Ok(Transformed::yes(Expr::Cast(Cast { expr: Box::new(whole), field: cast.field })));
            }
            (from, to) if is_unlimited(to) && from.is_floating() => {
                return Ok(Transformed::yes(self.float_to_numeric(*cast.expr, from, SqlType::Numeric(None))));
            }
            (from, to) if is_unlimited(to) && (from.is_integer() || is_decimal(from)) => {
                return Ok(Transformed::yes(value_of(*cast.expr)));
            }
            (from, DataType::Decimal128(precision, scale)) if from.is_floating() => {
                let wanted = SqlType::Numeric(Some((*precision, *scale)));
                return Ok(Transformed::yes(self.float_to_numeric(*cast.expr, from, wanted)));
            }
            _ => {}
        }
        self.zone_cast(cast, &from, &to)
    }

    /// Casts to a numeric with precision and scale. The value is converted by its digits, so that it is rounded, or
    /// refused if it is too long.
    fn limited(&self, expr: Expr, wanted: SqlType) -> Expr {
        let format = &self.environment.format;
        from_text(to_text(expr, SqlType::Numeric(None), format), wanted, format)
    }

    /// Casts a float to a numeric by the digits that are certainly exact: 15 for a double, 6 for a real.
    fn float_to_numeric(&self, expr: Expr, from: &DataType, wanted: SqlType) -> Expr {
        let format = Format { extra_float_digits: 0, ..(*self.environment.format).clone() };
        let float = if *from == DataType::Float64 { SqlType::Float8 } else { SqlType::Float4 };
        from_text(to_text(expr, float, &Arc::new(format)), wanted, &self.environment.format)
    }

    fn cast_to_text(&self, cast: Cast, from: &Field) -> Transformed<Expr> {
        let to = cast.field.data_type().clone();
        let target = SqlType::of_field(&cast.field).filter(|target| to == target.arrow());
        // PostgreSQL casts a boolean to `true`, but outputs it as `t`. Arrow's cast also returns `true`.
        let text = match SqlType::of_field(from) {
            Some(SqlType::Bool) => Expr::Cast(Cast::new(cast.expr, DataType::Utf8)),
            Some(sql_type) => to_text(*cast.expr, sql_type, &self.environment.format),
            None => return Transformed::no(Expr::Cast(cast)),
        };
        Transformed::yes(match target {
            Some(target) => cast_text(text, &target),
            None => Expr::Cast(Cast::new(Box::new(text), to)),
        })
    }

    /// Casts between timestamptz and local times or dates, which depend on the session's time zone. Infinite values
    /// stay infinite.
    fn zone_cast(&self, cast: Cast, from: &DataType, to: &DataType) -> Result<Transformed<Expr>> {
        let zone = self.zone.as_deref().unwrap_or(UTC);
        let shifted = |time: Expr| timezone().call(vec![lit(zone), time]);
        let local = match from {
            from if is_timestamptz(from) && is_timestamp(from) => match to {
                DataType::Timestamp(_, None) | DataType::Date32 | DataType::Time64(_) => shifted(*cast.expr),
                _ => return Ok(Transformed::no(Expr::Cast(cast))),
            },
            from if is_timestamp(from) && (*to == DataType::Date32 || is_timestamptz(to)) => *cast.expr,
            DataType::Date32 if matches!(to, DataType::Timestamp(..)) => date_to_timestamp().call(vec![*cast.expr]),
            _ => return Ok(Transformed::no(Expr::Cast(cast))),
        };
        let exact = |expr: Expr, is: SqlType| {
            if *to == is.arrow() { expr } else { Expr::Cast(Cast { expr: Box::new(expr), field: cast.field }) }
        };
        Ok(Transformed::yes(match to {
            DataType::Date32 => timestamp_to_date().call(vec![local]),
            DataType::Timestamp(_, Some(_)) => exact(shifted(local), SqlType::Timestamptz),
            _ => exact(local, SqlType::Timestamp),
        }))
    }

    fn binary(&self, binary: BinaryExpr, schema: &DFSchema) -> Result<Transformed<Expr>> {
        let (left, right) = (binary.left.get_type(schema)?, binary.right.get_type(schema)?);
        let BinaryExpr { left: l, op, right: r } = binary;
        if is_text(&left) && is_text(&right) {
            if is_comparison(op) && (is_jsonb(&l, schema) || is_jsonb(&r, schema)) {
                return Ok(Transformed::yes(binary_expr(Key::Jsonb.of(*l)?, op, Key::Jsonb.of(*r)?)));
            }
            if op == Operator::StringConcat {
                return Ok(Transformed::yes(called("text_concat", vec![*l, *r])?));
            }
            return Ok(char_operands(l, op, r, schema));
        }
        let call =
            |function: Arc<ScalarUDF>, l: Box<Expr>, r: Box<Expr>| Ok(Transformed::yes(function.call(vec![*l, *r])));
        let integers = left.is_integer() && left == right;
        match op {
            Operator::Plus if integers => return call(int_add(), l, r),
            Operator::Minus if integers => return call(int_subtract(), l, r),
            Operator::Multiply if integers => return call(int_multiply(), l, r),
            Operator::Plus if left.is_floating() && left == right => return call(float_add(), l, r),
            Operator::Minus if left.is_floating() && left == right => return call(float_subtract(), l, r),
            Operator::Multiply if left.is_floating() && left == right => return call(float_multiply(), l, r),
            Operator::Divide if left.is_floating() && left == right => return call(float_divide(), l, r),
            Operator::Minus if is_timestamp(&left) && is_timestamp(&right) => return call(time_difference(), l, r),
            Operator::Plus if is_timestamp(&left) && is_interval(&right) => {
                return Ok(Transformed::yes(self.add_interval(time_add(), *l, *r, &left)));
            }
            Operator::Minus if is_timestamp(&left) && is_interval(&right) => {
                return Ok(Transformed::yes(self.add_interval(time_subtract(), *l, *r, &left)));
            }
            Operator::Plus if is_interval(&left) && is_timestamp(&right) => {
                return Ok(Transformed::yes(self.add_interval(time_add(), *r, *l, &right)));
            }
            Operator::Plus if is_interval(&left) && is_interval(&right) => {
                return Ok(Transformed::yes(called("interval_add", vec![*l, *r])?));
            }
            Operator::Minus if is_interval(&left) && is_interval(&right) => {
                return Ok(Transformed::yes(called("interval_subtract", vec![*l, *r])?));
            }
            _ if is_comparison(op) && is_interval(&left) && is_interval(&right) => {
                return Ok(Transformed::yes(binary_expr(Key::Interval.of(*l)?, op, Key::Interval.of(*r)?)));
            }
            _ => {}
        }
        Ok(Transformed::no(Expr::BinaryExpr(BinaryExpr { left: l, op, right: r })))
    }

    /// Adds an interval to a time. Days and months are added in the session's local time, hours to the point in time.
    fn add_interval(&self, function: Arc<ScalarUDF>, time: Expr, interval: Expr, time_type: &DataType) -> Expr {
        let has_changes = self.environment.format.time_zone.fixed_offset_s().is_none();
        let mut arguments = vec![time, interval];
        if let Some(zone) = self.zone.as_deref().filter(|_| has_changes && is_timestamptz(time_type)) {
            arguments.push(lit(zone));
        }
        function.call(arguments)
    }

    fn function(&self, mut function: ScalarFunction, schema: &DFSchema) -> Result<Transformed<Expr>> {
        match function.func.name() {
            // A char(n) is measured with its trailing spaces, as it is output.
            "octet_length" => {
                for argument in &mut function.args {
                    if let Some(length) = char_length(argument, schema) {
                        *argument = pad_char(std::mem::replace(argument, lit(0)), length);
                    }
                }
                Ok(Transformed::yes(Expr::ScalarFunction(function)))
            }
            "concat" | "concat_ws" | "format" => self.texts_of_arguments(function, schema),
            "array_to_string" => self.texts_of_array(function, schema),
            name if is_bounded(name) => Ok(Transformed::yes(called(name, function.args)?)),
            "greatest" | "least" => extreme_by_keys(function, schema),
            SERIES_LIST => Ok(Transformed::yes(series_list(&self.environment.format).call(function.args))),
            "age" => self.shown_in_zone(function, schema),
            "make_timestamptz" if function.args.len() == 6 => {
                function.args.extend(self.zone.as_deref().map(lit));
                Ok(Transformed::yes(Expr::ScalarFunction(function)))
            }
            "to_char" | "to_timestamp" if function.args.len() == 2 => {
                if function.func.name() == "to_timestamp" || is_timestamptz(&function.args[0].get_type(schema)?) {
                    function.args.extend(self.zone.as_deref().map(lit));
                }
                Ok(Transformed::yes(Expr::ScalarFunction(function)))
            }
            "to_jsonb" if function.args.len() == 1 => {
                let value = self.json_of(std::mem::replace(&mut function.args[0], lit(0)), schema)?;
                Ok(Transformed::yes(value))
            }
            "jsonb_build_array" | "jsonb_build_object" => self.json_of_arguments(function, schema),
            name if name.starts_with("json") => self.json_arguments(function, schema),
            _ => self.time_function(function, schema),
        }
    }

    /// Converts all arguments to the texts that clients would see.
    fn texts_of_arguments(&self, mut function: ScalarFunction, schema: &DFSchema) -> Result<Transformed<Expr>> {
        for argument in &mut function.args {
            let (_, field) = argument.to_field(schema)?;
            let sql_type = match SqlType::of_field(&field) {
                Some(SqlType::Text | SqlType::Varchar(_)) | None => continue,
                Some(sql_type) => sql_type,
            };
            let value = std::mem::replace(argument, lit(0));
            *argument = match sql_type {
                SqlType::Char(length) => pad_char(value, length),
                sql_type => to_text(value, sql_type, &self.environment.format),
            };
        }
        Ok(Transformed::yes(Expr::ScalarFunction(function)))
    }

    /// Converts a value to jsonb.
    fn json_of(&self, value: Expr, schema: &DFSchema) -> Result<Expr> {
        let (_, field) = value.to_field(schema)?;
        let null = || Expr::Literal(ScalarValue::Utf8(None), Some((&SqlType::Jsonb.field("lit", true)).into()));
        Ok(match SqlType::of_field(&field) {
            _ if field.data_type().is_null() => null(),
            Some(SqlType::Jsonb) => value,
            Some(sql_type) => to_json(value, sql_type, &self.environment.format),
            None => {
                let message = format!("a value of type {} cannot become a jsonb", field.data_type());
                return Err(external(SqlError::unsupported(message)));
            }
        })
    }

    /// Converts all arguments to jsonb, except for the keys of an object, which become texts.
    fn json_of_arguments(&self, mut function: ScalarFunction, schema: &DFSchema) -> Result<Transformed<Expr>> {
        let has_keys = function.func.name() == "jsonb_build_object";
        for (place, argument) in function.args.iter_mut().enumerate() {
            let value = std::mem::replace(argument, lit(0));
            *argument = if has_keys && place % 2 == 0 {
                self.cast(Cast::new(Box::new(value), DataType::Utf8), schema)?.data
            } else {
                self.json_of(value, schema)?
            };
        }
        Ok(Transformed::yes(Expr::ScalarFunction(function)))
    }

    /// Normalizes literals in places where a function expects a jsonb. Texts that are not literals are refused there.
    fn json_arguments(&self, mut function: ScalarFunction, schema: &DFSchema) -> Result<Transformed<Expr>> {
        let types = function.args.iter().map(|argument| argument.get_type(schema)).collect::<Result<Vec<_>>>()?;
        let mut changed = false;
        for place in json_places(&function.func, &types) {
            let argument = &mut function.args[place];
            if is_jsonb(argument, schema) {
                continue;
            }
            let is_literal = matches!(argument, Expr::Literal(..) | Expr::Placeholder(_));
            if !is_literal {
                return Err(no_function(function.func.name(), &types));
            }
            *argument = from_text(std::mem::replace(argument, lit(0)), SqlType::Jsonb, &self.environment.format);
            changed = true;
        }
        let expr = Expr::ScalarFunction(function);
        Ok(if changed { Transformed::yes(expr) } else { Transformed::no(expr) })
    }

    /// Converts the first argument to an array of texts.
    fn texts_of_array(&self, mut function: ScalarFunction, schema: &DFSchema) -> Result<Transformed<Expr>> {
        let Some(array) = function.args.first_mut() else {
            return Ok(Transformed::no(Expr::ScalarFunction(function)));
        };
        let (_, field) = array.to_field(schema)?;
        if let Some(SqlType::Array(element)) = SqlType::of_field(&field)
            && *element != SqlType::Text
        {
            *array = to_texts(std::mem::replace(array, lit(0)), *element, &self.environment.format);
        }
        Ok(Transformed::yes(Expr::ScalarFunction(function)))
    }

    /// Converts timestamptz arguments to the session's local time.
    fn shown_in_zone(&self, mut function: ScalarFunction, schema: &DFSchema) -> Result<Transformed<Expr>> {
        let Some(zone) = self.zone.as_deref() else { return Ok(Transformed::no(Expr::ScalarFunction(function))) };
        for argument in &mut function.args {
            if is_timestamptz(&argument.get_type(schema)?) {
                *argument = timezone().call(vec![lit(zone), std::mem::replace(argument, lit(0))]);
            }
        }
        Ok(Transformed::yes(Expr::ScalarFunction(function)))
    }

    /// Evaluates `date_trunc`, `date_part` and `extract` in the session's local time.
    fn time_function(&self, mut function: ScalarFunction, schema: &DFSchema) -> Result<Transformed<Expr>> {
        let Some(zone) = &self.zone else { return Ok(Transformed::no(Expr::ScalarFunction(function))) };
        let name = function.func.name();
        let truncates = name == "date_trunc";
        if !(truncates || matches!(name, "date_part" | "extract")) || function.args.len() != 2 {
            return Ok(Transformed::no(Expr::ScalarFunction(function)));
        }
        // The seconds since 1970 do not depend on the time zone.
        let epoch = matches!(&function.args[0], Expr::Literal(ScalarValue::Utf8(Some(part)), _)
            if part.eq_ignore_ascii_case("epoch"));
        if epoch || !is_timestamptz(&function.args[1].get_type(schema)?) {
            return Ok(Transformed::no(Expr::ScalarFunction(function)));
        }
        let zone = lit(zone.as_str());
        let last = if truncates { zone } else { timezone().call(vec![zone, function.args.remove(1)]) };
        function.args.push(last);
        Ok(Transformed::yes(Expr::ScalarFunction(function)))
    }
}

/// Rewrites BETWEEN and IN to compare values by their keys.
fn compared_by(key: Key, mut expr: Expr) -> Result<Expr> {
    match &mut expr {
        Expr::Between(between) => {
            [&mut between.expr, &mut between.low, &mut between.high]
                .into_iter()
                .try_for_each(|side| key.replace(side))?;
        }
        Expr::InList(list) => {
            key.replace(&mut list.expr)?;
            list.list.iter_mut().try_for_each(|item| key.replace(item))?;
        }
        _ => {}
    }
    Ok(expr)
}

/// `greatest` and `least` of intervals and jsonb: the first argument that has the extreme key.
fn extreme_by_keys(function: ScalarFunction, schema: &DFSchema) -> Result<Transformed<Expr>> {
    let key = function.args.first().map(|first| Key::find(first, schema)).transpose()?.flatten();
    // Numerics begin with their key. A volatile argument must not be evaluated twice.
    let Some(key) = key.filter(|key| *key != Key::Numeric && !function.args.iter().any(Expr::is_volatile)) else {
        return Ok(Transformed::no(Expr::ScalarFunction(function)));
    };
    let keys = function.args.iter().map(|argument| key.of(argument.clone())).collect::<Result<Vec<_>>>()?;
    let extreme = Box::new(function.func.call(keys.clone()));
    let choices = keys.into_iter().map(Box::new).zip(function.args.into_iter().map(Box::new)).collect();
    Ok(Transformed::yes(Expr::Case(Case::new(Some(extreme), choices, None))))
}

/// Whether the results of a CASE are jsonb.
fn is_jsonb_case(case: &Case, schema: &DFSchema) -> bool {
    let results = case.when_then_expr.iter().map(|(_, result)| result).chain(&case.else_expr);
    results.into_iter().any(|result| is_jsonb(result, schema))
}

/// Converts a decimal to the nearest float. Constants are converted while planning.
fn decimal_to_float(expr: Expr, to: &DataType) -> Expr {
    if let Expr::Literal(ScalarValue::Decimal128(Some(value), _, scale), _) = &expr {
        let double = decimal_to_double(*value, *scale);
        if *to == DataType::Float64 {
            return lit(double);
        }
    }
    let double = numeric_to_double().call(vec![expr]);
    if *to == DataType::Float64 { double } else { double_to_real().call(vec![double]) }
}

/// The length of a char(n) expression; `None` for other types.
fn char_length(expr: &Expr, schema: &DFSchema) -> Option<u32> {
    // Only these expressions have fields with metadata that names a char(n).
    if !matches!(expr, Expr::Column(_) | Expr::ScalarFunction(_) | Expr::Cast(_) | Expr::Alias(_)) {
        return None;
    }
    match SqlType::of_field(&expr.to_field(schema).ok()?.1) {
        Some(SqlType::Char(length)) => Some(length),
        _ => None,
    }
}

/// Removes trailing spaces from a constant without a type.
fn strip(expr: &mut Expr) {
    if let Expr::Literal(ScalarValue::Utf8(Some(text)), _) = expr {
        text.truncate(text.trim_end_matches(' ').len());
    }
}

/// Rewrites an operator on a char(n). An untyped constant beside it counts as a char(n), too. Regular expressions are
/// matched against the value with its trailing spaces.
fn char_operands(mut left: Box<Expr>, op: Operator, mut right: Box<Expr>, schema: &DFSchema) -> Transformed<Expr> {
    use Operator::{RegexIMatch, RegexMatch, RegexNotIMatch, RegexNotMatch};
    let changed = match op {
        RegexMatch | RegexIMatch | RegexNotMatch | RegexNotIMatch => match char_length(&left, schema) {
            Some(length) => {
                *left = pad_char(*left, length);
                true
            }
            None => false,
        },
        op if is_comparison(op) && char_length(&left, schema).is_some() => {
            strip(&mut right);
            true
        }
        op if is_comparison(op) && char_length(&right, schema).is_some() => {
            strip(&mut left);
            true
        }
        _ => false,
    };
    let expr = Expr::BinaryExpr(BinaryExpr { left, op, right });
    if changed { Transformed::yes(expr) } else { Transformed::no(expr) }
}

fn has_length(sql_type: &SqlType) -> bool {
    matches!(sql_type, SqlType::Varchar(Some(_)) | SqlType::Char(_))
}

fn same_length(from: &Field, to: &Field) -> bool {
    SqlType::of_field(from) == SqlType::of_field(to)
}

fn is_comparison(op: Operator) -> bool {
    use Operator::{Eq, Gt, GtEq, IsDistinctFrom, IsNotDistinctFrom, Lt, LtEq, NotEq};
    matches!(op, Eq | NotEq | Lt | LtEq | Gt | GtEq | IsDistinctFrom | IsNotDistinctFrom)
}

fn is_text(data_type: &DataType) -> bool {
    matches!(data_type, DataType::Utf8 | DataType::LargeUtf8 | DataType::Utf8View)
}

fn is_decimal(data_type: &DataType) -> bool {
    matches!(data_type, DataType::Decimal128(..))
}

fn is_timestamp(data_type: &DataType) -> bool {
    matches!(data_type, DataType::Timestamp(TimeUnit::Microsecond, _))
}

fn is_timestamptz(data_type: &DataType) -> bool {
    matches!(data_type, DataType::Timestamp(_, Some(_)))
}
