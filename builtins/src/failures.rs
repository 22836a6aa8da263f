//! Errors of expressions, with PostgreSQL's SQLSTATE and message. Our own functions name the SQLSTATE where they fail
//! ([`function_error`]). Errors of Arrow, DataFusion and the `regex` crate are recognised by their variant, or by their
//! wording where the variant is too general. The tests provoke each wording in its library. Gateways and data nodes
//! both report errors in this form.

use std::error::Error;
use std::fmt;

use arrow::datatypes::DataType;
use arrow::error::ArrowError;
use datafusion::common::DataFusionError;
use meridian_types::arrays::ArrayError;
use meridian_types::sqlstate::{
    DIVISION_BY_ZERO, INVALID_ARGUMENT_FOR_NTILE_FUNCTION, INVALID_DATETIME_FORMAT, INVALID_PARAMETER_VALUE,
    INVALID_REGULAR_EXPRESSION, INVALID_TEXT_REPRESENTATION, NUMERIC_VALUE_OUT_OF_RANGE, OUT_OF_MEMORY,
    PROGRAM_LIMIT_EXCEEDED, UNDEFINED_FUNCTION,
};

/// An error that a user can cause: a mistake, or an exceeded limit.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Failure {
    pub sqlstate: &'static str,
    pub message: String,
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.message)
    }
}

impl Error for Failure {}

/// A function's error, which keeps its SQLSTATE on its way through DataFusion.
pub fn function_error(sqlstate: &'static str, message: impl Into<String>) -> DataFusionError {
    DataFusionError::External(Box::new(failure(sqlstate, message)))
}

pub(crate) fn array_error(error: ArrayError) -> DataFusionError {
    function_error(error.sqlstate, error.message)
}

/// The name under which programs outside this workspace know [`function_error`].
pub use function_error as refusal;

/// Rejects the types of a call's arguments. DataFusion replaces errors of coercion by a text of its own, so this one
/// cannot carry an SQLSTATE.
pub fn no_such_function(name: &str, types: &[DataType]) -> DataFusionError {
    let types: Vec<_> = types.iter().map(ToString::to_string).collect();
    DataFusionError::Plan(format!("function {name}({}) does not exist", types.join(", ")))
}

/// The failure behind an error. `None` for errors that users cannot cause.
#[must_use]
pub fn failure_of(error: &DataFusionError) -> Option<Failure> {
    match error {
        DataFusionError::Execution(message) => of_words(message),
        DataFusionError::ArrowError(inner, _) => of_arrow(inner),
        DataFusionError::External(inner) => of_any(inner.as_ref()),
        DataFusionError::Context(_, inner) | DataFusionError::Diagnostic(_, inner) => failure_of(inner),
        DataFusionError::Shared(inner) => failure_of(inner),
        _ => None,
    }
}

