//! CREATE, ALTER and DROP DATABASE. Databases belong to the cluster. Only their settings wait for a commit.

use std::sync::Arc;
use std::time::Duration;

use meridian_pgtypes::TextEncoding;
use meridian_planner_base::error::SqlError;
use meridian_planner_base::outcome::StatementOutcome;
use meridian_planner_base::peers::GatewayPeers;
use meridian_planner_catalog::actor::role_id;
use meridian_planner_catalog::statement_catalog::StatementCatalog;
use meridian_planner_syntax::statements::databases::{DatabaseAction, DatabaseOptions, DatabaseStatement};
use meridian_proto::command::{CommandReply, MetaCommand};
use meridian_proto::database::Database;
use meridian_proto::edit::CatalogEdit;
use meridian_proto::sqlstate::{
    ACTIVE_SQL_TRANSACTION, DUPLICATE_DATABASE, INSUFFICIENT_PRIVILEGE, INTERNAL_ERROR, INVALID_CATALOG_NAME,
    INVALID_PARAMETER_VALUE, OBJECT_IN_USE, SERIALIZATION_FAILURE, UNDEFINED_OBJECT, WRONG_OBJECT_TYPE,
};
use meridian_proto::wire::{SessionActivity, SignalSessionRequest};
use meridian_proto::{CommandId, DatabaseId, RoleId};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::DdlExecutor;
use super::role_commands::{TRIES_MAX, queues_roles};
use super::role_locks::locks_of_database;
use super::roles::permission_denied;
use crate::results::done;
use crate::statement_snapshot::{StatementSnapshot, meta_deadline};
use crate::stream::check;

/// Longest wait for the other sessions of a database to end, as in PostgreSQL. A client may have just closed one.
const LEAVE_WAIT: Duration = Duration::from_secs(5);
const POLL_INTERVAL: Duration = Duration::from_millis(50);

