//! The statements that can use variables. One text means other things in other scopes, so each has its own plans.

use std::sync::Arc;

use meridian_planner_base::error::SqlError;

use crate::parts::writes::{InsertSource, InsertStatement, ValuesList, WriteStatement};
use crate::statement::{RoutineStatement, Statement};

impl Statement {
    pub fn takes_variables(&self) -> bool {
        match self {
            Self::Explain { statement, .. } => statement.takes_variables(),
            Self::Routine(code) => matches!(**code, RoutineStatement::Call(_) | RoutineStatement::RunJob(_)),
            Self::Query(_) | Self::Call(..) | Self::CreateTableAs(_) => true,
            other => other.as_write().is_some(),
        }
    }

    /// The statement for the scope that `key` identifies in the plan cache. `cells` finds the variables in VALUES.
    pub fn in_scope(
        &self,
        key: &str,
        cells: &dyn Fn(&ValuesList) -> Result<ValuesList, SqlError>,
    ) -> Result<Self, SqlError> {
        let mut scoped = self.clone();
        match &mut scoped {
            Self::Explain { statement, .. } => **statement = statement.in_scope(key, cells)?,
            Self::Query(query) => *query = query.in_scope(key),
            Self::Insert(insert) => {
                let InsertStatement { whole, source, shape, .. } = Arc::make_mut(insert);
                *shape = shape.as_deref().map(|shape| format!("{shape}\0{key}"));
                if let Some(whole) = whole {
                    Arc::make_mut(whole).enter_scope(key);
                }
                if let InsertSource::Values(values, _) = source {
                    *values = cells(values)?.into();
                }
            }
            Self::LockingQuery(write) | Self::Change(write) | Self::Merge(write) | Self::Steps(write) => {
                Arc::make_mut(write).enter_scope(key);
            }
            _ => {}
        }
        Ok(scoped)
    }
}

impl WriteStatement {
    fn enter_scope(&mut self, key: &str) {
        self.shares_binding = false;
        self.fingerprint = self.fingerprint.as_ref().map(|fingerprint| fingerprint.in_scope(key));
    }
}
