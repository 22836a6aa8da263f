//! The queries of a statement that writes. They may read the rows of its earlier plans.

use std::sync::Arc;

use arrow::array::RecordBatch;
use arrow::datatypes::{Field as ArrowField, Schema};
use datafusion::catalog::TableProvider;
use datafusion::common::DFSchema;
use datafusion::datasource::provider_as_source;
use datafusion::logical_expr::{Expr, LogicalPlan, LogicalPlanBuilder};
use meridian_planner_base::outcome::OutputColumn;
use meridian_planner_binder::output::{ColumnUse, OutputQuery};
use meridian_planner_binder::registry::Volatility;
use meridian_planner_binder::tree::{BoundQuery, BoundRelation, ColumnRef, ExprKind, FromItem, RelationSource};
use meridian_planner_binder::types::{BoundField, ExprType};

use super::casts::{is_constant_number, is_stable_constant};
use super::outputs::column_of;
use super::value::DeclaredType;
use super::{Frame, LoweredExpr, LoweredQuery, QueryLowering, Result, lost, one_row};
use crate::spool::in_memory;

impl QueryLowering<'_> {
    pub(crate) fn output_plan(&mut self, rows: &OutputQuery) -> Result<(LogicalPlan, Vec<OutputColumn>)> {
        let LoweredQuery { plan, columns } = match &rows.inputs {
            None => self.query(&rows.query)?,
            Some(inputs) => self.over_input(&rows.query, inputs)?,
        };
        let outputs = self.converted_outputs(columns, rows)?;
        self.with_outputs(plan, outputs)
    }

    /// The values of a scalar query and then its condition, over an input with this schema.
    pub(crate) fn output_expressions(&mut self, rows: &OutputQuery, schema: &DFSchema) -> Result<Vec<Expr>> {
        let query = &rows.query;
        let frame = input_frame(rows.inputs.as_deref().unwrap_or_default(), self.columns_of(schema));
        let frame = Frame { is_in_target: true, ..frame };
        let mut values =
            self.in_frame(frame, |lowering| lowering.values(query.targets.iter().chain(&query.condition)))?;
        let condition = values.split_off(query.targets.len());
        let outputs = self.converted_outputs(values, rows)?.into_iter().map(|(value, _)| value);
        Ok(outputs.chain(condition).map(|value| value.expr).collect())
    }

    pub(super) fn read_part(
        &mut self,
        index: usize,
        query: Option<&BoundQuery>,
        relation: &BoundRelation,
    ) -> Result<LoweredQuery> {
        match (self.stored.parts.get(&index).cloned(), query) {
            (Some(rows), _) => self.scan_stored(rows),
            (None, Some(query)) if !self.statement.is_described => self.derived(query, &relation.columns),
            (None, None) if self.stored.is_explained => {
                let field = |field: &BoundField| ArrowField::new(&field.name, DeclaredType::from(field).arrow(), true);
                let schema = Schema::new(relation.columns.iter().map(field).collect::<Vec<_>>());
                self.scan_stored(in_memory(&RecordBatch::new_empty(schema.into()))?)
            }
            (None, _) => self.described_rows(&relation.columns),
        }
    }

    fn over_input(&mut self, query: &BoundQuery, inputs: &[ColumnRef]) -> Result<LoweredQuery> {
        let LoweredQuery { plan, columns } = match self.stored.input.clone() {
            Some(rows) => self.scan_stored(rows)?,
            None => self.described_rows(&input_fields(query, inputs))?,
        };
        let given = BoundRelation {
            alias: String::new(),
            columns: Vec::new(),
            source: RelationSource::Given,
            has_marker: false,
            numbered_width: None,
        };
        let query = BoundQuery { relations: vec![given], from: Some(FromItem::Relation(0)), ..query.clone() };
        Ok(self.query_in(Frame { given: Some(plan), ..input_frame(inputs, columns) }, &query, false)?.0)
    }

    fn scan_stored(&mut self, rows: Arc<dyn TableProvider>) -> Result<LoweredQuery> {
        let plan = LogicalPlanBuilder::scan(self.qualifier("stored"), provider_as_source(rows), None)?.build()?;
        Ok(LoweredQuery { columns: self.columns_of(plan.schema()), plan })
    }

    /// Stands in for stored rows in a plan that only tells its columns.
    fn described_rows(&mut self, fields: &[BoundField]) -> Result<LoweredQuery> {
        if !self.statement.is_described {
            return Err(lost("a stored result"));
        }
        let nulls =
            fields.iter().map(|field| LoweredExpr::null(&DeclaredType::from(field).arrow())).collect::<Result<_>>()?;
        self.extend(one_row(), "column", nulls)
    }

    fn converted_outputs(
        &mut self,
        values: Vec<LoweredExpr>,
        rows: &OutputQuery,
    ) -> Result<Vec<(LoweredExpr, OutputColumn)>> {
        let mut outputs = Vec::with_capacity(values.len());
        for (position, ((value, field), usage)) in
            values.into_iter().zip(rows.query.columns()).zip(&rows.uses).enumerate()
        {
            let (value, field) = match usage {
                ColumnUse::External => {
                    outputs.push(self.written_out(value, &field)?);
                    continue;
                }
                ColumnUse::Internal => (value, field),
                ColumnUse::Assigned(column) => {
                    let value = self.assigned(value, &field, column)?;
                    let waits = self.overflow_needs_row(&rows.query, position, &field, column)?;
                    (if waits { self.opaque(value)? } else { value }, BoundField { name: field.name, ..column.clone() })
                }
            };
            let column = column_of(&field, &value.data_type);
            outputs.push((value, column));
        }
        Ok(outputs)
    }

    /// Whether a constant does not fit its column, and PostgreSQL finds that out only with the first row. It merges
    /// only a simple query into its statement, and folds only immutable calls.
    fn overflow_needs_row(
        &mut self,
        query: &BoundQuery,
        position: usize,
        from: &BoundField,
        column: &BoundField,
    ) -> Result<bool> {
        let is_merged = query.groups.is_none()
            && query.distinct.is_none()
            && query.limit.is_none()
            && query.offset.is_none()
            && query.order.is_empty()
            && query.windows.is_empty()
            && query.sets.is_empty()
            && query.ctes.is_empty()
            && query.volatility < Volatility::Volatile;
        let (target, test) =
            (&query.targets[position], if is_merged { is_stable_constant } else { is_constant_number });
        if !test(target, &column.value_type) {
            return Ok(false);
        }
        let constant = self.in_frame(Frame::default(), |lowering| lowering.value(target))?;
        let assigned = self.assigned(constant, from, column)?;
        Ok(self.fails_while_planning(&assigned))
    }
}

/// The marker after the last column of a relation is true, unless the input has it.
fn input_frame(inputs: &[ColumnRef], values: Vec<LoweredExpr>) -> Frame {
    let mut frame = Frame::default();
    for (input, value) in inputs.iter().zip(values) {
        let columns = frame.relations.entry(input.relation).or_default();
        columns.resize(columns.len().max(input.position + 2), LoweredExpr::constant(true));
        columns[input.position] = value;
    }
    frame
}

/// The types of the inputs, as far as the query reads them.
fn input_fields(query: &BoundQuery, inputs: &[ColumnRef]) -> Vec<BoundField> {
    let mut fields = vec![BoundField::new("", ExprType::Bool); inputs.len()];
    query.any(&mut |part, depth| {
        if let ExprKind::Column(column) = part.node
            && let Some(index) = inputs.iter().position(|input| column == ColumnRef { up: depth, ..*input })
        {
            fields[index] = part.field("");
        }
        false
    });
    fields
}
