//! Carries the errors of tasks between nodes. The library keeps only the text of a foreign error, so the fields of a
//! [`SqlError`] travel as JSON in that text.

use datafusion::common::DataFusionError;
use meridian_planner_base::error::{ConflictKind, SqlError};
use meridian_planner_base::errors::translate;

const MARKER: &str = "meridian error ";

/// SQLSTATE, message, detail, hint, context, and whether the error is a conflict.
type ErrorFields = (String, String, Option<String>, Option<String>, Option<String>, bool);

/// The error in the form that reaches another node unchanged.
pub(crate) fn pack(error: &SqlError) -> DataFusionError {
    let SqlError { sqlstate, message, detail, hint, context, .. } = error;
    let fields = serde_json::json!([sqlstate, message, detail, hint, context, error.is_conflict()]);
    DataFusionError::Execution(format!("{MARKER}{fields}"))
}

/// The error that a client would get, whether or not it was packed.
pub(crate) fn unpack(error: &DataFusionError) -> SqlError {
    let Some((sqlstate, message, detail, hint, context, is_conflict)) = packed_fields(error) else {
        return translate(error);
    };
    let conflict = if is_conflict { Some(ConflictKind::Other) } else { None };
    SqlError { detail, hint, context, conflict, ..SqlError::new(&sqlstate, message) }
}

fn packed_fields(error: &DataFusionError) -> Option<ErrorFields> {
    let DataFusionError::Execution(text) = error.find_root() else { return None };
    serde_json::from_str(text.strip_prefix(MARKER)?).ok()
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;

    #[test]
    fn an_error_keeps_its_fields_within_other_errors() {
        for error in [SqlError::new("22012", "a \"b\"\n").with_hint("c").with_detail("d"), SqlError::conflict("e")] {
            let wrapped = DataFusionError::Shared(Arc::new(pack(&error).context("while it ran")));
            assert_eq!(unpack(&wrapped), error);
        }
    }
}
