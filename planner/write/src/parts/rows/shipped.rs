//! The work of a [`RowMaker`] as projections of a fragment. A data node only learns whether a new row is valid. It
//! sends an invalid one to the gateway, which words the error.

use std::sync::Arc;

use arrow::datatypes::SchemaRef;
use datafusion::common::{DFSchema, ScalarValue};
use datafusion::execution::{FunctionRegistry, SessionState};
use datafusion::logical_expr::{Expr, ident, lit, when};
use datafusion::physical_expr::expressions::{self, is_not_null};
use datafusion::physical_expr::{PhysicalExpr, conjunction};
use datafusion::physical_plan::ExecutionPlan;
use datafusion::physical_plan::empty::EmptyExec;
use meridian_hyperfunctions::modifiers::round_time;
use meridian_hyperfunctions::texts::cast_text;
use meridian_planner_base::error::SqlError;
use meridian_planner_binder::side_effects::StateAccess;
use meridian_planner_logical::row_expressions::loose_columns;
use meridian_planner_physical::shuffle::RowSink;
use meridian_proto::modifier::TypeModifier;
use meridian_proto::packed::PackedType;
use meridian_proto::rows::decode_rows;
use meridian_proto::schema::Column;
use meridian_proto::sqlstate::CHECK_VIOLATION;
use meridian_proto::{Rejection, SqlType, wire};

use super::{RowMaker, Source, fit};
use crate::parts::shippable::{column, project};

type Plan = Arc<dyn ExecutionPlan>;
type Expression = Arc<dyn PhysicalExpr>;

/// A fragment whose first columns are the new row, where the maker's expressions expect it.
struct Draft<'a> {
    maker: &'a RowMaker,
    state: &'a SessionState,
    plan: Plan,
    names: Vec<String>,
    columns: Arc<DFSchema>,
    /// Positions of the columns with new values.
    changed: Vec<usize>,
}

impl RowMaker {
    /// Completes the fragment of an UPDATE, whose last columns are the values for the table's columns `computed`. The
    /// columns before those stay. `change` learns where the new row is.
    pub(crate) fn ship(
        &self,
        rows: &Plan,
        computed: &[usize],
        state: &SessionState,
        change: &mut wire::RowChange,
    ) -> Result<Plan, SqlError> {
        let width = self.sources.len();
        let kept = rows.schema().fields().len() - computed.len();

        let mut values: Vec<_> = (0..width).map(|at| column(rows, at)).collect();
        for (position, at) in computed.iter().zip(kept..) {
            values[*position] = column(rows, at);
        }

        let mut assigned = computed.to_vec();
        let mut stored = Vec::new();
        for (position, source) in self.sources.iter().enumerate() {
            values[position] = match source {
                Source::Default(value) => Arc::clone(value),
                Source::Null => expressions::lit(ScalarValue::try_from(self.schema.field(position).data_type())?),
                Source::Given(_) => continue,
                Source::Stored(value) => {
                    stored.push((position, Arc::clone(value)));
                    continue;
                }
            };
            assigned.push(position);
        }

        // An old value follows the new row only if it differs. DataFusion compares all pairs of repeated columns.
        let changed = assigned.iter().copied().chain(stored.iter().map(|(position, _)| *position));
        let saved: Vec<usize> = changed.chain(width..kept).collect();
        values.extend(saved.iter().map(|at| column(rows, *at)));

        let names: Vec<String> = self.table.schema.columns.iter().map(|column| column.name.clone()).collect();
        let plan = project(rows, values, &names)?;
        let (columns, _) = loose_columns(&self.table)?;
        let mut draft = Draft { maker: self, state, plan, names, columns, changed: Vec::new() };
        draft.fit(assigned)?;
        draft.set(&stored)?;
        draft.fit(stored.into_iter().map(|(position, _)| position).collect())?;

        let place =
            |position| draft.changed.iter().position(|changed| *changed == position).map_or(position, |at| kept + at);
        change.new_columns = (0..width).map(|position| place(position) as u32).collect();
        change.is_valid = Some((kept + draft.changed.len()) as u32);
        let old_place = |at: usize| saved.iter().position(|saved| *saved == at).map_or(at, |index| width + index);
        let values = (0..kept).map(old_place).chain(draft.changed.iter().copied()).map(|at| column(&draft.plan, at));
        Ok(project(&draft.plan, values.chain([draft.is_valid()?]).collect(), &[])?)
    }

