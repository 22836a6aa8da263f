//! Translates errors of DataFusion and Arrow to PostgreSQL's SQLSTATEs and messages: by variant, or by the message's
//! text where the variant is too general. No other module depends on the wording of those libraries.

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
        .or_else(|| between(message, "No function matches '", "'."))
        .or_else(|| message.strip_prefix("function ")?.strip_suffix(" does not exist"))?;
    let (name, types) = call.split_once('(').unwrap_or((call, ""));
    let types = pg_types(types.strip_suffix(')').unwrap_or(types));
    let hint = "No function matches the given name and argument types. You might need to add explicit type casts.";
    Some(SqlError::new(UNDEFINED_FUNCTION, format!("function {name}({types}) does not exist")).with_hint(hint))
}

/// Beginnings of DataFusion's messages about correlated subqueries that it cannot turn into joins.
const SUBQUERY_LIMITS: [&str; 6] = [
    "Correlated scalar subquery",
    "scalar correlated subquery",
    "SetComparison subquery can only",
    "outer reference columns is not allowed",
    "Unsupported Subquery plan",
    "Correlated column is not allowed",
];

fn unplanned_subquery() -> SqlError {
    SqlError::unsupported("this form of subquery is not supported")
        .with_hint("Join the tables, or compare the outer query's columns with = in the subquery's WHERE.")
}

/// Translates errors such as `Cannot cast type Int32 to Timestamp...` and `Unsupported CAST from Boolean to Date32`.
fn cast_rejection(message: &str) -> Option<SqlError> {
    let rest = message.split_once("CAST from ").or_else(|| message.split_once("cast from ")).map(|(_, rest)| rest)?;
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
    let state = if text.starts_with("invalid input syntax") || text.contains("nvalid") {
        INVALID_PARAMETER_VALUE
    } else {
        INTERNAL_ERROR
    };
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

    use datafusion::execution::disk_manager::DiskManagerBuilder;

    use super::*;

    fn check(error: DataFusionError, state: &str, message: &str) {
        let error = SqlError::from(error);
        assert_eq!((error.sqlstate.as_str(), error.message.as_str()), (state, message));
    }

    fn plan(message: &str) -> DataFusionError {
        DataFusionError::Plan(message.to_owned())
    }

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
    fn plan_errors_match_postgresql() {
        check(plan("LIMIT must be >= 0, '-1' was provided"), "2201W", "LIMIT must not be negative");
        check(
            plan(
                "No function matches the given name and argument types 'abs(Utf8, Timestamp(us, \"UTC\"))'. You might",
            ),
            "42883",
            "function abs(text, timestamp with time zone) does not exist",
        );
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
