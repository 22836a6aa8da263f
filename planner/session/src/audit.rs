//! The statements of the audit log: changes of definitions, roles and privileges, and denied statements. A statement is
//! logged when it has run, whether its transaction commits or not. Also the statements that a superuser has asked to
//! log, by `log_statement` and `log_min_duration_statement`.

use meridian_planner_base::activity::ClientRegistration;
use meridian_planner_base::command_tag::CommandTag;
use meridian_planner_base::error::SqlError;
use meridian_planner_base::outcome::StatementOutcome;
use meridian_planner_base::statement_text::logged;
use meridian_planner_logical::functions::session::clock_us;
use meridian_planner_syntax::routines::statement::RoutineStatement;
use meridian_planner_syntax::statement::Statement;
use meridian_proto::sqlstate::INSUFFICIENT_PRIVILEGE;
use tracing::info;

use crate::session::Session;

/// First words of the command tags that are logged.
const AUDITED: [&str; 7] = ["CREATE", "ALTER", "DROP", "TRUNCATE", "GRANT", "REVOKE", "REASSIGN"];

impl Session {
    /// `nested` is the text of a statement that a routine runs. Its constants may be secrets, and are hidden.
    pub(crate) fn audit(
        &self,
        statement: &Statement,
        nested: Option<&str>,
        outcome: &Result<StatementOutcome, SqlError>,
    ) {
        let event = match (statement, outcome) {
            (Statement::CreateTableAs(_), Ok(_)) => "CREATE TABLE AS",
            (Statement::CreateMaterialized(_), Ok(_)) => "CREATE MATERIALIZED VIEW",
            (Statement::CreateHypertable(call), Ok(_)) => call.function,
            (Statement::ChangeSpace(call), Ok(_)) => call.function,
            (_, Ok(StatementOutcome::Done { tag: CommandTag::Named(tag) }))
                if AUDITED.iter().any(|word| tag.starts_with(word)) =>
            {
                tag.as_ref()
            }
            (_, Err(error)) if error.sqlstate == INSUFFICIENT_PRIVILEGE => "permission denied",
            _ => return,
        };
        let text = match nested {
            Some(text) => Some(logged(text, true).into_owned()),
            None => self.registration.as_ref().map(ClientRegistration::statement),
        };
        info!(target: "audit", user = self.user, pid = self.pid, database = self.database, statement = text, "{event}");
    }

    pub(crate) fn log_statement(&self, statement: &Statement) {
        let is_wanted = match self.settings().text("log_statement") {
            "all" => true,
            "mod" => self.contains(statement, &|inner| changes_rows(inner) || changes_definitions(inner)),
            "ddl" => self.contains(statement, &changes_definitions),
            _ => false,
        };
        if let Some(present) = self.registration.as_ref().filter(|_| is_wanted) {
            let statement = present.statement();
            info!(user = self.user, pid = self.pid, database = self.database, statement, "statement");
        }
    }

    /// Whether a statement is of a kind, or prepares, executes or analyzes one of that kind.
    fn contains(&self, statement: &Statement, is_of_kind: &dyn Fn(&Statement) -> bool) -> bool {
        match statement {
            Statement::Prepare { statement, .. } => is_of_kind(statement),
            Statement::Explain { options, statement } => options.analyze && self.contains(statement, is_of_kind),
            Statement::Execute { name, .. } => {
                self.find_prepared(name).is_ok_and(|prepared| is_of_kind(&prepared.statement))
            }
            statement => is_of_kind(statement),
        }
    }

    /// Logs the statement that has just ended, if it was slow. Its time includes the sending of its rows.
    pub(crate) fn log_duration(&self) {
        let Ok(least_ms) = self.settings().text("log_min_duration_statement").parse::<u32>() else { return };
        let Some((present, started_us)) =
            self.registration.as_ref().and_then(|registration| Some((registration, registration.active_since_us()?)))
        else {
            return;
        };
        let duration_ms = (clock_us() - started_us) / 1000;
        if duration_ms >= least_ms.into() {
            let statement = present.query();
            info!(user = self.user, pid = self.pid, database = self.database, duration_ms, statement, "duration");
        }
    }
}

fn changes_rows(statement: &Statement) -> bool {
    use Statement::{Change, CopyFrom, Insert, Merge, Steps, Truncate};
    matches!(statement, Insert(_) | Change(_) | Merge(_) | Steps(_) | Truncate { .. } | CopyFrom(_))
        || matches!(statement, Statement::CopyTo(copy) if copy.writes())
}

fn changes_definitions(statement: &Statement) -> bool {
    match statement {
        Statement::Routine(code) => matches!(**code, RoutineStatement::Define { .. }),
        Statement::CreateTable(_)
        | Statement::CreateTableAs(_)
        | Statement::CreateMaterialized(_)
        | Statement::RefreshMaterialized { .. }
        | Statement::DropTable { .. }
        | Statement::CreateHypertable(_)
        | Statement::ChangeSpace(_)
        | Statement::Continuous(_)
        | Statement::AlterCompression(_)
        | Statement::AlterTable(_)
        | Statement::CreateObject(_)
        | Statement::DropObjects(_)
        | Statement::AlterObject(_)
        | Statement::Comment { .. }
        | Statement::Role(_)
        | Statement::Database(_)
        | Statement::CreateExtension { .. }
        | Statement::DropExtensions { .. } => true,
        _ => false,
    }
}
