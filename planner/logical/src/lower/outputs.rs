//! The columns that leave a plan: those that clients see, and those that are stored in a table.

use std::collections::HashSet;

use arrow::datatypes::DataType;
use datafusion::common::DFSchema;
use datafusion::logical_expr::{Expr, LogicalPlan};
use meridian_planner_base::error::SqlError;
use meridian_planner_base::outcome::OutputColumn;
use meridian_planner_binder::binder::Purpose;
use meridian_planner_binder::tree::Query;
use meridian_planner_binder::types::{Field, Type, Typmod};
use meridian_proto::SqlType;

use super::value::Typed;
use super::wire_types::wire_type;
use super::{Frame, Lowering, Result, Rows, Value, projected};
use crate::functions::convert::from_text;

impl Lowering<'_> {
    /// The plan of a statement's query, and its columns.
    pub(crate) fn statement(
        &mut self,
        query: &Query,
        purpose: Purpose<'_>,
    ) -> Result<(LogicalPlan, Vec<OutputColumn>)> {
        let Rows { plan, columns: values } = self.query(query)?;
        let outputs = self.leaving(values, query, purpose)?;
        self.with_outputs(plan, outputs)
    }

    pub(super) fn with_outputs(
        &mut self,
        plan: LogicalPlan,
        outputs: Vec<(Value, OutputColumn)>,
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
    pub(crate) fn intermediate(&mut self, query: &Query) -> Result<LogicalPlan> {
        Ok(self.derived(query, &query.columns())?.plan)
    }

    /// The targets of a query over given rows, as expressions over the columns of `schema`.
    pub(crate) fn over_rows(
        &mut self,
        query: &Query,
        schema: &DFSchema,
        purpose: Purpose<'_>,
    ) -> Result<Vec<(Value, OutputColumn)>> {
        let (mut columns, mut frame) = (self.columns_of(schema), Frame::default());
        for (index, relation) in query.relations.iter().enumerate() {
            self.qualifiers.insert(relation.alias.clone());
            let own = columns.drain(..relation.columns.len()).chain([Value::constant(true)]);
            frame.relations.insert(index, own.collect());
        }
        frame.is_in_target = !purpose.columns.is_empty();
        let values = self.in_frame(frame, |lowering| lowering.values(&query.targets))?;
        self.leaving(values, query, purpose)
    }

    fn leaving(
        &mut self,
        values: Vec<Value>,
        query: &Query,
        purpose: Purpose<'_>,
    ) -> Result<Vec<(Value, OutputColumn)>> {
        let leave = |(position, (value, field)): (usize, (Value, Field))| match purpose.columns.get(position) {
            Some(column) => {
                let value = self.assigned(value, &field, column)?;
                Ok((value.clone(), column_of(&Field { name: field.name, ..column.clone() }, &value.data_type)))
            }
            None => self.written_out(value, &field),
        };
        values.into_iter().zip(query.columns()).enumerate().map(leave).collect()
    }

    /// Lengths, digits of times and labels are checked when the row is built, where errors can name the column.
    pub(super) fn assigned(&mut self, value: Value, from: &Field, column: &Field) -> Result<Value> {
        check_dimensions(&value.data_type)?;
        if column.of.composite().is_some() {
            return self.assigned_record(value, from, &column.of);
        }
        let typmod = column.typmod.filter(|typmod| matches!(typmod, Typmod::Digits(..)));
        let of = if matches!(column.of, Type::Char | Type::Enum(_)) { &Type::Text } else { &column.of };
        let value = self.cast(value, from.into(), Typed { of, typmod })?;
        if let (Some(_), Some(Typmod::Length(_))) = (column.of.element(), column.typmod) {
            // Only the reader of an array's text checks the lengths of its elements.
            let text = self.output(value, Typed::plain(&Type::Text.array()))?;
            let (wanted, format) = (column.of.sql_type(column.typmod), &self.statement.environment.format);
            return Ok(Value { data_type: wanted.arrow(), expr: from_text(text.expr, wanted, format) });
        }
        self.represent(value, &Typed::from(column).arrow())
    }

    fn assigned_record(&mut self, value: Value, from: &Field, to: &Type) -> Result<Value> {
        let unlimited = to.without_lengths();
        let value = self.cast(value, from.into(), Typed::plain(&unlimited))?;
        let packed = self.packed(value, to)?;
        if unlimited == *to {
            return Ok(packed);
        }
        // Only the reader of a record's text checks the lengths of its fields.
        self.unpacked(packed, to).and_then(|checked| self.packed(checked, to))
    }

    /// Values that only the catalog or a plan can format leave the plan as strings.
    pub(super) fn written_out(&mut self, value: Value, field: &Field) -> Result<(Value, OutputColumn)> {
        let is_written = |of: &Type| match of {
            Type::Catalog(of) => of.is_written_out(),
            other => matches!(other, Type::Record(_) | Type::Foreign(_)),
        };
        let value = match &field.of {
            of if of.composite().is_some() && of.element().is_none_or(|element| element.element().is_none()) => {
                self.packed(value, of)?
            }
            Type::Array(element) if is_written(element.innermost()) => self.outputs(value, field.into())?,
            of if is_written(of) => self.output(value, field.into())?,
            _ => value,
        };
        check_dimensions(&value.data_type)?;
        let column = column_of(field, &value.data_type);
        Ok((value, column))
    }
}

fn check_dimensions(data_type: &DataType) -> Result<()> {
    match data_type {
        DataType::List(item) if matches!(item.data_type(), DataType::List(_)) => {
            Err(SqlError::unsupported("arrays of several dimensions are not supported"))
        }
        _ => Ok(()),
    }
}

pub(super) fn column_of(field: &Field, data_type: &DataType) -> OutputColumn {
    let sql_type: SqlType = Typed::from(field).held_as(data_type);
    let typmod = match field.typmod {
        Some(Typmod::Modifier(modifier)) => modifier.typmod(),
        Some(_) => field.of.sql_type(field.typmod).typmod(),
        None => -1,
    };
    let enum_oid = field.of.enum_oid();
    let (name, catalog_type) = (field.name.clone(), field.of.catalog_type());
    let is_anonymous = matches!(field.of.innermost(), Type::Record(_)) && field.of.composite().is_none();
    let record_type = is_anonymous.then(|| field.of.in_routines(None).0);
    let wire_type = wire_type(&field.of);
    let summary_type = field.of.summary_type();
    OutputColumn {
        name,
        sql_type,
        catalog_type,
        enum_oid,
        summary_type,
        record_type,
        wire_type,
        typmod,
        table_oid: 0,
        attnum: 0,
    }
}
