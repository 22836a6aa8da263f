//! The write by which DDL gives new columns their values, or copies all rows to a new table. It runs as the role of
//! the DDL, which has written the new expressions. The table's other expressions are its owner's, and must not run.

use std::sync::Arc;

use meridian_proto::catalog::Table;
use meridian_proto::constraint::ConstraintKind;
use meridian_proto::{ColumnId, TableId};

pub struct TableRewrite {
    /// The table whose rows are read, whatever its policies hide.
    pub source: TableId,
    /// The table that is written, without the expressions that its rows satisfy already.
    pub target: Arc<Table>,
    /// The columns that get new values. The domains of all others are satisfied too.
    pub filled: Vec<ColumnId>,
}

impl TableRewrite {
    pub fn new(source: TableId, target: &Table, filled: Vec<ColumnId>) -> Self {
        let mut target = target.clone();
        target.generated.retain(|generated| filled.contains(&generated.column));
        target.constraints.retain(|constraint| match &constraint.kind {
            ConstraintKind::Check(_) => false,
            ConstraintKind::Key(key) => key.is_plain(),
            ConstraintKind::Foreign(_) | ConstraintKind::Index(_) => true,
        });
        Self { source, target: Arc::new(target), filled }
    }
}
