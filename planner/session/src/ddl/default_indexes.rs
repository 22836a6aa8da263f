//! The indexes that TimescaleDB gives a new hypertable. They are only entries of the catalog, which scripts name and
//! drop: segments are sorted by the same columns anyway.

use meridian_hyperfunctions::quote_identifier;
use meridian_planner_base::error::SqlError;
use meridian_planner_catalog::statement_catalog::StatementCatalog;
use meridian_planner_syntax::statement::HypertableCall;
use meridian_planner_syntax::statements::constraints::{ConstraintSpec, SpecKind};
use meridian_proto::SqlType;
use meridian_proto::catalog::Table;
use meridian_proto::constraint::Constraint;

use super::DdlExecutor;
use super::constraints::{add_constraints, has_index, ids};

impl DdlExecutor<'_> {
    /// The indexes on `(time DESC)` and `(space key, time DESC)`, except where the table has one on the same columns.
    pub(super) async fn default_indexes(
        &mut self,
        call: &HypertableCall,
        table: &Table,
        catalog: &StatementCatalog,
    ) -> Result<Vec<Constraint>, SqlError> {
        if !call.create_default_indexes {
            return Ok(Vec::new());
        }
        let mut indexed = table.clone();
        // An index on whole documents would serve no query.
        let is_jsonb = |key: &str| table.schema.columns.iter().any(|c| c.name == key && c.sql_type == SqlType::Jsonb);
        let by_space = call
            .space
            .first()
            .filter(|(key, _)| !is_jsonb(key))
            .map(|(key, _)| vec![key.clone(), call.time_column.clone()]);
        for columns in [vec![call.time_column.clone()]].into_iter().chain(by_space) {
            let wanted = ids(table, &columns)?;
            if !table.constraints.iter().any(|other| has_index(other) && other.columns == wanted) {
                add_constraints(&mut indexed, &[index_on(columns)], catalog)?;
            }
        }
        let mut indexes = indexed.constraints.split_off(table.constraints.len());
        // The catalog would assign OIDs at the commit, but the transaction's next statements need them.
        if self.session.transaction.is_some() && !indexes.is_empty() {
            let first = self.session.allocate_oids(indexes.len()).await?;
            indexes.iter_mut().zip(first..).for_each(|(index, oid)| index.oid = oid);
        }
        Ok(indexes)
    }
}

fn index_on(columns: Vec<String>) -> ConstraintSpec {
    let quoted: Vec<_> = columns.iter().map(|column| quote_identifier(column)).collect();
    let kind = SpecKind::Index(format!("btree ({} DESC)", quoted.join(", ")));
    ConstraintSpec { name: None, columns, kind }
}
