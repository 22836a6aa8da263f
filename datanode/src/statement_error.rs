//! Turns errors of DataFusion into rejections with PostgreSQL's SQLSTATE.

use datafusion::error::DataFusionError;
use meridian_hyperfunctions::failures::failure_of;
use meridian_proto::Rejection;
use meridian_proto::sqlstate::{INTERNAL_ERROR, OUT_OF_MEMORY};

/// The rejection for a failed fragment. A rejection that a plan wrapped in its error is returned unchanged.
#[must_use]
pub fn rejection_of(error: &DataFusionError) -> Rejection {
    let root = error.find_root();
    if let DataFusionError::External(inner) = root
        && let Some(rejection) = inner.downcast_ref::<Rejection>()
    {
        return rejection.clone();
    }
    if let DataFusionError::ResourcesExhausted(message) = root {
        return statement(OUT_OF_MEMORY, format!("out of memory on a data node: {message}"));
    }
    match failure_of(root) {
        Some(failure) => statement(failure.sqlstate, failure.message),
        None => statement(INTERNAL_ERROR, root.strip_backtrace()),
    }
}

fn statement(sqlstate: &str, message: impl Into<String>) -> Rejection {
    Rejection::Statement { sqlstate: sqlstate.to_owned(), message: message.into() }
}

#[cfg(test)]
mod tests {
    use arrow::error::ArrowError;
    use meridian_proto::ChunkId;

    use super::*;

    #[test]
    fn errors_have_postgres_sqlstates() {
        let check = |error: DataFusionError, expected: &str| {
            let wrapped = error.context("while it ran");
            assert_eq!(rejection_of(&wrapped).sqlstate(), expected, "{wrapped}");
        };
        let arrow = |error| DataFusionError::ArrowError(Box::new(error), None);
        check(arrow(ArrowError::DivideByZero), "22012");
        check(arrow(ArrowError::ArithmeticOverflow("1 + 2".to_owned())), "22003");
        check(arrow(ArrowError::CastError("Cannot cast string 'x' to value of Int32 type".to_owned())), "22P02");
        check(arrow(ArrowError::CastError("Can't cast value 70000 to type Int16".to_owned())), "22003");
        check(DataFusionError::ResourcesExhausted("pool".to_owned()), "53200");
        let undefined = || meridian_hyperfunctions::failures::function_error("2201E", "cannot take logarithm of zero");
        check(undefined(), "2201E");
        check(arrow(ArrowError::from(undefined())), "2201E");
        check(DataFusionError::Execution("else".to_owned()), "XX000");
        check(DataFusionError::External(Box::new(Rejection::Dropping(ChunkId(3)))), "40001");
    }
}
