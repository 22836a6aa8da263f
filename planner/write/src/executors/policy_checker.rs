//! Compiles the policies of a write to a [`PolicyChecker`].

use std::sync::Arc;

use meridian_planner_base::error::SqlError;
use meridian_planner_binder::statement::{PolicyCheck, WritePolicies};
use meridian_planner_catalog::statement_catalog::StatementCatalog;
use meridian_planner_logical::plan::StatementPlanner;
use meridian_planner_logical::row_expressions::loose_columns;
use meridian_proto::catalog::Table;
use tokio_util::sync::CancellationToken;

use super::executor::WriteExecutor;
use crate::parts::policies::{CompiledCheck, PolicyChecker, PolicyChecks, PolicyCondition, PolicyQuery};

impl WriteExecutor<'_> {
    pub(super) fn policy_checker(
        &self,
        policies: &WritePolicies,
        table: &Table,
        planning: &StatementPlanner,
        catalog: &StatementCatalog,
        cancel: &CancellationToken,
    ) -> Result<PolicyChecker, SqlError> {
        let compile = |PolicyCheck { violation, passing }: &PolicyCheck| {
            let condition = if passing.is_scalar() {
                let (columns, _) = loose_columns(table)?;
                let condition = planning.output_expressions(passing, &columns)?.remove(0);
                PolicyCondition::Scalar(planning.compile(condition.is_true(), &columns)?)
            } else {
                PolicyCondition::Queried(Box::new(PolicyQuery {
                    passing: passing.clone(),
                    node: self.host.share_node(),
                    catalog: catalog.clone(),
                    environment: Arc::clone(planning.environment()),
                    options: self.join_options(cancel),
                }))
            };
            Ok::<_, SqlError>(Arc::new(CompiledCheck { violation: violation.clone(), condition }))
        };

        Ok(PolicyChecker {
            old_rows: PolicyChecks(policies.old_rows.iter().map(compile).collect::<Result<_, _>>()?),
            new_rows: PolicyChecks(policies.new_rows.iter().map(compile).collect::<Result<_, _>>()?),
        })
    }
}
