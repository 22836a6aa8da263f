//! RAISE and GET DIAGNOSTICS.

use meridian_planner_base::error::SqlError;
use meridian_planner_base::outcome::SqlNotice;
use meridian_planner_syntax::routines::program::PlRaise;
use meridian_planner_syntax::routines::sqlstate_of;
use meridian_proto::sqlstate::{
    NULL_VALUE_NOT_ALLOWED, RAISE_EXCEPTION, STACKED_DIAGNOSTICS_ACCESSED_WITHOUT_ACTIVE_HANDLER,
    SUCCESSFUL_COMPLETION, WARNING,
};

use crate::executor::RoutineInterpreter;
use crate::frame::{CallFrame, StepPosition};

impl RoutineInterpreter<'_> {
    pub(crate) async fn raise(&mut self, frame: &CallFrame, raise: &PlRaise) -> Result<(), SqlError> {
        let (mut condition, mut message) = (raise.condition.clone(), raise.message_parts.first().cloned());
        for (argument, piece) in raise.arguments.iter().zip(raise.message_parts.iter().skip(1)) {
            let value = self.evaluate_text(frame, argument).await?;
            message.get_or_insert_default().extend([value.as_deref().unwrap_or("<NULL>"), piece]);
        }
        let mut error = SqlError::new(default_sqlstate(raise.severity), "");
        for (option, sql) in &raise.options {
            let value = self.evaluate_text(frame, sql).await?;
            let value =
                value.ok_or_else(|| SqlError::new(NULL_VALUE_NOT_ALLOWED, "RAISE statement option cannot be null"))?;
            match option.as_str() {
                "errcode" => condition = Some(value),
                "message" => message = Some(value),
                "detail" => error.detail = Some(value),
                "hint" => error.hint = Some(value),
                "column" => error.about.get_or_insert_default().column = Some(value),
                "constraint" => error.about.get_or_insert_default().constraint = Some(value),
                "table" => error.about.get_or_insert_default().table = value,
                _ => error.about.get_or_insert_default().schema = value,
            }
        }
        if let Some(condition) = &condition {
            error.sqlstate = sqlstate_of(condition)?;
        }
        error.message = message.or(condition).unwrap_or_else(|| error.sqlstate.clone());
        if raise.severity == "EXCEPTION" {
            return Err(error);
        }
        self.settle().await?;
        self.report_raised(raise.severity, error)
    }

    fn report_raised(
        &self,
        severity: &'static str,
        SqlError { sqlstate, mut message, detail, hint, .. }: SqlError,
    ) -> Result<(), SqlError> {
        message.extend(detail.map(|detail| format!("\nDETAIL:  {detail}")));
        message.shrink_to_fit();
        self.executor.notify(SqlNotice { severity, sqlstate, message, hint })
    }
}

fn default_sqlstate(severity: &str) -> &'static str {
    match severity {
        "EXCEPTION" => RAISE_EXCEPTION,
        "WARNING" => WARNING,
        _ => SUCCESSFUL_COMPLETION,
    }
}

pub(crate) fn caught(frame: &CallFrame, statement: &str) -> Result<(SqlError, StepPosition), SqlError> {
    let outside = || {
        SqlError::new(
            STACKED_DIAGNOSTICS_ACCESSED_WITHOUT_ACTIVE_HANDLER,
            format!("{statement} cannot be used outside an exception handler"),
        )
    };
    frame.caught.clone().ok_or_else(outside)
}

/// The value of an item of GET DIAGNOSTICS.
pub(crate) fn diagnostic(frame: &CallFrame, item: &str) -> Result<String, SqlError> {
    let stacked = || caught(frame, "GET STACKED DIAGNOSTICS");
    let error = || stacked().map(|(error, _)| error);
    let about = || error().map(|error| error.about.unwrap_or_default());
    Ok(match item {
        "row_count" => frame.row_count.to_string(),
        "returned_sqlstate" => error()?.sqlstate,
        "message_text" => error()?.message,
        "pg_exception_detail" => error()?.detail.unwrap_or_default(),
        "pg_exception_hint" => error()?.hint.unwrap_or_default(),
        "pg_exception_context" => stacked().map(|(error, at)| frame.located(error, at))?.context.unwrap_or_default(),
        "column_name" => about()?.column.unwrap_or_default(),
        "constraint_name" => about()?.constraint.unwrap_or_default(),
        "table_name" => about()?.table,
        "schema_name" => about()?.schema,
        _ => return Err(SqlError::unsupported(format!("diagnostics item {} is not supported", item.to_uppercase()))),
    })
}
