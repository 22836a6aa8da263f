//! Statements that commit by themselves and return rows. No error may claim afterwards that nothing was applied (R25).

use meridian_pgtypes::TextEncoding;
use meridian_planner_base::error::SqlError;
use meridian_planner_base::outcome::{OutputColumn, StatementOutcome};

use crate::session::Session;
use crate::state::result_format::ResultFormat;
use crate::stream::{collect, ready_within};

impl Session {
    /// Makes the next statement fail unless its rows have the `described` types. If it commits by itself, they must
    /// also fit the client's encoding. The caller must end the implicit transaction that a COPY TO may leave open.
    pub fn expect_rows(&mut self, described: Option<&[OutputColumn]>, encoding: TextEncoding) {
        let type_oids = described.map(|columns| columns.iter().map(OutputColumn::type_oid).collect());
        self.result_format = Some(ResultFormat { type_oids, encoding });
    }

    /// Whether the statement that has just succeeded has committed changes. Its rows are in memory then.
    #[must_use]
    pub fn has_autocommitted(&self) -> bool {
        self.has_committed && self.transaction.is_none()
    }

    /// Fails if the client cannot receive the result of a statement that is about to commit.
    pub(crate) async fn check_deliverable(&self, mut outcome: StatementOutcome) -> Result<StatementOutcome, SqlError> {
        let expected = self.result_format.as_ref().filter(|_| !self.routine_state.is_nested());
        let (Some(expected), StatementOutcome::Rows { columns, schema, rows, .. }) = (expected, &mut outcome) else {
            return Ok(outcome);
        };
        expected.check_types(columns)?;
        if !expected.encoding.is_utf8() {
            let unchecked = std::mem::replace(rows, Box::pin(futures::stream::empty()));
            let (batch, memory) = Box::pin(collect(unchecked, schema, &self.gateway)).await?;
            expected.check_encoding(columns, &self.binary_columns, &batch, &self.format())?;
            *rows = ready_within(batch, memory);
        }
        Ok(outcome)
    }
}
