//! Calls that fill gaps. Their arguments become positional, and the records around the range of `interpolate`, such as
//! `(time, value)`, become calls of a function.

use datafusion::sql::sqlparser::ast::{
    DataType, Expr, FunctionArg, FunctionArgExpr, FunctionArgumentList, FunctionArguments, SelectItem, SetExpr, Value,
};
use meridian_hyperfunctions::gaps::{GAPFILL, INTERPOLATE, LOCF};
use meridian_planner_base::error::SqlError;
use meridian_planner_syntax::calls::function_name;
use meridian_proto::zone::Zone;

use super::calls::{argument_name, by_place, name_assigned, placed};
use super::literals::value;
use super::{call, hidden};
use crate::functions::record::RECORD;

const WITH_ZONE: [&str; 5] = ["bucket_width", "ts", "timezone", "start", "finish"];
const WITHOUT_ZONE: [&str; 4] = ["bucket_width", "ts", "start", "finish"];
const LOCF_ARGUMENTS: [&str; 3] = ["value", "prev", "treat_null_as_missing"];
const INTERPOLATE_ARGUMENTS: [&str; 3] = ["value", "prev", "next"];

/// Must run before the arguments are visited, since rows are refused elsewhere.
pub(super) fn prepare(expr: &mut Expr) -> Result<(), SqlError> {
    let Expr::Function(function) = expr else { return Ok(()) };
    let Some(name) = function_name(&function.name) else { return Ok(()) };
    let FunctionArguments::List(list) = &mut function.args else { return Ok(()) };
    if [GAPFILL, LOCF, INTERPOLATE].contains(&name.as_str()) {
        name_assigned(list);
    }
    match name.as_str() {
        GAPFILL => place_bounds(list),
        LOCF => {
            let places = by_place(LOCF, list, &LOCF_ARGUMENTS)?;
            list.args = placed(up_to_last(places));
            Ok(())
        }
        INTERPOLATE => {
            let mut places = by_place(INTERPOLATE, list, &INTERPOLATE_ARGUMENTS)?;
            for record in places.iter_mut().skip(1).flatten() {
                name_record(record)?;
            }
            list.args = placed(up_to_last(places));
            Ok(())
        }
        _ => Ok(()),
    }
}

/// The arguments up to the last one that is given, with NULL for those left out.
fn up_to_last<const N: usize>(places: [Option<Expr>; N]) -> impl Iterator<Item = Expr> {
    let count = places.iter().rposition(Option::is_some).map_or(0, |last| last + 1);
    places.into_iter().take(count).map(|place| place.unwrap_or_else(null))
}

/// Writes start and finish as the last two arguments, after the time zone if there is one. A single third argument that
/// is no literal stays as it is: its type tells whether it is a time zone.
fn place_bounds(list: &mut FunctionArgumentList) -> Result<(), SqlError> {
    let is_positional = |argument: &&FunctionArg| matches!(argument, FunctionArg::Unnamed(_));
    let count = list.args.iter().take_while(is_positional).count();
    let names =
        |name: &str| list.args.iter().any(|argument| argument_name(argument).is_some_and(|given| given == name));
    let third = match list.args.get(2) {
        Some(FunctionArg::Unnamed(FunctionArgExpr::Expr(third))) => Some(text_of(third)),
        _ => None,
    };
    let has_zone = match third {
        _ if count == 5 || names("timezone") => true,
        Some(Some(text)) => Zone::parse(text).is_some(),
        Some(None) if list.args.len() == 3 => return Ok(()),
        Some(None) => names("start"),
        None => false,
    };
    let (mut places, bounds) = if has_zone {
        let [width, time, zone, start, finish] = by_place(GAPFILL, list, &WITH_ZONE)?;
        (vec![width, time, zone], [start, finish])
    } else {
        let [width, time, start, finish] = by_place(GAPFILL, list, &WITHOUT_ZONE)?;
        (vec![width, time], [start, finish])
    };
    if bounds.iter().any(Option::is_some) {
        places.extend(bounds);
    }
    list.args = placed(places.into_iter().map(|place| place.unwrap_or_else(null)));
    Ok(())
}