impl DdlExecutor<'_> {
    pub(super) async fn change_databases(
        &mut self,
        statement: &DatabaseStatement,
        cancel: &CancellationToken,
    ) -> Result<StatementOutcome, SqlError> {
        let (name, tag) = (statement.name.as_str(), statement.tag());
        self.session.check_may_write(tag)?;
        if matches!(statement.action, DatabaseAction::Create(_) | DatabaseAction::Drop { .. }) {
            self.check_outside_block(tag)?;
            if self.session.routine_state.is_nested() {
                return Err(SqlError::new(ACTIVE_SQL_TRANSACTION, format!("{tag} cannot be executed from a function")));
            }
        }
        if matches!(statement.action, DatabaseAction::Create(_)) {
            Box::pin(self.commit_earlier_roles()).await?;
        }
        let catalog = self.session.describing_catalog(true).await?;
        match &statement.action {
            DatabaseAction::Create(options) => self.create_database(name, options, &catalog, cancel).await?,
            DatabaseAction::Alter(options) => {
                let id = owned_database(name, &catalog)?.id;
                if options.allows_connections == Some(false) && id == self.session.database_id() {
                    return Err(SqlError::new(
                        INVALID_PARAMETER_VALUE,
                        "cannot disallow connections for current database",
                    ));
                }
                self.alter_database(id, cancel, |database| set_options(database, options)).await?;
            }
            DatabaseAction::Rename(to) => self.rename_database(name, to, &catalog, cancel).await?,
            DatabaseAction::Drop { if_exists, is_forced } => match owned_database(name, &catalog) {
                Err(missing) if missing.sqlstate == INVALID_CATALOG_NAME => {
                    self.session.skip_if(*if_exists, missing)?
                }
                database => self.drop_database(&*database?, *is_forced, &catalog, cancel).await?,
            },
        }
        Ok(done(tag))
    }

    /// A new database is visible at once, and so must be an owner that the same pipeline has created.
    async fn commit_earlier_roles(&mut self) -> Result<(), SqlError> {
        if self.session.transaction.as_ref().is_some_and(|open| !open.overlay().roles.is_empty()) {
            self.session.end_implicit(true).await?;
            self.session.begin_implicit().await;
        }
        Ok(())
    }

    /// Changes the settings of a database at the commit.
    pub(super) async fn change_database_settings(
        &mut self,
        id: DatabaseId,
        cancel: &CancellationToken,
        change: impl Fn(&mut Database),
    ) -> Result<(), SqlError> {
        loop {
            let view = self.session.describing_catalog(true).await?.view;
            if !queues_roles(&view) {
                return self.alter_database(id, cancel, change).await;
            }

            let before = Database::clone(view.database(id).ok_or_else(dropped_database)?);
            let mut after = before.clone();
            change(&mut after);

            let edit = CatalogEdit { before, after };
            if !self.session.lock_entries(locks_of_database(&edit), cancel).await? {
                return self.session.queue_ddl(MetaCommand::EditDatabase(Box::new(edit)));
            }
        }
    }

    async fn create_database(
        &mut self,
        name: &str,
        options: &DatabaseOptions,
        catalog: &StatementCatalog,
        cancel: &CancellationToken,
    ) -> Result<(), SqlError> {
        let owner = options.owner.as_ref().map_or(Ok(catalog.actor.role), |owner| role_id(&catalog.view, owner))?;
        options.encoding.as_deref().map(check_encoding).transpose()?;
        check_creates(catalog, "create database")?;
        if !catalog.actor.is_member(owner) {
            return Err(SqlError::new(INSUFFICIENT_PRIVILEGE, "must be member of the new owner"));
        }
        let template = template(options.template.as_deref().unwrap_or("template1"), catalog)?;
        check_free(name, catalog)?;
        self.wait_until_alone(&template, false, catalog, cancel).await?;
        let collation = self.collation_of_database(&options.locale, &template, catalog)?;
        let pending_ddl = self.session.gateway.transactions.open_pending_ddl(self.session.gateway.node).await?;
        let mut database =
            Database { builder: Some(pending_ddl.oid()), collation, ..Database::new(DatabaseId::default(), name) };
        set_options(&mut database, options);
        let built = self.build_database(database, owner, template.id, cancel).await;
        // An unfinished database is dropped with the pending DDL, which frees its name.
        pending_ddl.close().await;
        built
    }

    async fn build_database(
        &mut self,
        database: Database,
        owner: RoleId,
        template: DatabaseId,
        cancel: &CancellationToken,
    ) -> Result<(), SqlError> {
        let (ts, version, view) = self.session.gateway.transactions.snapshot(meta_deadline()).await?;
        let (view, command) = (view.of_database(template), CommandId(0));
        let snapshot = StatementSnapshot { ts, version, view, command, unseen: command };
        let create = MetaCommand::CreateDatabase { database: Box::new(database), owner, template };
        let (CommandReply::Oid(oid), view) = self.session.propose_private(create).await? else {
            return Err(SqlError::new(INTERNAL_ERROR, "the catalog returned no OID"));
        };
        self.copy_rows(&snapshot, &view.of_database(DatabaseId(oid)), cancel).await?;
        self.alter_database(DatabaseId(oid), cancel, |database| database.builder = None).await
    }

    async fn rename_database(
        &mut self,
        name: &str,
        to: &str,
        catalog: &StatementCatalog,
        cancel: &CancellationToken,
    ) -> Result<(), SqlError> {
        let database = owned_database(name, catalog)?;
        check_creates(catalog, "rename database")?;
        check_free(to, catalog)?;
        if database.id == self.session.database_id() {
            return Err(SqlError::unsupported("current database cannot be renamed"));
        }
        self.wait_until_alone(&database, false, catalog, cancel).await?;
        self.alter_database(database.id, cancel, |database| to.clone_into(&mut database.name)).await
    }

    async fn drop_database(
        &mut self,
        database: &Database,
        is_forced: bool,
        catalog: &StatementCatalog,
        cancel: &CancellationToken,
    ) -> Result<(), SqlError> {
        if database.is_template {
            return Err(SqlError::new(WRONG_OBJECT_TYPE, "cannot drop a template database"));
        }
        if database.id == self.session.database_id() {
            return Err(SqlError::new(OBJECT_IN_USE, "cannot drop the currently open database"));
        }
        self.wait_until_alone(database, is_forced, catalog, cancel).await?;
        Box::pin(self.session.archive_before_removal()).await;
        let deadline = Instant::now() + LEAVE_WAIT;
        loop {
            match self.propose(MetaCommand::DropDatabase(database.id), cancel).await {
                // A job, or a session that has just ended, may still fence a table.
                Err(busy) if busy.sqlstate == SERIALIZATION_FAILURE && Instant::now() < deadline => {}
                dropped => return dropped.map(drop),
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Changes a database's current definition, and retries after a concurrent change.
    pub(super) async fn alter_database(
        &mut self,
        id: DatabaseId,
        cancel: &CancellationToken,
        change: impl Fn(&mut Database),
    ) -> Result<(), SqlError> {
        let mut tries = 0;
        loop {
            // This view lacks the transaction's settings, which must not be stored before its commit.
            let view = self.session.gateway.cluster.confirmed_view(meta_deadline()).await?;
            let mut database = Database::clone(view.database(id).ok_or_else(dropped_database)?);
            change(&mut database);
            match self.propose(MetaCommand::AlterDatabase(Box::new(database)), cancel).await {
                Err(error) if error.sqlstate == SERIALIZATION_FAILURE && tries < TRIES_MAX => tries += 1,
                result => return result.map(drop),
            }
        }
    }

    /// Waits until no other session on any access node is in a database. `is_forced` ends them first.
    async fn wait_until_alone(
        &self,
        database: &Database,
        is_forced: bool,
        catalog: &StatementCatalog,
        cancel: &CancellationToken,
    ) -> Result<(), SqlError> {
        let peers = GatewayPeers { cluster: self.session.gateway.cluster.clone(), node: self.session.gateway.node };
        let deadline = Instant::now() + LEAVE_WAIT;
        loop {
            let mut others = peers.sessions().await?;
            others.retain(|session| session.database == database.id.wire() && session.pid != self.session.pid);
            if others.is_empty() {
                return Ok(());
            }
            if Instant::now() >= deadline {
                return Err(in_use(database, &others));
            }
            if is_forced {
                others.iter().try_for_each(|session| catalog.check_may_signal(&session.user))?;
                for session in others {
                    peers.signal(&SignalSessionRequest { pid: session.pid, terminates: true, secret: None }).await;
                }
            }
            check(cancel)?;
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }
}

/// Finds a database that the statement's role must own.
pub(super) fn owned_database(name: &str, catalog: &StatementCatalog) -> Result<Arc<Database>, SqlError> {
    let database = catalog.view.database_by_name(name)?;
    catalog.check_owner(database.id.0, "database", name).map(|()| Arc::clone(database))
}

fn dropped_database() -> SqlError {
    SqlError::new(INVALID_CATALOG_NAME, "the database was dropped")
}

fn template(name: &str, catalog: &StatementCatalog) -> Result<Arc<Database>, SqlError> {
    let missing = |_| SqlError::new(INVALID_CATALOG_NAME, format!("template database \"{name}\" does not exist"));
    let template = catalog.view.database_by_name(name).map_err(missing)?;
    if !template.is_template && owned_database(name, catalog).is_err() {
        return Err(permission_denied(&format!("copy database \"{name}\"")));
    }
    Ok(Arc::clone(template))
}

fn set_options(database: &mut Database, options: &DatabaseOptions) {
    database.is_template = options.is_template.unwrap_or(database.is_template);
    database.allows_connections = options.allows_connections.unwrap_or(database.allows_connections);
    database.connections_max = options.connections_max.unwrap_or(database.connections_max);
}

fn check_creates(catalog: &StatementCatalog, what: &str) -> Result<(), SqlError> {
    if catalog.actor.creates_databases || catalog.actor.is_superuser { Ok(()) } else { Err(permission_denied(what)) }
}

fn check_free(name: &str, catalog: &StatementCatalog) -> Result<(), SqlError> {
    match catalog.view.database_by_name(name) {
        Ok(_) => Err(SqlError::new(DUPLICATE_DATABASE, format!("database \"{name}\" already exists"))),
        Err(_) => Ok(()),
    }
}

/// PostgreSQL also takes the number of an encoding, and that of UTF8 is 6.
fn check_encoding(name: &str) -> Result<(), SqlError> {
    match TextEncoding::parse(name, String::new) {
        Ok(encoding) if encoding.name() == "UTF8" => Ok(()),
        _ if name == "6" => Ok(()),
        Err(error) if error.sqlstate == INVALID_PARAMETER_VALUE => {
            Err(SqlError::new(UNDEFINED_OBJECT, format!("{name} is not a valid encoding name")))
        }
        _ => Err(SqlError::unsupported(format!("databases in encoding {name} are not supported"))
            .with_hint("Use UTF8. Clients may still choose another client_encoding.")),
    }
}

fn in_use(database: &Database, others: &[SessionActivity]) -> SqlError {
    let detail = match others.len() {
        1 => "There is 1 other session using the database.".to_owned(),
        count => format!("There are {count} other sessions using the database."),
    };
    let message = format!("database \"{}\" is being accessed by other users", database.name);
    SqlError::new(OBJECT_IN_USE, message).with_detail(detail)
}