/// The failure behind an error of any type.
#[must_use]
pub fn of_any(error: &(dyn Error + Send + Sync + 'static)) -> Option<Failure> {
    if let Some(failure) = error.downcast_ref::<Failure>() {
        return Some(failure.clone());
    }
    if let Some(inner) = error.downcast_ref::<DataFusionError>() {
        return failure_of(inner);
    }
    if let Some(inner) = error.downcast_ref::<ArrowError>() {
        return of_arrow(inner);
    }
    error.downcast_ref::<regex::Error>().map(of_regex)
}

/// The failure behind one of Arrow's errors.
#[must_use]
pub fn of_arrow(error: &ArrowError) -> Option<Failure> {
    match error {
        ArrowError::ExternalError(inner) => of_any(inner.as_ref()),
        ArrowError::DivideByZero => Some(failure(DIVISION_BY_ZERO, "division by zero")),
        ArrowError::ArithmeticOverflow(message) => Some(overflow(message)),
        ArrowError::CastError(message) | ArrowError::ParseError(message) => Some(of_cast(message)),
        ArrowError::InvalidArgumentError(message) if is_long_decimal(message) => Some(numeric_overflow()),
        ArrowError::InvalidArgumentError(message) | ArrowError::ComputeError(message) => of_words(message),
        ArrowError::MemoryError(_) => Some(failure(OUT_OF_MEMORY, "out of memory")),
        ArrowError::OffsetOverflowError(_) => {
            Some(failure(PROGRAM_LIMIT_EXCEEDED, "the result of an expression is too large"))
        }
        _ => None,
    }
}

fn failure(sqlstate: &'static str, message: impl Into<String>) -> Failure {
    Failure { sqlstate, message: message.into() }
}

/// The failure for a library's message.
#[must_use]
pub fn of_words(message: &str) -> Option<Failure> {
    of_pattern(message).or_else(|| of_library(first_line(message)))
}

fn of_library(line: &str) -> Option<Failure> {
    if line.starts_with("NTILE requires a positive integer") {
        return Some(failure(INVALID_ARGUMENT_FOR_NTILE_FUNCTION, "argument of ntile must be greater than zero"));
    }
    if line.ends_with("out of range") {
        return Some(failure(NUMERIC_VALUE_OUT_OF_RANGE, line));
    }
    if line.to_ascii_lowercase().contains("overflow") {
        return Some(overflow(line));
    }
    // The call does not match any of the types that DataFusion's function accepts.
    if WRONG_TYPE_MESSAGES.iter().any(|words| line.contains(words)) {
        return Some(failure(UNDEFINED_FUNCTION, line));
    }
    INVALID_VALUE_MESSAGES.iter().any(|words| line.contains(words)).then(|| failure(INVALID_PARAMETER_VALUE, line))
}

/// Parts of DataFusion's errors about arguments of a wrong type.
const WRONG_TYPE_MESSAGES: [&str; 6] = [
    "does not support type",
    "expects list",
    "expects array",
    "expects at least",
    "Cannot access field at argument",
    "Unsupported data type",
];
/// Parts of DataFusion's errors about arguments with an invalid value.
const INVALID_VALUE_MESSAGES: [&str; 7] = [
    " requires ",
    " must be ",
    " must not ",
    " expects ",
    "Expected an integer value",
    "Expected a signed integer literal",
    "Unsupported type '",
];

/// Messages of the `regex` crate, and PostgreSQL's messages for the same errors. One line of the crate's message has
/// the reason.
const PATTERNS: &[(&str, &str)] = &[
    ("unclosed character class", "brackets [] not balanced"),
    ("unclosed group", "parentheses () not balanced"),
    ("unopened group", "parentheses () not balanced"),
    ("repetition operator missing expression", "quantifier operand invalid"),
    ("unclosed counted repetition", "braces {} not balanced"),
    ("repetition quantifier expects a valid decimal", "invalid repetition count(s)"),
    ("invalid repetition count range", "invalid repetition count(s)"),
    ("invalid character class range", "invalid character range"),
    ("incomplete escape sequence", "invalid escape \\ sequence"),
    ("unrecognized escape sequence", "invalid escape \\ sequence"),
    ("hexadecimal", "invalid escape \\ sequence"),
    ("exceeds size limit", TOO_COMPLEX),
    // Arrow passes on the crate's errors in their debug form.
    ("CompiledTooBig", TOO_COMPLEX),
];

const TOO_COMPLEX: &str = "regular expression is too complex";

/// The failure for an error of the `regex` crate that a library has turned into a string. `None` if the message is
/// about something else.
#[must_use]
pub fn of_pattern(message: &str) -> Option<Failure> {
    let lower = message.to_ascii_lowercase();
    let is_pattern = ["regex parse error", "regular expression did not compile", "compiled regex exceeds"];
    if !is_pattern.iter().any(|words| lower.contains(words)) {
        return None;
    }
    Some(of_pattern_message(message))
}

fn of_pattern_message(message: &str) -> Failure {
    // The lines before the reason quote the pattern, which may contain any words.
    let reason = message.lines().rev().find_map(|line| line.strip_prefix("error: "));
    let reason = reason.unwrap_or_else(|| message.lines().last().unwrap_or_default());

    let known = PATTERNS.iter().find(|(words, _)| reason.contains(words));
    invalid_pattern(known.map_or(reason, |(_, words)| words))
}

fn of_regex(error: &regex::Error) -> Failure {
    match error {
        regex::Error::CompiledTooBig(_) => invalid_pattern(TOO_COMPLEX),
        other => of_pattern_message(&other.to_string()),
    }
}

fn invalid_pattern(reason: &str) -> Failure {
    failure(INVALID_REGULAR_EXPRESSION, format!("invalid regular expression: {reason}"))
}

/// An error of the `regex` crate with PostgreSQL's message.
pub(crate) fn pattern_error(error: &regex::Error) -> DataFusionError {
    DataFusionError::External(Box::new(of_regex(error)))
}

fn is_long_decimal(message: &str) -> bool {
    message.contains("too large to store in a Decimal") || message.contains("Decimal128 of precision")
}

fn numeric_overflow() -> Failure {
    failure(NUMERIC_VALUE_OUT_OF_RANGE, "numeric field overflow")
}

/// The failure for an integer overflow. DataFusion names the type: `Int32Array overflow on abs(-2147483648)`. Arrow
/// names only the operands: `Overflow happened on: 2147483647 + 1`. The type is then guessed from their size.
fn overflow(message: &str) -> Failure {
    let named = pg_type(message.split(' ').next().unwrap_or_default().trim_end_matches("Array"));
    if matches!(named, "smallint" | "integer" | "bigint") {
        return failure(NUMERIC_VALUE_OUT_OF_RANGE, format!("{named} out of range"));
    }
    let operands = message.rsplit(": ").next().unwrap_or_default();
    let numbers: Vec<i128> = operands.split_whitespace().filter_map(|word| word.parse().ok()).collect();
    let fit = |min: i128, max: i128| !numbers.is_empty() && numbers.iter().all(|n| (min..=max).contains(n));
    let what = if fit(i16::MIN.into(), i16::MAX.into()) {
        "smallint"
    } else if fit(i32::MIN.into(), i32::MAX.into()) {
        "integer"
    } else if fit(i64::MIN.into(), i64::MAX.into()) {
        "bigint"
    } else {
        return numeric_overflow();
    };
    failure(NUMERIC_VALUE_OUT_OF_RANGE, format!("{what} out of range"))
}

fn of_cast(message: &str) -> Failure {
    if is_long_decimal(message) {
        return numeric_overflow();
    }
    // Cannot cast string 'abc' to value of Int32 type
    if let (Some(value), Some(target)) =
        (between(message, "string '", "' to value"), between(message, "to value of ", " type"))
    {
        return invalid_text(pg_type(target), value);
    }
    // Can't cast value 70000 to type Int16; or for a decimal: value of 70000 is out of range Int16
    if (message.contains("Can't cast value ") || message.contains(" is out of range Int"))
        && let Some(target) = message.rsplit(' ').next()
    {
        return failure(NUMERIC_VALUE_OUT_OF_RANGE, format!("{} out of range", pg_type(target)));
    }
    if let Some(value) = between(message, "Error parsing timestamp from '", "'") {
        return failure(INVALID_DATETIME_FORMAT, format!("invalid input syntax for type timestamp: \"{value}\""));
    }
    if message.contains("nterval") {
        let value = between(message, "\"", "\"").or_else(|| between(message, "'", "'")).unwrap_or_default();
        return failure(INVALID_DATETIME_FORMAT, format!("invalid input syntax for type interval: \"{value}\""));
    }
    if message.contains("overflow") || message.contains("out of range") {
        return failure(NUMERIC_VALUE_OUT_OF_RANGE, "value out of range");
    }
    failure(INVALID_TEXT_REPRESENTATION, first_line(message))
}

fn invalid_text(target: &str, value: &str) -> Failure {
    let is_integer = matches!(target, "smallint" | "integer" | "bigint");
    if is_integer && value.trim().parse::<i128>().is_ok() {
        return failure(NUMERIC_VALUE_OUT_OF_RANGE, format!("value \"{value}\" is out of range for type {target}"));
    }
    let state = if target.starts_with("time") || matches!(target, "date" | "interval") {
        INVALID_DATETIME_FORMAT
    } else {
        INVALID_TEXT_REPRESENTATION
    };
    failure(state, format!("invalid input syntax for type {target}: \"{value}\""))
}

/// PostgreSQL's name for a type that a message names as in Arrow.
#[must_use]
pub fn pg_type(arrow: &str) -> &str {
    let arrow = arrow.trim();
    match arrow {
        "Boolean" => "boolean",
        "Int8" | "Int16" => "smallint",
        "UInt16" | "Int32" => "integer",
        "UInt32" | "Int64" => "bigint",
        "Float16" | "Float32" => "real",
        "Float64" => "double precision",
        "Utf8" | "LargeUtf8" | "Utf8View" => "text",
        "Null" => "unknown",
        "Date32" | "Date64" => "date",
        "Binary" | "BinaryView" => "bytea",
        "LargeBinary" => "numeric",
        "FixedSizeBinary(16)" => "uuid",
        _ if arrow.starts_with("Timestamp") && (arrow.contains("UTC") || arrow.contains('+')) => {
            "timestamp with time zone"
        }
        _ if arrow.starts_with("Timestamp") => "timestamp without time zone",
        _ if arrow.starts_with("Time64") || arrow.starts_with("Time32") => "time without time zone",
        _ if arrow.starts_with("Interval") || arrow.starts_with("Duration") => "interval",
        _ if arrow.starts_with("Decimal") || arrow == "UInt64" => "numeric",
        _ => arrow,
    }
}

/// The text between two others.
#[must_use]
pub fn between<'a>(text: &'a str, before: &str, after: &str) -> Option<&'a str> {
    let rest = text.split_once(before)?.1;
    rest.split_once(after).map(|(found, _)| found)
}

