//! Temporary tables. They are ordinary tables in the schema of a pending DDL entry that lasts as long as the session.

use std::sync::Arc;

use meridian_planner_base::error::SqlError;
use meridian_planner_base::outcome::StatementOutcome;
use meridian_planner_catalog::new_objects::CREATE_TEMPORARY;
use meridian_planner_catalog::statement_catalog::StatementCatalog;
use meridian_planner_syntax::name::{QualifiedName, TEMPORARY};
use meridian_planner_syntax::statement::OnCommit;
use meridian_proto::TableId;
use meridian_proto::catalog::Table;
use meridian_proto::role::Privileges;
use tokio_util::sync::CancellationToken;

use crate::results::done;
use crate::session::Session;
use crate::state::temporary::TemporaryTables;

impl Session {
    /// The catalog for the creation of a relation. The first temporary one creates their schema.
    pub(crate) async fn catalog_for_new(
        &mut self,
        name: &QualifiedName,
        cancel: &CancellationToken,
    ) -> Result<StatementCatalog, SqlError> {
        let catalog = self.catalog_now(cancel).await?;
        if name.schema.as_deref() != Some(TEMPORARY) {
            return Ok(catalog);
        }
        self.settings().check_unrestricted(CREATE_TEMPORARY)?;
        catalog.check_database(Privileges::TEMPORARY)?;
        match &self.temporary {
            Some(own) if catalog.view.pending_ddl(own.pending_ddl.oid()).is_some() => return Ok(catalog),
            // The statement reads at a snapshot before the pending DDL was opened.
            Some(_) => {}
            None => {
                let pending_ddl = Arc::new(self.gateway.transactions.open_pending_ddl(self.gateway.node).await?);
                self.temporary = Some(TemporaryTables { pending_ddl, on_commit: Vec::new() });
            }
        }
        self.describing_catalog(true).await
    }

    pub(crate) fn note_on_commit(&mut self, table: TableId, action: OnCommit) {
        if let Some(temporary) = self.temporary.as_mut().filter(|_| action != OnCommit::PreserveRows) {
            temporary.on_commit.push((table, action));
        }
    }

    pub(crate) fn acts_on_commit(&self) -> bool {
        self.temporary.as_ref().is_some_and(|temporary| !temporary.on_commit.is_empty())
    }

    /// Applies ON COMMIT, as the last step of the transaction.
    pub(crate) async fn act_on_commit(&mut self) -> Result<(), SqlError> {
        let (catalog, cancel) = (self.describing_catalog(false).await?, CancellationToken::new());
        let Some(temporary) = &mut self.temporary else { return Ok(()) };
        temporary.on_commit.retain(|(id, _)| catalog.view.table(*id).is_some());
        let with = |wanted: OnCommit| -> Vec<Arc<Table>> {
            temporary
                .on_commit
                .iter()
                .filter(|(_, action)| *action == wanted)
                .filter_map(|(id, _)| catalog.table(*id))
                .collect()
        };
        let (dropped, emptied) = (with(OnCommit::Drop), with(OnCommit::DeleteRows));
        if !emptied.is_empty() && self.open_mut()?.writes.is_some() {
            self.ddl().empty_tables(&emptied, &cancel).await?;
        }
        self.ddl().remove_tables(&dropped, true, &cancel).await
    }

    pub(crate) async fn discard_temporary(&mut self, cancel: &CancellationToken) -> Result<StatementOutcome, SqlError> {
        if let Some(namespace) = self.temporary.as_ref().map(TemporaryTables::namespace) {
            self.ddl().empty_schema(&namespace, cancel).await?;
        }
        Ok(done("DISCARD TEMP"))
    }
}
