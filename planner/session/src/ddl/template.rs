//! Copies the rows of a template into a new database, as they are at one snapshot. No trigger fires and no constraint
//! is checked, since the rows have passed them all before.

use std::sync::Arc;

use arrow::array::RecordBatch;
use futures::TryStreamExt;
use meridian_cluster::CatalogView;
use meridian_cluster::transaction::StatementStamp;
use meridian_planner_base::error::SqlError;
use meridian_planner_physical::look_up::rows_like;
use meridian_proto::catalog::Table;
use meridian_proto::pending_ddl::pending_ddl_of;
use meridian_proto::schema::Column;
use meridian_proto::sqlstate::OBJECT_IN_USE;
use meridian_proto::{CommandId, Rejection};
use tokio_util::sync::CancellationToken;

use super::DdlExecutor;
use crate::session::Session;
use crate::statement_snapshot::StatementSnapshot;
use crate::stream::{check, start};

impl DdlExecutor<'_> {
    /// `template` has the view of the template, and `copy` is that of the new database. The catalog has copied the
    /// definitions after the snapshot, so its sequences are ahead of all copied rows.
    pub(super) async fn copy_rows(
        &self,
        template: &StatementSnapshot,
        copy: &CatalogView,
        cancel: &CancellationToken,
    ) -> Result<(), SqlError> {
        let gateway = self.session.gateway.of_database(template.view.current_database());
        let reader = Session::with_settings(
            gateway,
            self.session.user.clone(),
            String::new(),
            Arc::clone(&self.session.settings),
        );
        let rows = reader.statement_catalog(template).reader();
        let stamp = StatementStamp { snapshot: template.ts, version: copy.version(), command: CommandId(0) };
        for (source, target) in pairs(&template.view, copy)? {
            if template.view.chunks_of(source.id).next().is_none() {
                continue;
            }
            let Some(plan) = rows_like(&rows, &source, &[], &[], false)? else { continue };
            let (mut batches, mut writes) =
                (start(plan, &reader.gateway, cancel)?, self.session.gateway.transactions.begin());
            let schema = target.schema.arrow();
            while let Some(batch) = batches.try_next().await? {
                check(cancel)?;
                let batch = RecordBatch::try_new(Arc::clone(&schema), batch.columns().to_vec())?;
                writes.send(&target, batch, stamp).await?;
            }
            writes.commit().await.map_err(Rejection::from)?;
        }
        Ok(())
    }
}

/// A table of the template and its copy.
type Pair = (Arc<Table>, Arc<Table>);

/// Each table of the template with its copy. Fails if a session has entered the template and changed its tables.
fn pairs(template: &CatalogView, copy: &CatalogView) -> Result<Vec<Pair>, SqlError> {
    let layout = |column: &Column| (column.id, column.sql_type.clone());
    let pair = |source: &Arc<Table>| {
        let target = copy.table_by_name(&source.namespace, &source.name)?;
        let is_alike = source.schema.version == target.schema.version
            && source.schema.columns.iter().map(layout).eq(target.schema.columns.iter().map(layout));
        is_alike.then(|| (Arc::clone(source), Arc::clone(target)))
    };
    let pairs: Option<Vec<_>> =
        template.tables().filter(|table| pending_ddl_of(&table.namespace).is_none()).map(pair).collect();
    let changed = || SqlError::new(OBJECT_IN_USE, "the source database was changed while it was copied");
    pairs.filter(|pairs| pairs.len() == copy.tables().count()).ok_or_else(changed)
}
