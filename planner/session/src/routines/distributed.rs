//! `distributed_exec`. Data nodes have no SQL and no catalog of their own. So a query, or an UPDATE or DELETE of a
//! hypertable, runs once for each node over the chunks whose primary is there. Any other statement runs once.

use arrow::array::Array;
use meridian_pgtypes::FormatSettings;
use meridian_planner_base::command_tag::CommandTag;
use meridian_planner_base::error::SqlError;
use meridian_planner_base::statement_text::split;
use meridian_planner_binder::session_calls::SessionFunctionCall;
use meridian_planner_catalog::routines::datum::Datum;
use meridian_planner_plpgsql::executor::{NestedStatement, VariableValues};
use meridian_planner_plpgsql::frame::{CallFrame, ResultRows, VariableValue};
use meridian_planner_syntax::routines::program::EmbeddedSql;
use meridian_planner_syntax::statement::Statement;
use meridian_proto::NodeId;
use meridian_proto::catalog::NodeRole;
use meridian_proto::sqlstate::{
    ACTIVE_SQL_TRANSACTION, DUPLICATE_FUNCTION, DUPLICATE_OBJECT, DUPLICATE_SCHEMA, DUPLICATE_TABLE,
    INVALID_PARAMETER_VALUE, QUERY_CANCELED, SUCCESSFUL_COMPLETION, UNDEFINED_OBJECT,
};

use super::executor::{RoutineExecutor, interpreter};

/// Errors for objects that exist. Scripts create an object on the access node, and then again on the data nodes.
const DUPLICATES: [&str; 4] = [DUPLICATE_OBJECT, DUPLICATE_SCHEMA, DUPLICATE_TABLE, DUPLICATE_FUNCTION];

