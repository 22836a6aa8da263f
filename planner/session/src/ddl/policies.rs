//! The policies and flags of row-level security. A policy follows the columns that it reads, also in other tables.

use std::sync::Arc;

use meridian_planner_base::error::SqlError;
use meridian_planner_base::supervision::uninterrupted;
use meridian_planner_binder::print::{ColumnNaming, moves_columns, used_columns};
use meridian_planner_binder::tree::BoundQuery;
use meridian_planner_catalog::definition_printer::DefinitionPrinter;
use meridian_planner_catalog::statement_catalog::StatementCatalog;
use meridian_planner_syntax::name::QualifiedName;
use meridian_planner_syntax::policy_conditions::{as_query, condition_of};
use meridian_planner_syntax::printing::sql_text;
use meridian_planner_syntax::statements::alter_table::{PolicyChange, PolicyClauses};
use meridian_planner_syntax::trees::parse_expression;
use meridian_proto::RoleId;
use meridian_proto::catalog::Table;
use meridian_proto::command::MetaCommand;
use meridian_proto::release::ClusterVersion;
use meridian_proto::role::{AccessChange, EVERYBODY};
use meridian_proto::row_security::{Policy, PolicyCommand};
use meridian_proto::sqlstate::{DUPLICATE_OBJECT, INVALID_PARAMETER_VALUE, SYNTAX_ERROR, UNDEFINED_OBJECT};
use sqlparser::ast;

use super::DdlExecutor;
use super::definitions::{is_named_by_routine, name_of};
use super::table_expressions::may_name;

/// A condition of a policy, bound as a query over its table.
pub(super) struct BoundCondition {
    table: Arc<Table>,
    policy: String,
    text: String,
    query: BoundQuery,
}

