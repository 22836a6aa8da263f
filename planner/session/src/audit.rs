//! The statements of the audit log: changes of definitions, roles and privileges, and denied statements. A statement is
//! logged when it has run, whether its transaction commits or not.

use meridian_planner_base::activity::Present;
use meridian_planner_base::error::SqlError;
use meridian_planner_base::outcome::Outcome;
use meridian_planner_syntax::statement::Statement;
use meridian_proto::sqlstate::INSUFFICIENT_PRIVILEGE;
use tracing::info;

use crate::session::Session;

/// First words of the command tags that are logged.
const AUDITED: [&str; 7] = ["CREATE", "ALTER", "DROP", "TRUNCATE", "GRANT", "REVOKE", "REASSIGN"];

impl Session {
    pub(crate) fn audit(&self, statement: &Statement, outcome: &Result<Outcome, SqlError>) {
        let event = match (statement, outcome) {
            (Statement::CreateTableAs(_), Ok(_)) => "CREATE TABLE AS",
            (Statement::CreateHypertable(call), Ok(_)) => call.function,
            (Statement::ComputedCall(call), Ok(_)) => call.function,
            (_, Ok(Outcome::Done { tag })) if AUDITED.iter().any(|word| tag.starts_with(word)) => tag,
            (_, Err(error)) if error.sqlstate == INSUFFICIENT_PRIVILEGE => "permission denied",
            _ => return,
        };
        let text = self.present.as_ref().map(Present::query);
        info!(target: "audit", user = self.user, pid = self.pid, statement = text, "{event}");
    }
}