fn null() -> Expr {
    value(Value::Null)
}

/// The text of a literal.
fn text_of(expr: &Expr) -> Option<&str> {
    let Expr::Value(literal) = expr else { return None };
    match &literal.value {
        Value::SingleQuotedString(text) | Value::EscapedStringLiteral(text) => Some(text),
        _ => None,
    }
}

/// Replaces a record by a call of our function. A subquery may select the record.
fn name_record(expr: &mut Expr) -> Result<(), SqlError> {
    let values = match expr {
        Expr::Nested(inner) => return name_record(inner),
        Expr::Cast { expr: inner, data_type: DataType::Custom(name, _), .. }
            if function_name(name).is_some_and(|name| name == "record") =>
        {
            *expr = (**inner).clone();
            return name_record(expr);
        }
        Expr::Subquery(query) => {
            let SetExpr::Select(select) = query.body.as_mut() else { return Ok(()) };
            return match select.projection.as_mut_slice() {
                [SelectItem::UnnamedExpr(selected) | SelectItem::ExprWithAlias { expr: selected, .. }] => {
                    name_record(selected)
                }
                _ => Ok(()),
            };
        }
        Expr::Tuple(values) => std::mem::take(values),
        Expr::Function(row) if function_name(&row.name).is_some_and(|name| name == "row") => {
            let FunctionArguments::List(list) = &row.args else { return Ok(()) };
            let value = |argument: &FunctionArg| match argument {
                FunctionArg::Unnamed(FunctionArgExpr::Expr(value)) => Some(value.clone()),
                _ => None,
            };
            list.args.iter().filter_map(value).collect()
        }
        _ => return Ok(()),
    };
    if values.len() != 2 {
        return Err(SqlError::new("22023", "interpolate RECORD arguments must have 2 elements"));
    }
    *expr = call(&hidden(RECORD), values);
    Ok(())
}

#[cfg(test)]
mod tests {
    use crate::rewrite::rewrite_expression;
    use meridian_planner_syntax::output_names::HIDDEN;
    use meridian_planner_syntax::trees::parse_expression;

    fn rewritten(sql: &str) -> Result<String, meridian_planner_base::error::SqlError> {
        Ok(rewrite_expression(&parse_expression(sql).unwrap())?.to_string().replace(HIDDEN, "%"))
    }

    #[test]
    fn bounds_come_last_after_a_time_zone() {
        let check = |given: &str, expected: &str| {
            let call = rewritten(&format!("public.time_bucket_gapfill('1 day', t{given})")).unwrap();
            assert_eq!(call, format!("time_bucket_gapfill('1 day', t{expected})"));
        };
        check("", "");
        check(", a, b", ", a, b");
        check(", '2024-01-01', '2024-02-01'", ", '2024-01-01', '2024-02-01'");
        check(", '2024-01-01'", ", '2024-01-01', NULL");
        check(", a", ", a");
        check(", finish => b", ", NULL, b");
        check(", finish := b, start => a", ", a, b");
        check(", 'Europe/Berlin'", ", 'Europe/Berlin'");
        check(", 'Europe/Berlin', a", ", 'Europe/Berlin', a, NULL");
        check(", z, a, b", ", z, a, b");
        check(", z, start => a", ", z, a, NULL");
        check(", finish => b, timezone => 'UTC'", ", 'UTC', NULL, b");
        assert_eq!(rewritten("time_bucket_gapfill('1 day', t, stop => b)").unwrap_err().sqlstate, "42883");
    }

    #[test]
    fn records_become_calls() {
        let check = |given: &str, expected: &str| assert_eq!(rewritten(given).unwrap(), expected, "{given}");
        check("locf(v, treat_null_as_missing => true)", "locf(v, NULL, true)");
        check("interpolate(v)", "interpolate(v)");
        check("interpolate(v, next => (t, w))", "interpolate(v, NULL, %time_and_value(t, w))");
        check("interpolate(v, (t, w)::record)", "interpolate(v, %time_and_value(t, w))");
        let error = rewritten("interpolate(v, (a, b, c))").unwrap_err();
        assert_eq!(error.message, "interpolate RECORD arguments must have 2 elements");
    }
}
