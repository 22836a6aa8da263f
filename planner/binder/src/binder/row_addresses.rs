//! The system columns `ctid` and `tableoid`. Rows have no position, so both are computed from a row's values.
//!
//! A `ctid` is a text with the hash of the primary key. Without such a key it has the hash of all columns, and the
//! row's number among its equals.

use datafusion::common::ScalarValue;
use meridian_hyperfunctions::quote_identifier;
use meridian_hyperfunctions::rows::ROW_ADDRESS;
use meridian_planner_base::catalog_types::CatalogType;
use meridian_planner_base::error::SqlError;
use meridian_proto::sqlstate::INSUFFICIENT_PRIVILEGE;

use super::Binder;
use super::clause::ClauseKind;
use super::literals::literal;
use super::names::{ItemRef, ambiguous_column};
use crate::Result;
use crate::catalog::ResolvedRelation;
use crate::output::TARGET;
use crate::table_columns::{CHUNK_OID, partitioning_positions};
use crate::tree::{BoundCase, BoundExpr, BoundTable, ColumnRef, ExprKind, IsTest, RelationSource};
use crate::types::{BoundField, ExprType, OID};

impl Binder<'_> {
    /// `None` for other names, and for a relation that is no table.
    pub(super) fn address_column(&mut self, found: ItemRef, name: &str) -> Result<Option<BoundExpr>> {
        let Some((relation, table)) = self.table_of(found).filter(|_| is_address(name)) else { return Ok(None) };
        let table = table.clone();

        // No privilege on columns covers a system column.
        if let Err(error) = self.catalog.relation(&table.name)
            && error.sqlstate == INSUFFICIENT_PRIVILEGE
        {
            return Err(error);
        }

        let value = if name == "ctid" {
            self.row_address(found, relation, &table)?
        } else {
            self.table_oid(found, relation, &table)?
        };
        Ok(Some(value))
    }

    /// Like [`Self::address_column`], for a name without a relation. The innermost level with a table decides.
    pub(super) fn bare_address_column(&mut self, name: &str) -> Result<Option<BoundExpr>> {
        if !is_address(name) {
            return Ok(None);
        }
        for up in 0..self.levels.len() {
            let level = &self.levels[self.levels.len() - 1 - up];
            let visible = level.first_visible..level.items.len();
            let tables: Vec<usize> = visible.filter(|index| self.table_of((up, *index)).is_some()).collect();
            match tables.as_slice() {
                [] => {}
                [only] => return self.address_column((up, *only), name),
                // Released versions take the last table.
                [.., last] if name == "tableoid" => return self.address_column((up, *last), name),
                _ => return Err(ambiguous_column(name)),
            }
        }
        Ok(None)
    }

    /// Rejects a condition that walks through a table by ranges of pages. It would find arbitrary rows.
    pub(super) fn check_no_range_of_addresses(&self, condition: &BoundExpr) -> Result<()> {
        let is_ctid =
            |value: &BoundExpr| matches!(&value.node, ExprKind::Call(call) if call.function.name == ROW_ADDRESS);
        let is_range = |part: &BoundExpr| match &part.node {
            ExprKind::Call(call) if ["<", "<=", ">", ">="].contains(&call.function.name.as_str()) => {
                call.arguments.iter().any(is_ctid) && call.arguments.iter().any(BoundExpr::is_constant)
            }
            _ => false,
        };
        if !self.has_row_address || !condition.own_parts().any(is_range) {
            return Ok(());
        }
        Err(SqlError::unsupported("a range of ctid is not supported")
            .with_hint("A ctid names a row, but no page. Select a range of a key or of the time."))
    }

    fn table_of(&self, found: ItemRef) -> Option<(usize, &BoundTable)> {
        let level = &self.levels[self.levels.len() - 1 - found.0];
        let relation = self.item(found).relation?;
        let RelationSource::Table { table, .. } = &level.query.relations[relation].source else { return None };

        // The target of a write through a view is the table below it.
        let is_view = level.writes_view && relation == TARGET;
        if is_view { None } else { Some((relation, table)) }
    }

    fn row_address(&mut self, found: ItemRef, relation: usize, table: &BoundTable) -> Result<BoundExpr> {
        self.has_row_address = true;
        // The target of a write lacks its key.
        let key = match self.catalog.definition(&table.name)? {
            ResolvedRelation::Table(read) => read.key,
            ResolvedRelation::View(_) => Vec::new(),
        };
        let columns: Vec<BoundExpr> = self.columns_of(found).into_iter().map(|(_, value)| value).collect();

        let first = BoundExpr::new(ExprKind::Constant(1_i64.into()), ExprType::Int8);
        let mut values = Vec::new();
        if key.is_empty() {
            values.push(self.number_among_equals(found, relation, columns.len())?.unwrap_or(first));
            values.extend(columns);
        } else {
            // Only an outer join makes a key NULL.
            values.push(unless_null(columns[key[0]].clone(), first));
            values.extend(key.iter().map(|position| columns[*position].clone()));
        }
        self.built_in(ROW_ADDRESS, values)
    }

    /// `None` in RETURNING, where any of the equal rows will do.
    fn number_among_equals(&mut self, found: ItemRef, relation: usize, width: usize) -> Result<Option<BoundExpr>> {
        let at = self.levels.len() - 1 - found.0;
        let level = &mut self.levels[at];
        if level.clause == ClauseKind::Returning {
            return Ok(None);
        }
        if level.supplies_target && relation == TARGET {
            let message = "ctid of the target of MERGE or ON CONFLICT is supported only if it has a primary key";
            return Err(SqlError::unsupported(message));
        }
        if self.catalog.is_generic() {
            return Err(SqlError::unsupported("the plan numbers equal rows"));
        }

        let numbered = &mut level.query.relations[relation];
        numbered.has_marker = true;
        numbered.numbered_width = Some(width);
        let column = ColumnRef { up: found.0, relation, position: numbered.columns.len() + 1 };
        Ok(Some(BoundExpr::new(ExprKind::Column(column), ExprType::Int8)))
    }

    fn table_oid(&mut self, found: ItemRef, relation: usize, table: &BoundTable) -> Result<BoundExpr> {
        if let Some(hypertable) = self.catalog.hypertable(&table.name) {
            // The write may create the chunk, which the statement's catalog lacks.
            if self.levels[self.levels.len() - 1 - found.0].clause == ClauseKind::Returning {
                return Err(SqlError::unsupported("tableoid of a hypertable is not supported in RETURNING"));
            }

            let columns = self.columns_of(found);
            let mut values = vec![BoundExpr::new(ExprKind::Constant(ScalarValue::UInt32(Some(hypertable.id.0))), OID)];
            values.extend(partitioning_positions(&hypertable).into_iter().map(|at| columns[at].1.clone()));
            return self.built_in(CHUNK_OID, values);
        }

        let parts: Vec<_> =
            table.name.schema.iter().chain([&table.name.name]).map(|part| quote_identifier(part)).collect();
        let class =
            self.cast(literal(parts.join(".")), &BoundField::new("", ExprType::Catalog(CatalogType::Regclass)))?;
        let oid = self.cast(class, &BoundField::new("", OID))?;

        let at = self.levels.len() - 1 - found.0;
        let level = &mut self.levels[at];
        if !level.optional_relations.contains(&relation) {
            return Ok(oid);
        }
        let optional = &mut level.query.relations[relation];
        optional.has_marker = true;
        let marker = ColumnRef { up: found.0, relation, position: optional.columns.len() };
        Ok(unless_null(BoundExpr::new(ExprKind::Column(marker), ExprType::Bool), oid))
    }
}

fn is_address(name: &str) -> bool {
    matches!(name, "ctid" | "tableoid")
}

fn unless_null(tested: BoundExpr, value: BoundExpr) -> BoundExpr {
    let is_there = BoundExpr::new(ExprKind::Test(Box::new(tested), IsTest::NotNull), ExprType::Bool);
    let value_type = value.value_type.clone();
    let case = BoundCase { operand: None, branches: vec![(is_there, value)], otherwise: None };
    BoundExpr::new(ExprKind::Case(Box::new(case)), value_type)
}
