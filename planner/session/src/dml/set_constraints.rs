//! SET CONSTRAINTS, which defers foreign keys to the commit or checks them now.

use super::executor::DmlExecutor;
use crate::results::done;
use meridian_planner_base::error::SqlError;
use meridian_planner_base::outcome::StatementOutcome;
use meridian_planner_catalog::statement_catalog::StatementCatalog;
use meridian_planner_syntax::name::QualifiedName;
use meridian_planner_write::parts::deferred::ConstraintModes;
use meridian_proto::sqlstate::{NO_ACTIVE_SQL_TRANSACTION, UNDEFINED_OBJECT, WRONG_OBJECT_TYPE};
use tokio_util::sync::CancellationToken;

impl DmlExecutor<'_> {
    pub(crate) async fn set_constraints(
        &mut self,
        names: &[QualifiedName],
        defers: bool,
        cancel: &CancellationToken,
    ) -> Result<StatementOutcome, SqlError> {
        let oids = self
            .session
            .describing(|_, catalog| {
                names.iter().map(|name| find_constraints(catalog, name, defers)).collect::<Result<Vec<_>, _>>()
            })
            .await?;
        match &mut self.session.transaction {
            None => self.session.notice(
                "WARNING",
                NO_ACTIVE_SQL_TRANSACTION,
                "SET CONSTRAINTS can only be used in transaction blocks",
            ),
            Some(open) if names.is_empty() => {
                open.deferral_mut().modes = ConstraintModes { defers_all: Some(defers), ..ConstraintModes::default() }
            }
            Some(open) => open.deferral_mut().modes.by_oid.extend(oids.into_iter().flatten().map(|oid| (oid, defers))),
        }

        self.session.write_executor().check_deferred(false, cancel).await?;
        Ok(done("SET CONSTRAINTS"))
    }
}

/// The OIDs of the constraints with this name, in the first schema that has any.
fn find_constraints(catalog: &StatementCatalog, name: &QualifiedName, defers: bool) -> Result<Vec<u32>, SqlError> {
    let tables = catalog.tables();
    for schema in catalog.namespaces(name) {
        let all = tables.iter().filter(|table| table.namespace == schema).flat_map(|table| &table.constraints);
        let found: Vec<_> = all.filter(|constraint| constraint.name == name.name).collect();
        if defers
            && found.iter().any(|constraint| constraint.foreign().is_none_or(|foreign| !foreign.timing.is_deferrable))
        {
            return Err(SqlError::new(WRONG_OBJECT_TYPE, format!("constraint \"{}\" is not deferrable", name.name)));
        }

        if !found.is_empty() {
            return Ok(found.iter().map(|constraint| constraint.oid).collect());
        }
    }
    Err(SqlError::new(UNDEFINED_OBJECT, format!("constraint \"{}\" does not exist", name.name)))
}