    /// The completion of an INSERT's rows on data nodes, for a query with this schema. `None` if it needs the gateway.
    pub(crate) fn sink_for(&self, query: SchemaRef, state: &SessionState) -> Result<Option<RowSink>, SqlError> {
        let has_records = self.types.iter().any(|sql_type| sql_type.record().is_some());
        // A setting has become a constant.
        let needs_session = self.accesses.iter().any(|access| *access != StateAccess::ReadSetting);
        if has_records || self.is_draft || needs_session || query.fields().len() != self.given.len() {
            return Ok(None);
        }

        // An INSERT is an UPDATE of a row of NULLs. The query's columns are also kept as they are.
        let rows: Plan = Arc::new(EmptyExec::new(query));
        let mut values = Vec::new();
        for field in self.schema.fields() {
            values.push(expressions::lit(ScalarValue::try_from(field.data_type())?));
        }
        let given = 0..self.given.len();
        values.extend(given.clone().chain(given.clone()).map(|position| column(&rows, position)));

        let mut change = wire::RowChange::default();
        let shipped = self.ship(&project(&rows, values, &[])?, &self.given, state, &mut change)?;

        let kept = given.map(|position| self.sources.len() + position);
        let new = change.new_columns.iter().chain(&change.is_valid).map(|position| *position as usize);
        let values = kept.chain(new).map(|position| column(&shipped, position)).collect();
        Ok(Some(RowSink { table: Arc::clone(&self.table), completion: project(&shipped, values, &[])? }))
    }

    /// Fails with the error for an encoded row that a data node has found invalid.
    pub fn reject(&self, row: Vec<u8>) -> Result<(), SqlError> {
        let row = decode_rows(&row.into(), &loose_columns(&self.table)?.1).map_err(Rejection::from)?;
        let fitted = row
            .columns()
            .iter()
            .zip(&self.table.schema.columns)
            .map(|(value, sql_type)| fit(Arc::clone(value), sql_type));
        self.policies.check_scalars(&self.check_rows(fitted.collect::<Result<_, _>>()?, row.num_rows())?)?;

        // A volatile CHECK may hold the second time.
        Err(SqlError::new(
            CHECK_VIOLATION,
            format!("new row for relation \"{}\" violates a check constraint", self.table.name),
        ))
    }
}

impl Draft<'_> {
    fn set(&mut self, values: &[(usize, Expression)]) -> Result<(), SqlError> {
        if !values.is_empty() {
            let mut all: Vec<_> = (0..self.plan.schema().fields().len()).map(|at| column(&self.plan, at)).collect();
            for (position, value) in values {
                all[*position] = Arc::clone(value);
            }
            self.plan = project(&self.plan, all, &self.names)?;
        }
        Ok(())
    }

    /// Rounds and trims new values as [`fit`] does. A text that is too long stays as it is.
    fn fit(&mut self, positions: Vec<usize>) -> Result<(), SqlError> {
        let mut fitted = Vec::new();
        for position in &positions {
            let column = &self.maker.table.schema.columns[*position];
            let value = ident(&column.name);
            let value = match (column.base_modifier(), self.is_short(column)?) {
                (Some(TypeModifier::UserType(_)), _) | (None, None) => continue,
                (Some(modifier), _) => round_time(value, modifier),
                (None, Some(is_short)) => {
                    when(is_short, cast_text(value.clone(), &column.sql_type)).otherwise(value)?
                }
            };
            fitted.push((*position, self.state.create_physical_expr(value, &self.columns)?));
        }

        self.changed.extend(positions);
        self.set(&fitted)
    }

    /// Whether a text fits its column; `None` for a column without a length.
    fn is_short(&self, column: &Column) -> Result<Option<Expr>, SqlError> {
        let (SqlType::Varchar(Some(length)) | SqlType::Char(length)) = column.sql_type else { return Ok(None) };
        let trimmed = self.state.udf("rtrim")?.call(vec![ident(&column.name)]);
        Ok(Some(cast_text(ident(&column.name), &SqlType::Char(length)).eq(trimmed)))
    }

    /// Whether a bit string fits its column; `None` for a column without a number of bits.
    fn has_bit_length(&self, column: &Column) -> Result<Option<Expr>, SqlError> {
        let SqlType::Packed(packed) = column.sql_type else { return Ok(None) };
        let Some(length) = packed.length() else { return Ok(None) };

        let found = self.state.udf("bits_length")?.call(vec![ident(&column.name)]);
        let length = lit(length.cast_signed());
        Ok(Some(if matches!(packed, PackedType::Bit(_)) { found.eq(length) } else { found.lt_eq(length) }))
    }

    /// A condition that is false for an invalid row, and true or NULL for any other.
    fn is_valid(&self) -> Result<Expression, SqlError> {
        let mut conditions = Vec::new();
        for position in &self.changed {
            let definition = &self.maker.table.schema.columns[*position];
            let labels =
                self.maker.enums.iter().find(|(at, _)| at == position).map(|(_, column_enum)| &column_enum.labels);
            // The labels of an array were checked by its cast.
            let is_label = match labels {
                Some(labels) if definition.sql_type == SqlType::Text => {
                    Some(ident(&definition.name).in_list(labels.iter().map(lit).collect(), false))
                }
                _ => None,
            };
            for condition in
                self.is_short(definition)?.into_iter().chain(self.has_bit_length(definition)?).chain(is_label)
            {
                conditions.push(self.state.create_physical_expr(condition, &self.columns)?);
            }

            if definition.not_null {
                conditions.push(is_not_null(column(&self.plan, *position))?);
            }
        }

        conditions.extend(self.maker.policies.scalars());
        Ok(conjunction(
            conditions.into_iter().chain(self.maker.checks.iter().map(|check| Arc::clone(&check.condition))),
        ))
    }
}
