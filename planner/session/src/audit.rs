//! The statements of the audit log: those that have changed the catalog or emptied a table, and denied ones. Each
//! is logged when it has run, whether its transaction commits or not. Built-in functions write their own lines.
//!
//! Also the statements that a superuser has asked to log, by `log_statement` and `log_min_duration_statement`.

use meridian_planner_base::activity::ClientRegistration;
use meridian_planner_base::command_tag::CommandTag;
use meridian_planner_base::error::SqlError;
use meridian_planner_base::outcome::StatementOutcome;
use meridian_planner_base::statement_text::logged;
use meridian_planner_logical::functions::session::clock_us;
use meridian_planner_syntax::routines::statement::RoutineStatement;
use meridian_planner_syntax::statement::Statement;
use meridian_proto::sqlstate::{INSUFFICIENT_PRIVILEGE, TRANSACTION_RESOLUTION_UNKNOWN};
use tracing::info;

use crate::session::Session;

const DENIED: &str = "permission denied";

impl Session {
    /// `nested` is the text of a statement that a routine runs. Its constants may be secrets, and are hidden.
    pub(crate) fn audit(
        &mut self,
        statement: &Statement,
        nested: Option<&str>,
        outcome: &Result<StatementOutcome, SqlError>,
    ) {
        let has_changed = std::mem::take(&mut self.needs_audit);
        let event = match outcome {
            Ok(outcome) if has_changed => event_of(statement, outcome),
            Err(error) if error.sqlstate == INSUFFICIENT_PRIVILEGE => DENIED,
            Err(error) if has_changed && error.sqlstate == TRANSACTION_RESOLUTION_UNKNOWN => "outcome unknown",
            _ => return,
        };
        self.write_audit_line(event, nested);
    }

    /// Audits the running statement as denied, if it never came to run.
    pub(crate) fn audit_denial(&self) {
        self.write_audit_line(DENIED, None);
    }

    fn write_audit_line(&self, event: &str, nested: Option<&str>) {
        let text = match nested {
            Some(text) => Some(logged(text, true).into_owned()),
            None => self.registration.as_ref().map(ClientRegistration::statement),
        };
        let user = self.settings().login().to_owned();
        let role = self.role_name();
        info!(target: "audit", user, role, pid = self.pid, database = self.database, statement = text, "{event}");
    }

    pub(crate) fn log_statement(&self, statement: &Statement) {
        let is_wanted = match self.settings().text("log_statement") {
            "all" => true,
            "mod" => self.contains(statement, &|inner| changes_rows(inner) || changes_definitions(inner)),
            "ddl" => self.contains(statement, &changes_definitions),
            _ => false,
        };
        if is_wanted {
            self.write_statement_line();
        }
    }

    /// Like [`Self::log_statement`], for rows that a front end has loaded without a statement.
    pub(crate) fn log_load(&self) {
        let is_wanted = matches!(self.settings().text("log_statement"), "all" | "mod");
        if is_wanted {
            self.write_statement_line();
        }
    }

    fn write_statement_line(&self) {
        if let Some(present) = &self.registration {
            let statement = present.statement();
            info!(user = self.user, pid = self.pid, database = self.database, statement, "statement");
        }
    }

    /// Whether a statement is of a kind, or prepares, executes or analyzes one of that kind.
    fn contains(&self, statement: &Statement, is_of_kind: &dyn Fn(&Statement) -> bool) -> bool {
        match statement {
            Statement::Prepare { statement, .. } => is_of_kind(statement),
            Statement::Explain { options, statement } => options.analyze && self.contains(statement, is_of_kind),
            Statement::Execute(execute) if execute.new_table.is_none() => {
                self.find_prepared(&execute.name).is_ok_and(|prepared| is_of_kind(&prepared.statement))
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

fn event_of<'a>(statement: &Statement, outcome: &'a StatementOutcome) -> &'a str {
    match (statement, outcome) {
        (Statement::CreateTableAs(_), _) => "CREATE TABLE AS",
        (Statement::Execute(execute), _) if execute.new_table.is_some() => "CREATE TABLE AS",
        (Statement::CreateMaterialized(_), _) => "CREATE MATERIALIZED VIEW",
        (Statement::CreateHypertable(call), _) => call.function,
        (Statement::ChangeSpace(call), _) => call.function,
        (_, StatementOutcome::Done { tag: CommandTag::Named(name) }) => name,
        (_, StatementOutcome::Done { tag: CommandTag::Counted(command, _) }) => command.name(),
        (_, StatementOutcome::Rows { tag, .. }) => tag.name(),
        _ => "catalog change",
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
        Statement::Execute(execute) => execute.new_table.is_some(),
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
