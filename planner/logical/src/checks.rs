//! CHECK constraints: conditions that must not be false for any row of a table. The constraints of its columns'
//! domains are such conditions, too.

use std::cell::LazyCell;
use std::sync::Arc;

use arrow::array::{Array, AsArray, RecordBatch};
use datafusion::physical_expr::PhysicalExpr;
use meridian_hyperfunctions::quote_identifier;
use meridian_planner_base::error::SqlError;
use meridian_planner_base::summary_types::SummaryType;
use meridian_planner_binder::binder::ClauseKind;
use meridian_planner_binder::types::DomainTypes;
use meridian_planner_syntax::routines::qualified;
use meridian_planner_syntax::statements::constraints::renamed;
use meridian_planner_syntax::trees::parse_expression;
use meridian_proto::ColumnId;
use meridian_proto::SqlType;
use meridian_proto::catalog::Table;
use meridian_proto::constraint::ConstraintKind;
use meridian_proto::object::Domain;
use meridian_proto::schema::Column;
use meridian_proto::types::ARRAY_OID_BIT;

use crate::plan::{AssignmentContext, StatementPlanner};
use crate::row_expressions::loose_columns;

#[derive(Clone)]
pub struct RowCheck {
    pub name: String,
    pub condition: Arc<dyn PhysicalExpr>,
    /// The error of a domain's constraint; `None` for one of the table.
    pub violation: Option<SqlError>,
    /// The column whose type has the constraint; `None` for one of the table.
    pub column: Option<ColumnId>,
}

impl RowCheck {
    /// The CHECK constraints of a table, compiled.
    pub fn all(table: &Table, planning: &StatementPlanner) -> Result<Vec<Self>, SqlError> {
        let mut checks = Vec::new();
        for constraint in &table.constraints {
            let ConstraintKind::Check(text) = &constraint.kind else { continue };
            checks.push(Self::compile(&constraint.name, text, table, planning)?);
        }
        // PostgreSQL reports the first violated constraint by name.
        checks.sort_by(|one, other| one.name.cmp(&other.name));
        Ok(Self::of_domains(table, planning)?.into_iter().chain(checks).collect())
    }

    fn of_domains(table: &Table, planning: &StatementPlanner) -> Result<Vec<Self>, SqlError> {
        let (mut checks, domains) = (Vec::new(), LazyCell::new(|| planning.domains()));
        for column in table.schema.columns.iter().filter(|column| !column.is_hidden()) {
            let compile = |name: &str, text: &str| {
                Self::compile(name, text, table, planning).map(|check| Self { column: Some(column.id), ..check })
            };
            if let Some(name) = column.user_type().and_then(|_| container_of_domains(column, planning, &domains)) {
                // The cast fails for a part that violates its domain.
                let text = format!("length(({}::{name})::text) >= 0", quote_identifier(&column.name));
                checks.push(compile("", &text)?);
            }
            if column.domain_oid().and_then(SummaryType::of_oid).is_some() {
                let text = format!("pg_catalog.check_summary({})", quote_identifier(&column.name));
                checks.push(compile("", &text)?);
            }
            let Some(domain) = column.domain_oid().and_then(|oid| domains.by_oid(oid)) else { continue };
            let not_null = domain.not_null.then_some((None, "VALUE IS NOT NULL"));
            let named = domain.checks.iter().map(|(name, text)| (Some(name.as_str()), text.as_str()));
            for (name, text) in not_null.into_iter().chain(named) {
                let text = renamed(text, Domain::VALUE, &column.name)?;
                let check = compile(name.unwrap_or_default(), &text)?;
                checks.push(Self { violation: Some(domain.violation(name)), ..check });
            }
        }
        Ok(checks)
    }

    fn compile(name: &str, text: &str, table: &Table, planning: &StatementPlanner) -> Result<Self, SqlError> {
        let (columns, _) = loose_columns(table)?;
        let condition =
            planning.value(&parse_expression(text)?, &columns, AssignmentContext::to(ClauseKind::Check, &[]))?;
        Ok(Self {
            name: name.to_owned(),
            condition: planning.compile(condition.expr, &columns)?,
            violation: None,
            column: None,
        })
    }

    /// The first row for which the condition is false. NULL counts as true.
    pub fn violated_by(&self, rows: &RecordBatch) -> Result<Option<usize>, SqlError> {
        let holds = self.condition.evaluate(rows)?.into_array(rows.num_rows())?;
        let holds = holds.as_boolean();
        Ok((0..holds.len()).find(|row| holds.is_valid(*row) && !holds.value(*row)))
    }
}

/// The name of a column's array or composite type, if its elements or fields have domains.
fn container_of_domains(column: &Column, planning: &StatementPlanner, domains: &DomainTypes) -> Option<String> {
    fn has_domain(sql_type: &SqlType, domains: &DomainTypes) -> bool {
        let mut fields = sql_type.record().into_iter().flat_map(|record| &record.fields);
        fields.any(|field| domains.by_oid(field.oid & !ARRAY_OID_BIT).is_some() || has_domain(&field.sql_type, domains))
    }
    if let Some(oid) = column.domain_oid().filter(|oid| oid & ARRAY_OID_BIT != 0) {
        return domains.by_oid(oid & !ARRAY_OID_BIT).map(|domain| qualified(&domain.namespace, &domain.name) + "[]");
    }
    let column_type = planning.type_of(column);
    let brackets = if matches!(column_type, SqlType::Array(_)) { "[]" } else { "" };
    column_type
        .record()
        .filter(|_| has_domain(&column_type, domains))
        .map(|record| qualified(&record.namespace, &record.name) + brackets)
}