/// The first line of a library's message, without the library's prefix and the full stop.
#[must_use]
pub fn first_line(message: &str) -> &str {
    let mut line = message.lines().next().unwrap_or_default();
    let starts =
        ["Error during planning: ", "Execution error: ", "This feature is not implemented: ", "Compute error: "];
    while let Some(rest) = starts.iter().find_map(|start| line.strip_prefix(start)) {
        line = rest;
    }
    line.trim().trim_end_matches('.')
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use arrow::array::{Decimal128Array, Int32Array, Int64Array, IntervalYearMonthArray, TimestampMicrosecondArray};
    use arrow::compute::kernels::numeric;
    use arrow::compute::{CastOptions, cast_with_options};
    use arrow::datatypes::{Field, FieldRef, IntervalUnit, TimeUnit};
    use datafusion::common::ScalarValue;
    use datafusion::execution::SessionStateDefaults;
    use datafusion::logical_expr::function::PartitionEvaluatorArgs;
    use datafusion::logical_expr::{ColumnarValue, ReturnFieldArgs, ScalarFunctionArgs};
    use datafusion::physical_expr::expressions::lit;

    use super::*;

    fn check(error: DataFusionError, sqlstate: &str, message: &str) {
        let found = failure_of(&error.context("while it ran"));
        assert_eq!(found, Some(Failure { sqlstate: found.as_ref().unwrap().sqlstate, message: message.to_owned() }));
        assert_eq!(found.unwrap().sqlstate, sqlstate);
    }

    fn arrow(error: ArrowError) -> DataFusionError {
        DataFusionError::ArrowError(Box::new(error), None)
    }

    #[test]
    fn our_errors_keep_their_sqlstate() {
        check(function_error("22008", "overflow: out of range"), "22008", "overflow: out of range");
        let nested = function_error("2201E", "cannot take logarithm of zero");
        check(arrow(ArrowError::from(nested)), "2201E", "cannot take logarithm of zero");
        assert_eq!(of_words("a message that no library has"), None);
    }

    fn fields_of(arguments: &[ScalarValue]) -> Vec<FieldRef> {
        arguments.iter().map(|value| Arc::new(Field::new("v", value.data_type(), true))).collect()
    }

    /// The error of one of DataFusion's scalar functions, for arguments that were not coerced.
    fn fail_call(name: &str, arguments: &[ScalarValue]) -> DataFusionError {
        let functions = SessionStateDefaults::default_scalar_functions();
        let function = functions.iter().find(|function| function.name() == name).unwrap();
        let arg_fields = fields_of(arguments);
        let constants: Vec<_> = arguments.iter().map(Some).collect();

        let field =
            function.return_field_from_args(ReturnFieldArgs { arg_fields: &arg_fields, scalar_arguments: &constants });
        let result = field.and_then(|return_field| {
            let args = arguments.iter().cloned().map(ColumnarValue::Scalar).collect();
            let config_options = Arc::default();
            function.invoke_with_args(ScalarFunctionArgs {
                args,
                arg_fields,
                number_rows: 1,
                return_field,
                config_options,
            })
        });
        result.expect_err(name)
    }

    fn fail_window(name: &str, arguments: &[ScalarValue]) -> DataFusionError {
        let functions = SessionStateDefaults::default_window_functions();
        let function = functions.iter().find(|function| function.name() == name).unwrap();
        let constants: Vec<_> = arguments.iter().cloned().map(lit).collect();
        let fields = fields_of(arguments);

        let evaluator =
            function.partition_evaluator_factory(PartitionEvaluatorArgs::new(&constants, &fields, false, false));
        evaluator.expect_err(name)
    }

    fn fail_cast(value: impl Into<ScalarValue>, target: &DataType) -> DataFusionError {
        let value: ScalarValue = value.into();
        let strict = CastOptions { safe: false, ..CastOptions::default() };
        arrow(cast_with_options(&value.to_array().unwrap(), target, &strict).unwrap_err())
    }

    fn check_wording(error: &DataFusionError, words: &str, sqlstate: &str) {
        let found = failure_of(error).unwrap_or_else(|| panic!("{error} is not recognised"));
        assert!(found.message.contains(words), "{error} lacks {words:?}");
        assert_eq!(found.sqlstate, sqlstate, "{error}");
    }

    #[test]
    fn errors_of_arithmetic_get_postgresql_messages() {
        let integer = |value: i32| Int32Array::from(vec![value]);
        let bigint = |value: i64| Int64Array::from(vec![value]);
        check(arrow(numeric::div(&integer(1), &integer(0)).unwrap_err()), "22012", "division by zero");
        check(arrow(numeric::add(&integer(i32::MAX), &integer(1)).unwrap_err()), "22003", "integer out of range");
        check(arrow(numeric::mul(&bigint(i64::MAX), &bigint(2)).unwrap_err()), "22003", "bigint out of range");
        check(fail_call("abs", &[i32::MIN.into()]), "22003", "integer out of range");

        let last_time = TimestampMicrosecondArray::from(vec![i64::MAX]);
        let later = numeric::add(&last_time, &IntervalYearMonthArray::from(vec![1]));
        check(arrow(later.unwrap_err()), "22003", "Timestamp out of range");

        for value in [100_i128, -100] {
            let decimal = Decimal128Array::from(vec![value]).with_precision_and_scale(2, 0).unwrap();
            check(arrow(decimal.validate_decimal_precision(2).unwrap_err()), "22003", "numeric field overflow");
        }
    }

    #[test]
    fn errors_of_casts_get_postgresql_messages() {
        check(fail_cast("abc", &DataType::Int32), "22P02", "invalid input syntax for type integer: \"abc\"");
        let large = "value \"99999999999\" is out of range for type integer";
        check(fail_cast("99999999999", &DataType::Int32), "22003", large);
        check(fail_cast(70_000_i32, &DataType::Int16), "22003", "smallint out of range");
        check(
            fail_cast(ScalarValue::Decimal128(Some(70_000), 5, 0), &DataType::Int16),
            "22003",
            "smallint out of range",
        );
        check(fail_cast(ScalarValue::Date64(Some(i64::MAX)), &DataType::Date32), "22003", "value out of range");

        let times = [
            (DataType::Date32, "date"),
            (DataType::Timestamp(TimeUnit::Microsecond, None), "timestamp"),
            (DataType::Interval(IntervalUnit::MonthDayNano), "interval"),
        ];
        for (target, name) in times {
            check(fail_cast("1 x", &target), "22007", &format!("invalid input syntax for type {name}: \"1 x\""));
        }
    }

    #[test]
    fn datafusion_has_each_wording_about_a_wrong_type() {
        let one = || ScalarValue::from(1_i64);
        let errors: [_; WRONG_TYPE_MESSAGES.len()] = [
            fail_call("array_ndims", &[one()]),
            fail_call("array_sort", &[one()]),
            fail_call("arrays_zip", &[one()]),
            fail_call("array_replace", &[one()]),
            fail_call("get_field", &[one(), "a".into()]),
            fail_call("left", &[one(), one()]),
        ];

        for (error, words) in errors.iter().zip(WRONG_TYPE_MESSAGES) {
            check_wording(error, words, "42883");
        }
    }

    #[test]
    fn datafusion_has_each_wording_about_an_invalid_value() {
        let zero = || ScalarValue::from(0_i64);
        let letter = || ScalarValue::from("a");
        let errors: [_; INVALID_VALUE_MESSAGES.len()] = [
            fail_call("get_field", &[zero()]),
            fail_call("overlay", &[letter(), letter(), zero()]),
            fail_call("split_part", &[letter(), letter(), zero()]),
            fail_call("array_sort", &[zero(), zero(), zero(), zero()]),
            fail_window("lag", &[zero(), letter()]),
            fail_window("nth_value", &[zero(), letter()]),
            fail_call("arrow_cast", &[zero(), letter()]),
        ];

        for (error, words) in errors.iter().zip(INVALID_VALUE_MESSAGES) {
            check_wording(error, words, "22023");
        }
        check(fail_window("ntile", &[zero()]), "22014", "argument of ntile must be greater than zero");
    }

    #[test]
    fn regex_errors_get_postgresql_messages() {
        let cases = [
            ("[", "brackets [] not balanced"),
            ("a(", "parentheses () not balanced"),
            ("a)", "parentheses () not balanced"),
            ("*", "quantifier operand invalid"),
            ("a{1", "braces {} not balanced"),
            ("a{x}", "invalid repetition count(s)"),
            ("a{2,1}", "invalid repetition count(s)"),
            ("[b-a]", "invalid character range"),
            (r"\", r"invalid escape \ sequence"),
            (r"\y", r"invalid escape \ sequence"),
            (r"\xZZ", r"invalid escape \ sequence"),
            ("(a{1000}){1000}", "regular expression is too complex"),
            ("unclosed group(?z)", "unrecognized flag"),
        ];
        let strings = arrow::array::StringArray::from(vec!["a"]);

        for (pattern, reason) in cases {
            let message = format!("invalid regular expression: {reason}");
            let of_crate = regex::Regex::new(pattern).unwrap_err();
            let of_arrow =
                arrow::compute::kernels::regexp::regexp_is_match_scalar(&strings, pattern, None).unwrap_err();

            check(pattern_error(&of_crate), "2201B", &message);
            check(DataFusionError::Execution(of_crate.to_string()), "2201B", &message);
            check(DataFusionError::External(Box::new(of_crate)), "2201B", &message);
            check(arrow(of_arrow), "2201B", &message);
        }
    }

    #[test]
    fn a_foreign_error_is_not_judged_by_its_words() {
        assert_eq!(of_any(&std::io::Error::other("regex parse error")), None);
    }
}