impl RoutineExecutor<'_> {
    /// The procedure fails at the first error. The function returns results and errors as rows.
    pub(super) async fn distributed_exec(
        &mut self,
        arguments: &[Datum],
        is_procedure: bool,
    ) -> Result<Vec<Vec<Datum>>, SqlError> {
        let [query, names, transactional] = [0, 1, 2].map(|place| &arguments[place]);
        let mut returned = Vec::new();
        let script = query.shown(&FormatSettings::default()).unwrap_or_default();
        let statements = self.session.parse(&script)?;
        if statements.is_empty() {
            return Err(SqlError::new(INVALID_PARAMETER_VALUE, "empty command string"));
        }
        if !transactional.is_true() && self.session.open_mut()?.is_block() {
            return Err(SqlError::new(
                ACTIVE_SQL_TRANSACTION,
                "distributed_exec cannot run inside a transaction block",
            ));
        }
        let nodes = self.listed_nodes(names)?;
        let is_partial = nodes.len() < self.listed_nodes(&Datum::text(None))?.len();
        if is_partial
            && statements
                .iter()
                .any(|statement| matches!(statement, Statement::Truncate { .. } | Statement::DropTable { .. }))
        {
            return Err(SqlError::unsupported("a table cannot be truncated or dropped on some data nodes only"));
        }
        for (statement, text) in statements.iter().zip(split(&script, statements.len())) {
            let targets = if self.runs_by_node(statement) { nodes.iter().map(Some).collect() } else { vec![None] };
            // One snapshot, so that a row that an UPDATE moves to another node is not changed again there.
            let snapshot = if targets.len() > 1 {
                Some(self.session.statement_snapshot(&self.session.routine_state.cancel()).await?)
            } else {
                None
            };
            for target in targets {
                self.session.dml().flush_inserts().await?;
                let open = self.session.open_mut()?;
                let (mark, before) = (open.rollback_point(), open.pinned().cloned());
                open.pin(snapshot.clone().or(before.clone()));
                self.session.routine_state.level.node = target.map(|(id, _)| *id);
                let result = match self
                    .run_nested(NestedStatement { statement, text, variables: &VariableValues::default() })
                    .await
                {
                    Ok(outcome) => interpreter(self.session).collect(outcome).await,
                    Err(error) => Err(error),
                };
                self.session.open_mut()?.pin(before);
                self.session.routine_state.level.node = None;
                if result.is_err() {
                    self.session.undo_to(mark).await?;
                }
                let node = target.map(|(_, name)| name.as_str());
                if is_procedure {
                    self.report_result(node, result)?
                } else {
                    returned.extend(self.result_rows(node, result).await?)
                }
            }
        }
        Ok(returned)
    }

    fn listed_nodes(&self, names: &Datum) -> Result<Vec<(NodeId, String)>, SqlError> {
        let view = self.session.gateway.cluster.catalog.current();
        let mut nodes: Vec<_> = view
            .nodes()
            .filter(|node| node.role != NodeRole::Access)
            .map(|node| (node.id, node.name.clone()))
            .collect();
        nodes.sort_by(|one, other| one.1.cmp(&other.1));
        let Some(names) = names.elements().filter(|_| !names.is_null()) else { return Ok(nodes) };
        let names: Option<Vec<String>> =
            (0..names.values.len()).map(|row| names.row(row).shown(&FormatSettings::default())).collect();
        let invalid = || {
            SqlError::new(INVALID_PARAMETER_VALUE, "invalid data nodes list")
                .with_detail("The list must not be empty or contain NULL.")
        };
        let names = names.filter(|names| !names.is_empty()).ok_or_else(invalid)?;
        if let Some(unknown) = names.iter().find(|name| nodes.iter().all(|(_, known)| known != *name)) {
            return Err(SqlError::new(UNDEFINED_OBJECT, format!("server \"{unknown}\" does not exist")));
        }
        nodes.retain(|(_, name)| names.contains(name));
        Ok(nodes)
    }

    fn runs_by_node(&self, statement: &Statement) -> bool {
        match statement {
            Statement::Explain { statement, .. } => self.runs_by_node(statement),
            Statement::Query(query) => !SessionFunctionCall::is_possible(query),
            Statement::Change(change) => {
                let catalog = self.session.current_catalog();
                let bound = change.tree().and_then(|tree| self.session.planning(&catalog).bind_statement(tree));
                bound.is_ok_and(|bound| bound.table_uses().any(|used| used.table.hypertable().is_some()))
            }
            _ => false,
        }
    }

    fn report_result(&mut self, node: Option<&str>, result: Result<ResultRows, SqlError>) -> Result<(), SqlError> {
        match (node, result) {
            (Some(node), Ok(rows)) => {
                let tag = rows.tag.as_ref().map_or_default(CommandTag::to_string);
                self.session.notice("NOTICE", SUCCESSFUL_COMPLETION, format!("[{node}]: {tag}"));
            }
            (Some(node), Err(error)) => {
                return Err(SqlError { message: format!("[{node}]: {}", error.message), position: None, ..error });
            }
            (None, Err(error)) => self
                .session
                .skip_if(DUPLICATES.contains(&error.sqlstate.as_str()), SqlError { position: None, ..error })?,
            (None, Ok(_)) => {}
        }
        Ok(())
    }

    async fn result_rows(
        &mut self,
        node: Option<&str>,
        result: Result<ResultRows, SqlError>,
    ) -> Result<Vec<Vec<Datum>>, SqlError> {
        let rows = match result {
            Ok(rows) => rows,
            Err(error) if error.sqlstate == QUERY_CANCELED || error.is_conflict() => {
                return Err(error);
            }
            Err(error) => {
                return Ok(vec![
                    [node, None, None, Some(&error.sqlstate), Some(&error.message)].map(Datum::text).into(),
                ]);
            }
        };
        let (to_json, count) =
            (EmbeddedSql::expression("to_jsonb(r)"), if rows.columns.is_empty() { 0 } else { rows.count });
        let tag = rows.tag.as_ref().map_or_default(CommandTag::to_string);
        let mut returned = Vec::new();
        for row in 0..count.max(1) {
            let mut values = CallFrame::default();
            values.declare("r", VariableValue::Record(rows.record(row)));
            let json =
                if row < count { interpreter(self.session).evaluate_text(&values, &to_json).await? } else { None };
            returned.push([node, Some(tag.as_str()), json.as_deref(), None, None].map(Datum::text).into());
        }
        Ok(returned)
    }
}
