//! The columns that leave a plan: those that clients see, and those that are stored in a table.

use std::collections::HashSet;

use arrow::datatypes::DataType;
use datafusion::common::DFSchema;
use datafusion::logical_expr::{Expr, LogicalPlan};
use meridian_planner_base::outcome::OutputColumn;
use meridian_planner_binder::binder::QueryPurpose;
use meridian_planner_binder::derivation::DerivedCollation;
use meridian_planner_binder::tree::BoundQuery;
use meridian_planner_binder::types::{BoundField, ExprType, Typmod};
use meridian_proto::SqlType;

use super::value::DeclaredType;
use super::wire_types::wire_type;
use super::{Frame, LoweredExpr, LoweredQuery, QueryLowering, Result, projected};
use crate::functions::convert::from_text;

impl QueryLowering<'_> {
    /// The plan of a statement's query, and its columns.
    pub(crate) fn statement(
        &mut self,
        query: &BoundQuery,
        purpose: QueryPurpose<'_>,
    ) -> Result<(LogicalPlan, Vec<OutputColumn>)> {
        let LoweredQuery { plan, columns: values } = self.query(query)?;
        let outputs = self.leaving(values, query, purpose)?;
        self.with_outputs(plan, outputs)
    }

    pub(super) fn with_outputs(
        &mut self,
        plan: LogicalPlan,
        outputs: Vec<(LoweredExpr, OutputColumn)>,
    ) -> Result<(LogicalPlan, Vec<OutputColumn>)> {
        let (mut items, mut columns, mut names) = (Vec::new(), Vec::new(), HashSet::new());
        for (value, column) in outputs {
            let is_kept = matches!(&value.expr, Expr::Column(own) if own.name == column.name);
            items.push(match (names.insert(column.name.clone()), is_kept) {
                (true, true) => value.expr,
                (true, false) => value.expr.alias(&column.name),
                (false, _) => self.named(&column.name, value).0,
            });
            columns.push(column);
        }
        Ok((projected(plan, items)?, columns))
    }

    /// The plan of a query whose rows later plans read. Its values stay as plans hold them.
    pub(crate) fn intermediate(&mut self, query: &BoundQuery) -> Result<LogicalPlan> {
        Ok(self.derived(query, &query.columns())?.plan)
    }

    /// The targets of a query over given rows, as expressions over the columns of `schema`.
    pub(crate) fn over_rows(
        &mut self,
        query: &BoundQuery,
        schema: &DFSchema,
        purpose: QueryPurpose<'_>,
    ) -> Result<Vec<(LoweredExpr, OutputColumn)>> {
        let (mut columns, mut frame) = (self.columns_of(schema), Frame::default());
        for (index, relation) in query.relations.iter().enumerate() {
            self.qualifiers.insert(relation.alias.clone());
            let own = columns.drain(..relation.columns.len()).chain([LoweredExpr::constant(true)]);
            frame.relations.insert(index, own.collect());
        }
        frame.is_in_target = !purpose.columns.is_empty();
        let values = self.in_frame(frame, |lowering| lowering.values(&query.targets))?;
        self.leaving(values, query, purpose)
    }

    fn leaving(
        &mut self,
        values: Vec<LoweredExpr>,
        query: &BoundQuery,
        purpose: QueryPurpose<'_>,
    ) -> Result<Vec<(LoweredExpr, OutputColumn)>> {
        let leave = |(position, (value, field)): (usize, (LoweredExpr, BoundField))| match purpose.columns.get(position)
        {
            Some(column) => {
                let value = self.assigned(value, &field, column)?;
                Ok((value.clone(), column_of(&BoundField { name: field.name, ..column.clone() }, &value.data_type)))
            }
            None => self.written_out(value, &field),
        };
        values.into_iter().zip(query.columns()).enumerate().map(leave).collect()
    }

    /// Lengths, digits of times and labels are checked when the row is built, where errors can name the column.
    pub(super) fn assigned(
        &mut self,
        value: LoweredExpr,
        from: &BoundField,
        column: &BoundField,
    ) -> Result<LoweredExpr> {
        if column.value_type.composite().is_some() {
            return self.assigned_record(value, from, &column.value_type);
        }
        let typmod = column.typmod.filter(|typmod| matches!(typmod, Typmod::Digits(..)));
        let output_type = if matches!(column.value_type, ExprType::Char | ExprType::Enum(_)) {
            &ExprType::Text
        } else {
            &column.value_type
        };
        let value = self.cast(value, from.into(), DeclaredType { value_type: output_type, typmod })?;
        if let (Some(_), Some(Typmod::Length(_))) = (column.value_type.element(), column.typmod) {
            // Only the reader of an array's text checks the lengths of its elements.
            let held = if output_type.innermost().is_bits() { output_type.clone() } else { ExprType::Text.array() };
            let text = self.output(value, DeclaredType::plain(&held))?;
            let (wanted, format) = (column.value_type.sql_type(column.typmod), &self.statement.environment.format);
            return Ok(LoweredExpr { data_type: wanted.arrow(), expr: from_text(text.expr, wanted, format) });
        }
        self.represent(value, &DeclaredType::from(column).arrow())
    }

    fn assigned_record(&mut self, value: LoweredExpr, from: &BoundField, to: &ExprType) -> Result<LoweredExpr> {
        let unlimited = to.without_lengths();
        let value = self.cast(value, from.into(), DeclaredType::plain(&unlimited))?;
        let packed = self.packed(value, to)?;
        if unlimited == *to {
            return Ok(packed);
        }
        // Only the reader of a record's text checks the lengths of its fields.
        self.unpacked(packed, to).and_then(|checked| self.packed(checked, to))
    }

    /// Values that only the catalog or a plan can format leave the plan as strings.
    pub(super) fn written_out(
        &mut self,
        value: LoweredExpr,
        field: &BoundField,
    ) -> Result<(LoweredExpr, OutputColumn)> {
        let is_written = |value_type: &ExprType| match value_type {
            ExprType::Catalog(catalog_type) => catalog_type.is_written_out(),
            other => matches!(other, ExprType::Record(_) | ExprType::Foreign(_)),
        };
        let value = match &field.value_type {
            other if other.composite().is_some() => self.packed(value, other)?,
            ExprType::Array(element) if is_written(element) || is_written(element.innermost()) => {
                self.outputs(value, field.into())?
            }
            other if is_written(other) => self.output(value, field.into())?,
            _ => value,
        };
        let column = column_of(field, &value.data_type);
        Ok((value, column))
    }
}

pub(super) fn column_of(field: &BoundField, data_type: &DataType) -> OutputColumn {
    let sql_type: SqlType = DeclaredType::from(field).held_as(data_type);
    let typmod = match field.typmod {
        Some(Typmod::Modifier(modifier)) => modifier.typmod(),
        Some(_) => field.value_type.sql_type(field.typmod).typmod(),
        None => -1,
    };
    let enum_oid = field.value_type.enum_oid();
    let (name, catalog_type) = (field.name.clone(), field.value_type.catalog_type());
    let is_anonymous =
        matches!(field.value_type.innermost(), ExprType::Record(_)) && field.value_type.composite().is_none();
    let record_type = is_anonymous.then(|| field.value_type.in_routines(None).0);
    let wire_type = wire_type(&field.value_type);
    let summary_type = field.value_type.summary_type();
    OutputColumn {
        name,
        sql_type,
        catalog_type,
        enum_oid,
        summary_type,
        record_type,
        wire_type,
        typmod,
        collation: field.collation.named().cloned(),
        has_collation_conflict: matches!(field.collation, DerivedCollation::Conflict(_)),
        table_oid: 0,
        attnum: 0,
    }
}