impl DdlExecutor<'_> {
    pub(super) async fn change_policy(
        &mut self,
        mut table: Table,
        name: &str,
        change: &PolicyChange,
        catalog: &StatementCatalog,
    ) -> Result<(), SqlError> {
        let found = find_policy(&table, name).cloned();
        let policy = match change {
            PolicyChange::Create { command, is_permissive, clauses } => {
                let new = Policy {
                    oid: 0,
                    name: name.to_owned(),
                    command: *command,
                    is_permissive: *is_permissive,
                    roles: vec![EVERYBODY],
                    using: None,
                    check: None,
                };
                let new = self.with_clauses(new, clauses, &table, catalog)?;
                check_free(&table, name)?;
                Some(Policy { oid: self.session.allocate_oids(1).await?, ..new })
            }
            PolicyChange::Alter(clauses) => Some(self.with_clauses(found?, clauses, &table, catalog)?),
            PolicyChange::Rename(to) => {
                check_free(&table, to)?;
                Some(Policy { name: to.clone(), ..found? })
            }
            PolicyChange::Drop { if_exists } => match found {
                Ok(_) => None,
                Err(missing) => return self.session.skip_if(*if_exists, missing),
            },
        };
        let policies = &mut table.row_security.policies;
        policies.retain(|known| known.name != name);
        policies.extend(policy);
        policies.sort_by(|one, other| one.name.cmp(&other.name));
        self.queue_row_security(table, catalog)
    }

    /// `before` has the table as it was.
    pub(super) fn queue_row_security(&mut self, table: Table, before: &StatementCatalog) -> Result<(), SqlError> {
        if table.row_security.is_used() {
            before.view.cluster_version().require(ClusterVersion::SECOND, "row-level security")?;
        }
        self.session.queue_table(table)?;
        self.session.current_catalog().check_aggregate_owners(before)
    }

    fn with_clauses(
        &mut self,
        mut policy: Policy,
        clauses: &PolicyClauses,
        table: &Table,
        catalog: &StatementCatalog,
    ) -> Result<Policy, SqlError> {
        let PolicyClauses { roles, using, check } = clauses;
        if check.is_some() && matches!(policy.command, PolicyCommand::Select | PolicyCommand::Delete) {
            return Err(SqlError::new(SYNTAX_ERROR, "WITH CHECK cannot be applied to SELECT or DELETE"));
        }
        if using.is_some() && policy.command == PolicyCommand::Insert {
            return Err(SqlError::new(SYNTAX_ERROR, "only WITH CHECK expression allowed for INSERT"));
        }
        if let Some(roles) = roles {
            policy.roles = self.grantees(roles, catalog)?;
        }
        if policy.roles.len() > 1 && policy.roles.contains(&EVERYBODY) {
            self.session.notice("WARNING", INVALID_PARAMETER_VALUE, "ignoring specified roles other than PUBLIC");
            policy.roles = vec![EVERYBODY];
        }
        for (written, stored) in [(using, &mut policy.using), (check, &mut policy.check)] {
            if let Some(written) = written {
                *stored = Some(self.printed_condition(written, table, catalog)?);
            }
        }
        Ok(policy)
    }

    fn printed_condition(
        &self,
        written: &ast::Expr,
        table: &Table,
        catalog: &StatementCatalog,
    ) -> Result<String, SqlError> {
        let (query, catalog) = (as_query(table, written.clone())?, catalog.clone().without_policies());
        let planning = self.session.planning(&catalog);
        if planning.bind(&query)?.locks_rows {
            return Err(SqlError::unsupported("FOR UPDATE and FOR SHARE are not supported in a policy"));
        }
        condition_of(&DefinitionPrinter::new(&planning, &catalog).view(&query, &self.view_binder(&catalog))?)
    }

    /// Drops a policy that depends on `what`, or rejects that DROP.
    pub(super) async fn remove_policy(
        &mut self,
        table: &Table,
        name: &str,
        what: &str,
        cascade: bool,
    ) -> Result<(), SqlError> {
        self.cascade_to(cascade, what, &format!("policy {name} on table {}", table.name))?;
        let (mut table, _) = self.session.definition(table.id).await?;
        table.row_security.policies.retain(|policy| policy.name != name);
        self.session.queue_table(table)
    }

    /// The part of DROP OWNED that takes roles out of policies.
    pub(super) async fn release_policies(&mut self, roles: &[RoleId]) -> Result<(), SqlError> {
        for stored in self.session.current_catalog().tables() {
            if stored.row_security.roles().any(|role| roles.contains(&role)) {
                let (mut table, catalog) = self.session.definition(stored.id).await?;
                // A role must not free itself from a restriction.
                let mut restrictive = table.row_security.policies.iter().filter(|policy| !policy.is_permissive);
                if restrictive.any(|policy| policy.roles.iter().any(|role| roles.contains(role))) {
                    catalog.check_table_owner(&table)?;
                }
                table.row_security.map_roles(|role| (!roles.contains(&role)).then_some(role));
                self.session.queue_table(table)?;
            }
        }
        Ok(())
    }

    /// The policies that name a column, with their tables.
    pub(super) fn policies_of_column(
        &self,
        table: &Table,
        column: &str,
        catalog: &StatementCatalog,
    ) -> Vec<(Arc<Table>, String)> {
        let column = (name_of(table), column.to_owned());
        let mut readers = self.policy_readers(&column.0, catalog);
        readers.retain(|reader| used_columns(&reader.query).contains(&column));
        readers.dedup_by(|one, other| one.table.id == other.table.id && one.policy == other.policy);
        readers.into_iter().map(|reader| (reader.table, reader.policy)).collect()
    }

    /// The conditions that may read a relation, without those that cannot be bound anyway.
    pub(super) fn policy_readers(&self, relation: &QualifiedName, catalog: &StatementCatalog) -> Vec<BoundCondition> {
        let is_returned = is_named_by_routine(relation, catalog);
        let mut readers = Vec::new();
        for table in catalog.tables() {
            let may_read =
                |text: &&String| is_returned || table.name == relation.name || may_name(text, &relation.name);
            for policy in &table.row_security.policies {
                for text in policy.conditions().filter(may_read) {
                    let query = query_text(&table, text).ok().and_then(|query| self.bound_view(&query, catalog));
                    readers.extend(query.map(|query| BoundCondition {
                        table: Arc::clone(&table),
                        policy: policy.name.clone(),
                        text: text.clone(),
                        query,
                    }));
                }
            }
        }
        readers
    }

    /// Like [`Self::follow_column`], for only the conditions in which the change moves the columns of a function.
    pub(super) async fn follow_positions(
        &mut self,
        mut readers: Vec<BoundCondition>,
        naming: ColumnNaming<'_>,
    ) -> Result<(), SqlError> {
        let catalog = self.session.current_catalog();
        // CASCADE has dropped the policies that used the column.
        let is_left = |reader: &BoundCondition| {
            let Some(table) = catalog.table(reader.table.id) else { return false };
            table.row_security.policies.iter().any(|policy| policy.name == reader.policy)
        };
        readers.retain(|reader| is_left(reader) && moves_columns(&reader.query, naming));
        self.follow_column(readers, naming).await
    }

    /// Gives a new text to each condition whose text means something else after the change of a column.
    pub(super) async fn follow_column(
        &mut self,
        readers: Vec<BoundCondition>,
        naming: ColumnNaming<'_>,
    ) -> Result<(), SqlError> {
        for reader in readers {
            let (mut table, catalog) = self.session.definition(reader.table.id).await?;
            let written = query_text(&table, &reader.text)?;
            let binder = self.view_binder(&catalog);
            if uninterrupted(|| binder.means(&written, &reader.query, Some(naming))) {
                continue;
            }
            let printed = match uninterrupted(|| binder.printed(&reader.query, Some(naming))) {
                Some(printed) => condition_of(&printed)?,
                None => {
                    let message =
                        format!("policy {} cannot follow this change of {}", reader.policy, naming.relation.name);
                    return Err(
                        SqlError::unsupported(message).with_hint("Drop the policy, and create it again afterwards.")
                    );
                }
            };
            table
                .row_security
                .conditions_mut()
                .filter(|text| **text == reader.text)
                .for_each(|text| text.clone_from(&printed));
            self.session.queue_table(table)?;
        }
        Ok(())
    }

    /// Rejects new owners with which a continuous aggregate would read the protected table of another role.
    pub(super) fn check_new_owners(commands: &[MetaCommand], before: &StatementCatalog) -> Result<(), SqlError> {
        let mut after = before.clone();
        let overlay = Arc::make_mut(&mut after.overlay);
        overlay.access.clear();
        for command in commands {
            if let MetaCommand::ChangeAccess { object, change: change @ AccessChange::Own(_) } = command {
                overlay.note_access(&before.view, object, *change);
            }
        }
        if overlay.access.is_empty() {
            return Ok(());
        }
        after.view = overlay.apply_access(Arc::clone(&before.view));
        after.check_aggregate_owners(before)
    }
}

pub(super) fn find_policy<'a>(table: &'a Table, name: &str) -> Result<&'a Policy, SqlError> {
    let missing =
        || SqlError::new(UNDEFINED_OBJECT, format!("policy \"{name}\" for table \"{}\" does not exist", table.name));
    table.row_security.policies.iter().find(|policy| policy.name == name).ok_or_else(missing)
}

fn check_free(table: &Table, name: &str) -> Result<(), SqlError> {
    let message = format!("policy \"{name}\" for table \"{}\" already exists", table.name);
    find_policy(table, name).map_or(Ok(()), |_| Err(SqlError::new(DUPLICATE_OBJECT, message)))
}

fn query_text(table: &Table, condition: &str) -> Result<String, SqlError> {
    Ok(sql_text(&as_query(table, parse_expression(condition)?)?))
}
