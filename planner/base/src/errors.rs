//! Translates errors of DataFusion and Arrow to PostgreSQL's SQLSTATEs and messages: by variant, or by the message's
//! wording where the variant is too general. The tests provoke those errors in the libraries themselves.

use std::error::Error;
use std::io::{self, ErrorKind};

use arrow::error::ArrowError;
use datafusion::common::DataFusionError;
use meridian_hyperfunctions::failures::{self, Failure, between, first_line, pg_type};
use meridian_pgtypes::ValueError;
use meridian_proto::Rejection;
use meridian_proto::sqlstate::{
    CANNOT_COERCE, CARDINALITY_VIOLATION, CONFIGURATION_LIMIT_EXCEEDED, DATATYPE_MISMATCH, DISK_FULL, INTERNAL_ERROR,
    INVALID_PARAMETER_VALUE, INVALID_ROW_COUNT_IN_LIMIT_CLAUSE, INVALID_ROW_COUNT_IN_RESULT_OFFSET_CLAUSE, IO_ERROR,
    OUT_OF_MEMORY, QUERY_CANCELED, SYNTAX_ERROR, TRANSACTION_RESOLUTION_UNKNOWN, UNDEFINED_FUNCTION,
};

use crate::error::SqlError;

/// Wraps one of our errors, so that it can pass through DataFusion.
pub fn external(error: impl Into<SqlError>) -> DataFusionError {
    DataFusionError::External(Box::new(error.into()))
}

/// The error for rows that cannot be delivered after their commit. Any other SQLSTATE would invite a second run (R25).
pub fn after_commit(cause: &SqlError) -> SqlError {
    SqlError::new(TRANSACTION_RESOLUTION_UNKNOWN, "the statement has committed, but its result could not be sent")
        .with_detail(cause.message.clone())
}

impl From<DataFusionError> for SqlError {
    fn from(error: DataFusionError) -> Self {
        translate(&error)
    }
}

impl From<ArrowError> for SqlError {
    fn from(error: ArrowError) -> Self {
        translate_arrow(&error)
    }
}

/// The error that a client would get.
pub fn translate(error: &DataFusionError) -> SqlError {
    match error {
        DataFusionError::External(inner) => translate_any(inner.as_ref()),
        DataFusionError::ArrowError(inner, _) => translate_arrow(inner),
        DataFusionError::Context(_, inner) | DataFusionError::Diagnostic(_, inner) => translate(inner),
        DataFusionError::Shared(inner) => translate(inner),
        DataFusionError::Collection(errors) => match errors.first() {
            Some(first) => translate(first),
            None => SqlError::new(INTERNAL_ERROR, error.strip_backtrace()),
        },
        DataFusionError::ResourcesExhausted(message) => SqlError::new(OUT_OF_MEMORY, "out of memory")
            .with_detail(first_line(message))
            .with_hint("Ask for fewer rows or groups at once, or raise \"sql.memory\" or the role's own limit."),
        DataFusionError::NotImplemented(message) => not_implemented(message),
        DataFusionError::Plan(message) => plan_error(message),
        DataFusionError::Execution(message) => execution_error(message),
        DataFusionError::ExecutionJoin(join) if join.is_cancelled() => canceled(),
        DataFusionError::IoError(cause) => io_error(cause, &cause.to_string()),
        other => SqlError::new(INTERNAL_ERROR, first_line(&other.strip_backtrace())),
    }
}

fn translate_any(error: &(dyn Error + Send + Sync + 'static)) -> SqlError {
    if let Some(sql) = error.downcast_ref::<SqlError>() {
        return sql.clone();
    }
    if let Some(rejection) = error.downcast_ref::<Rejection>() {
        return rejection.clone().into();
    }
    if let Some(value) = error.downcast_ref::<ValueError>() {
        return value.clone().into();
    }
    if let Some(inner) = error.downcast_ref::<DataFusionError>() {
        return translate(inner);
    }
    if let Some(inner) = error.downcast_ref::<ArrowError>() {
        return translate_arrow(inner);
    }
    match failures::of_any(error) {
        Some(failure) => failure.into(),
        None => SqlError::new(INTERNAL_ERROR, error.to_string()),
    }
}

pub fn canceled() -> SqlError {
    SqlError::new(QUERY_CANCELED, "canceling statement due to user request")
}

fn translate_arrow(error: &ArrowError) -> SqlError {
    match error {
        ArrowError::ExternalError(inner) => translate_any(inner.as_ref()),
        ArrowError::MemoryError(message) => SqlError::new(OUT_OF_MEMORY, "out of memory").with_detail(message.clone()),
        ArrowError::NotYetImplemented(message) => not_implemented(message),
        ArrowError::IoError(message, cause) => io_error(cause, message),
        other => match failures::of_arrow(other) {
            Some(failure) => failure.into(),
            None => SqlError::new(INTERNAL_ERROR, first_line(&other.to_string())),
        },
    }
}

/// Translates an I/O error. Operators use files only to spill.
fn io_error(error: &io::Error, message: &str) -> SqlError {
    // DataFusion's limit on temporary files has no type of its own.
    if message.contains("used disk space during the spilling") {
        return SqlError::new(
            CONFIGURATION_LIMIT_EXCEEDED,
            "temporary files of all statements exceed \"sql.temporary_files\"",
        )
        .with_hint("Send it again later, or ask for less at a time, or raise \"sql.temporary_files\".");
    }
    if is_disk_full(error) {
        return SqlError::new(DISK_FULL, "could not write to a temporary file: No space left on device")
            .with_hint("Free some space on the disk of the access node.");
    }
    SqlError::new(IO_ERROR, first_line(message))
}

/// DataFusion's writer of temporary files wraps the system's error in one of its own, and that in another I/O error.
fn is_disk_full(error: &io::Error) -> bool {
    let wrapped = error.get_ref().and_then(|inner| inner.downcast_ref::<DataFusionError>());
    match wrapped.map(DataFusionError::find_root) {
        Some(DataFusionError::IoError(cause)) => is_disk_full(cause),
        _ => error.kind() == ErrorKind::StorageFull,
    }
}

impl From<Failure> for SqlError {
    fn from(failure: Failure) -> Self {
        Self::new(failure.sqlstate, failure.message)
    }
}

/// Names the types of a list in PostgreSQL's words. Splits only at commas outside parentheses.
fn pg_types(list: &str) -> String {
    let (mut depth, mut start, mut names) = (0, 0, Vec::new());
    for (index, byte) in list.bytes().enumerate() {
        match byte {
            b'(' | b'<' => depth += 1,
            b')' | b'>' => depth -= 1,
            b',' if depth == 0 => {
                names.push(pg_type(&list[start..index]));
                start = index + 1;
            }
            _ => {}
        }
    }
    if !list[start..].trim().is_empty() {
        names.push(pg_type(&list[start..]));
    }
    names.join(", ")
}

/// Translates the errors of the optimizer and of functions. The binder has checked names, types and grouping before.
fn plan_error(message: &str) -> SqlError {
    // DataFusion compiles regular expressions while it simplifies a plan.
    if let Some(failure) = failures::of_pattern(message) {
        return failure.into();
    }
    if let Some(error) = call_rejection(message).or_else(|| cast_rejection(message)) {
        return error;
    }
    let (text, has) = (first_line(message), |parts: &[&str]| parts.iter().any(|part| message.contains(part)));
    if has(&SUBQUERY_LIMITS) {
        unplanned_subquery()
    } else if has(&["LIMIT must be >="]) {
        SqlError::new(INVALID_ROW_COUNT_IN_LIMIT_CLAUSE, "LIMIT must not be negative")
    } else if has(&["OFFSET must be >="]) {
        SqlError::new(INVALID_ROW_COUNT_IN_RESULT_OFFSET_CLAUSE, "OFFSET must not be negative")
    } else if has(&["common argument type", "coerce"]) {
        SqlError::new(DATATYPE_MISMATCH, text)
    } else if has(&["Unsupported", "not supported", "not implemented"]) {
        SqlError::unsupported(text)
    } else {
        SqlError::new(SYNTAX_ERROR, text)
    }
}

/// Translates the error of a function that checks the types of its arguments itself.
fn call_rejection(message: &str) -> Option<SqlError> {
    let call = between(message, "argument types '", "'.")
        .or_else(|| message.strip_circumfix("function ", " does not exist"))?;
    let (name, types) = call.split_once('(').unwrap_or((call, ""));
    let types = pg_types(types.strip_suffix(')').unwrap_or(types));
    let hint = "No function matches the given name and argument types. You might need to add explicit type casts.";
    Some(SqlError::new(UNDEFINED_FUNCTION, format!("function {name}({types}) does not exist")).with_hint(hint))
}

/// Beginnings of DataFusion's messages about correlated subqueries that it cannot turn into joins.
const SUBQUERY_LIMITS: [&str; 4] = [
    "Correlated scalar subquery",
    "scalar correlated subquery",
    "SetComparison subquery can only",
    "outer reference columns is not allowed",
];

fn unplanned_subquery() -> SqlError {
    SqlError::unsupported("this form of subquery is not supported")
        .with_hint("Join the tables, or compare the outer query's columns with = in the subquery's WHERE.")
}

/// Translates errors such as `Unsupported CAST from Boolean to Date32`.
fn cast_rejection(message: &str) -> Option<SqlError> {
    let (_, rest) = message.split_once("CAST from ")?;
    let (from, to) = first_line(rest).split_once(" to ")?;
    let text = format!("cannot cast type {} to {}", pg_type(from), pg_type(to.trim_end_matches('.')));
    Some(SqlError::new(CANNOT_COERCE, text))
}

fn execution_error(message: &str) -> SqlError {
    if let Some(failure) = failures::of_words(message) {
        return failure.into();
    }
    let text = first_line(message);
    if text.contains("more than one row") {
        return SqlError::new(CARDINALITY_VIOLATION, "more than one row returned by a subquery used as an expression");
    }
    let is_invalid = text.contains("invalid") || text.contains("Invalid");
    let state = if is_invalid { INVALID_PARAMETER_VALUE } else { INTERNAL_ERROR };
    SqlError::new(state, text)
}

fn not_implemented(message: &str) -> SqlError {
    let text = first_line(message);
    if let Some(error) = cast_rejection(message) {
        return error;
    }
    let subqueries = ["ScalarSubquery", "InSubquery", "Exists(", "SetComparison", "OuterReferenceColumn"];
    if SUBQUERY_LIMITS.iter().chain(&subqueries).any(|limit| message.contains(limit)) {
        return unplanned_subquery();
    }
    // Debug output of plans is hidden from users.
    let debugs = [" { ", "Some(", "Value("];
    if debugs.iter().any(|debug| text.contains(debug)) {
        return SqlError::unsupported("this form of statement is not supported");
    }
    SqlError::unsupported(format!("not supported: {text}"))
}

#[cfg(test)]
mod tests {
    use std::io::Write;
    use std::sync::Arc;

    use arrow::datatypes::{DataType, Schema};
    use datafusion::common::{DFSchema, Spans};
    use datafusion::execution::disk_manager::DiskManagerBuilder;
    use datafusion::functions_aggregate::expr_fn::count;
    use datafusion::logical_expr::expr::{SetComparison, SetQuantifier};
    use datafusion::logical_expr::{
        ExprSchemable, Limit, LogicalPlanBuilder, Operator, Subquery, binary_expr, check_subquery_expr,
    };
    use datafusion::physical_expr::expressions;
    use datafusion::prelude::{
        Expr, JoinType, SessionContext, abs, chr, col, dataframe, exists, in_subquery, lit, out_ref_col,
        scalar_subquery,
    };

    use super::*;

    fn check(error: DataFusionError, state: &str, message: &str) {
        let error = SqlError::from(error);
        assert_eq!((error.sqlstate.as_str(), error.message.as_str()), (state, message));
    }

    const UNPLANNED: &str = "this form of subquery is not supported";

    #[test]
    fn wrapped_errors_keep_their_messages() {
        let negative =
            || meridian_hyperfunctions::failures::function_error("2201E", "cannot take logarithm of a negative number");
        let arrow = |error: ArrowError| DataFusionError::ArrowError(Box::new(error), None);
        for error in [negative(), arrow(ArrowError::from(negative())), negative().context("while it ran")] {
            check(error, "2201E", "cannot take logarithm of a negative number");
        }
        check(arrow(ArrowError::DivideByZero), "22012", "division by zero");
    }

    #[test]
    fn negative_limits_match_postgresql() -> Result<(), DataFusionError> {
        let negative = Some(Box::new(lit(-1_i64)));
        let input = Arc::new(LogicalPlanBuilder::empty(true).build()?);
        let limit = Limit { skip: negative.clone(), fetch: negative, input };

        check(limit.get_fetch_type().err().unwrap(), "2201W", "LIMIT must not be negative");
        check(limit.get_skip_type().err().unwrap(), "2201X", "OFFSET must not be negative");
        Ok(())
    }

    #[test]
    fn errors_about_types_match_postgresql() {
        let fail = |expr: Expr| expr.get_type(&DFSchema::empty()).unwrap_err();
        check(fail(abs(lit(true))), "42883", "function abs(boolean) does not exist");
        assert_eq!(translate(&fail(lit(1).and(lit(1)))).sqlstate, "42804");
        assert_eq!(translate(&fail(lit(true) + lit(true))).sqlstate, "42804");

        let own = failures::no_such_function("f", &[DataType::Utf8, DataType::Decimal128(5, 2)]);
        check(own, "42883", "function f(text, numeric) does not exist");

        let cast = expressions::cast(expressions::lit(true), &Schema::empty(), DataType::Date32);
        check(cast.unwrap_err(), "42846", "cannot cast type boolean to date");
    }

    #[test]
    fn unsupported_plans_are_recognised() -> Result<(), DataFusionError> {
        let divisor = datafusion::functions::math::gcd().coerce_types(&[DataType::Boolean, DataType::Boolean]);
        assert_eq!(translate(&divisor.unwrap_err()).sqlstate, "0A000");

        let explained_twice = dataframe!("k" => [1])?.explain(false, false)?.explain(false, false);
        assert_eq!(translate(&explained_twice.unwrap_err()).sqlstate, "0A000");

        let misplaced = SessionContext::new().create_physical_expr(count(lit(1)), &DFSchema::empty());
        assert_eq!(translate(&misplaced.unwrap_err()).sqlstate, "0A000");
        Ok(())
    }

    #[test]
    fn an_invalid_pattern_is_recognised_while_planning() -> Result<(), DataFusionError> {
        let matching = dataframe!("s" => ["a"])?.filter(binary_expr(col("s"), Operator::RegexMatch, lit("[")))?;

        let message = "invalid regular expression: brackets [] not balanced";
        check(matching.into_optimized_plan().unwrap_err(), "2201B", message);
        Ok(())
    }

    #[test]
    fn datafusion_has_each_wording_about_subqueries() -> Result<(), DataFusionError> {
        let related = dataframe!("k" => [1], "v" => [1])?.filter(col("k").eq(out_ref_col(DataType::Int32, "j")))?;
        let many_rows = related.clone().select([col("k")])?;
        let grouped =
            related.clone().aggregate(vec![col("v")], vec![count(col("k")).alias("n")])?.select([col("n")])?;
        let outer_joined = dataframe!("w" => [1])?.join_on(related, JoinType::Left, [lit(true)])?;
        let [many_rows, grouped, outer_joined] =
            [many_rows, grouped, outer_joined].map(|rows| Arc::new(rows.into_unoptimized_plan()));

        let select_list = dataframe!("j" => [1])?.select([col("j")])?.into_unoptimized_plan();
        let no_operator = LogicalPlanBuilder::empty(true).build()?;
        let results: [_; SUBQUERY_LIMITS.len()] = [
            check_subquery_expr(&select_list, &many_rows, &scalar_subquery(Arc::clone(&many_rows))),
            check_subquery_expr(&select_list, &grouped, &scalar_subquery(Arc::clone(&grouped))),
            check_subquery_expr(&no_operator, &many_rows, &exists(Arc::clone(&many_rows))),
            check_subquery_expr(&select_list, &outer_joined, &exists(Arc::clone(&outer_joined))),
        ];

        for (result, words) in results.into_iter().zip(SUBQUERY_LIMITS) {
            let error = result.expect_err(words);
            assert!(error.to_string().contains(words), "{error} lacks {words:?}");
            check(error, "0A000", UNPLANNED);
        }
        Ok(())
    }

    #[test]
    fn subqueries_that_became_no_join_are_recognised() -> Result<(), DataFusionError> {
        let rows = Arc::new(dataframe!("k" => [1])?.select([col("k")])?.into_unoptimized_plan());
        let subquery = Subquery { subquery: Arc::clone(&rows), outer_ref_columns: vec![], spans: Spans::new() };
        let any = SetComparison { expr: Box::new(lit(1)), subquery, op: Operator::Gt, quantifier: SetQuantifier::Any };
        let unplanned = [
            scalar_subquery(Arc::clone(&rows)),
            in_subquery(lit(1), Arc::clone(&rows)),
            exists(rows),
            Expr::SetComparison(any),
            out_ref_col(DataType::Int32, "j"),
        ];

        let context = SessionContext::new();
        for expr in unplanned {
            check(context.create_physical_expr(expr, &DFSchema::empty()).unwrap_err(), "0A000", UNPLANNED);
        }
        Ok(())
    }

    #[tokio::test]
    async fn errors_of_execution_match_postgresql() -> Result<(), DataFusionError> {
        let two_rows = dataframe!("k" => [1, 2])?.select([col("k")])?.into_unoptimized_plan();
        let one_value = SessionContext::new().read_empty()?.select([scalar_subquery(Arc::new(two_rows))])?;
        let message = "more than one row returned by a subquery used as an expression";
        check(one_value.collect().await.unwrap_err(), "21000", message);

        let no_letter = dataframe!("n" => [-1_i64])?.select([chr(col("n"))])?;
        assert_eq!(translate(&no_letter.collect().await.unwrap_err()).sqlstate, "22023");
        Ok(())
    }

    #[test]
    fn own_errors_are_preserved() {
        let own = SqlError::new("42P01", "relation \"t\" does not exist");
        check(external(own).context("while planning"), "42P01", "relation \"t\" does not exist");
        check(external(Rejection::Canceled), "57014", "canceling statement due to user request");
    }

    #[test]
    fn a_full_disk_is_known_by_its_kind() {
        let full = || io::Error::from(ErrorKind::StorageFull);
        let wrapped = || io::Error::from(DataFusionError::IoError(full()));

        let message = "could not write to a temporary file: No space left on device";
        check(DataFusionError::IoError(full()), "53100", message);
        check(DataFusionError::IoError(wrapped()), "53100", message);
        check(ArrowError::from(wrapped()).into(), "53100", message);
        check(DataFusionError::IoError(io::Error::other("gone")), "58030", "gone");
    }

    #[test]
    fn the_limit_on_temporary_files_is_recognised() -> Result<(), DataFusionError> {
        let files = Arc::new(DiskManagerBuilder::default().with_max_temp_directory_size(1).build()?);
        let file = files.create_tmp_file("a test")?;
        let mut writer = file.open_writer()?;

        let message = "temporary files of all statements exceed \"sql.temporary_files\"";
        check(writer.write_all(b"rows").unwrap_err().into(), "53400", message);
        check(ArrowError::from(writer.write_all(b"rows").unwrap_err()).into(), "53400", message);
        Ok(())
    }
}
