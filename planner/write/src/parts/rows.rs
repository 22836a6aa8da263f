//! Prepares rows for insertion into a table. Omitted columns get their defaults. NOT NULL and lengths are checked.

mod shipped;

use std::borrow::Cow;
use std::sync::Arc;

use crate::calls::RowCompletion;
use arrow::array::{
    Array, ArrayRef, AsArray, RecordBatch, RecordBatchOptions, StringArray, StructArray, new_null_array,
};
use arrow::compute::concat;
use arrow::datatypes::{DataType, Schema, SchemaRef};
use datafusion::physical_expr::PhysicalExpr;
use meridian_hyperfunctions::modifiers::round_array;
use meridian_pgtypes::records::{pack, unpack};
use meridian_pgtypes::{FormatSettings, check_bit_length, fit_length, to_text};
use meridian_planner_base::environment::StatementEnvironment;
use meridian_planner_base::error::SqlError;
use meridian_planner_binder::side_effects::StateAccess;
use meridian_planner_binder::statement::BoundChange;
use meridian_planner_binder::statement::ValuesList;
use meridian_planner_binder::types::{EnumType, EnumTypes};
use meridian_planner_generic::clocks::ClockParameters;
use meridian_planner_logical::checks::RowCheck;
use meridian_planner_logical::plan::StatementPlanner;
use meridian_planner_logical::row_expressions::{compile_default, compile_generated, loose_columns};
use meridian_proto::arrays::{has_shapes, map_elements};
use meridian_proto::catalog::Table;
use meridian_proto::constraint::GeneratedKind;
use meridian_proto::modifier::{ARRAY_OID_BIT, TypeModifier};
use meridian_proto::release::ClusterVersion;
use meridian_proto::schema::Column;
use meridian_proto::sqlstate::{CHECK_VIOLATION, NOT_NULL_VIOLATION};
use meridian_proto::types::RecordField;
use meridian_proto::uuidv7::Uuid;
use meridian_proto::{ColumnId, SqlType};

use super::copy_condition::CopyCondition;
use super::policies::PolicyChecks;

/// Builds whole rows of a table from the columns that a statement provides.
pub struct RowMaker {
    pub table: Arc<Table>,
    /// Positions in the table of the provided columns, in the statement's order.
    pub given: Vec<usize>,
    sources: Vec<Source>,
    condition: Option<CopyCondition>,
    checks: Vec<RowCheck>,
    /// The writer applies these. The maker only reports them in place of a violated constraint, as PostgreSQL does.
    policies: PolicyChecks,
    /// Positions of the columns with enum types.
    enums: Vec<(usize, Arc<EnumType>)>,
    /// The type of each column, with composite types resolved.
    pub types: Vec<SqlType>,
    /// All enum types, if a column has a composite type.
    inner_enums: EnumTypes,
    schema: SchemaRef,
    format: Arc<FormatSettings>,
    /// Whether rows get only their defaults, since triggers come before all checks.
    is_draft: bool,
    /// Whether a default can observe the side effects of another, so that they are evaluated row by row.
    defaults_interfere: bool,
    /// The session's state that the defaults read or change.
    accesses: Arc<[StateAccess]>,
    /// Whether a default or a check is compiled for one statement only.
    is_tied_to_statement: bool,
    cluster_version: ClusterVersion,
}

#[derive(Clone)]
enum Source {
    Given(usize),
    Default(Arc<dyn PhysicalExpr>),
    /// A generated column, computed from the whole row. The statement cannot provide it.
    Stored(Arc<dyn PhysicalExpr>),
    Null,
}

impl RowMaker {
    /// `given` are the positions of the columns that the statement provides.
    pub fn new(table: Arc<Table>, given: Vec<usize>, planning: &StatementPlanner) -> Result<Self, SqlError> {
        let mut sources = Vec::with_capacity(table.schema.columns.len());
        let mut accesses = Vec::new();
        let columns = &with_domain_defaults(&table, planning).schema.columns;
        for (position, column) in columns.iter().enumerate() {
            if let Some(GeneratedKind::Stored(text)) = table.generated(column.id) {
                sources.push(Source::Stored(compile_generated(&table, column, text, planning)?));
                continue;
            }

            sources.push(match given.iter().position(|given| *given == position) {
                Some(index) => Source::Given(index),
                None => compile_default(planning, column, &mut accesses)?.map_or(Source::Null, Source::Default),
            });
        }

        let format = Arc::clone(&planning.environment().format);
        let checks = RowCheck::all(&table, planning)?;
        let mut enums = Vec::new();
        for (position, column) in table.schema.columns.iter().enumerate() {
            let oid = column.modifier.and_then(TypeModifier::type_oid).map(|oid| oid & !ARRAY_OID_BIT);
            enums.extend(oid.and_then(|oid| Some((position, Arc::clone(planning.enums().by_oid(oid)?)))));
        }

        let types: Vec<_> = table.schema.columns.iter().map(|column| planning.type_of(column)).collect();
        let inner_enums = if types.iter().any(|sql_type| sql_type.record().is_some()) {
            planning.enums()
        } else {
            EnumTypes::default()
        };

        Ok(Self {
            schema: table.schema.arrow(),
            types,
            inner_enums,
            table,
            given,
            sources,
            condition: None,
            policies: PolicyChecks::default(),
            checks,
            enums,
            format,
            is_draft: false,
            defaults_interfere: StateAccess::interfere(&accesses),
            accesses: accesses.into(),
            is_tied_to_statement: planning.is_tied_to_statement(),
            cluster_version: planning.cluster_version(),
        })
    }

    /// The maker of an UPDATE's new rows; `None` for DELETE.
    pub fn for_change(change: &BoundChange, planning: &StatementPlanner) -> Result<Option<Self>, SqlError> {
        let Some(assigned) = &change.assigned else { return Ok(None) };
        let all = 0..change.table.schema.columns.len();
        let given = all.filter(|position| !assigned.contains(position) || change.computed.contains(position));
        Self::new(Arc::clone(&change.table), given.collect(), planning).map(Some)
    }

    /// A copy of a cached maker, with the times of one statement.
    pub(crate) fn for_statement(
        &self,
        clocks: &ClockParameters,
        environment: &StatementEnvironment,
    ) -> Result<Self, SqlError> {
        let mut sources = self.sources.clone();
        let mut checks = self.checks.clone();
        let values = sources.iter_mut().filter_map(|source| match source {
            Source::Default(value) | Source::Stored(value) => Some(value),
            Source::Given(_) | Source::Null => None,
        });
        for value in values.chain(checks.iter_mut().map(|check| &mut check.condition)) {
            *value = clocks.bind(value, &self.schema, environment)?;
        }

        Ok(Self {
            table: Arc::clone(&self.table),
            given: self.given.clone(),
            sources,
            condition: None,
            policies: PolicyChecks::default(),
            checks,
            enums: self.enums.clone(),
            types: self.types.clone(),
            inner_enums: self.inner_enums.clone(),
            schema: Arc::clone(&self.schema),
            format: Arc::clone(&environment.format),
            accesses: Arc::clone(&self.accesses),
            ..*self
        })
    }

    /// The facts about the compiled defaults and checks from which a write is planned.
    pub(crate) fn completion(&self) -> RowCompletion<'_> {
        RowCompletion {
            given: &self.given,
            accesses: &self.accesses,
            condition_calls: self.condition.as_ref().map_or(&[], |condition| &condition.called),
            is_tied_to_statement: self.is_tied_to_statement,
            rejects_only_nulls: self.rejects_only_nulls(),
        }
    }

    /// Whether all cells are read straight into their columns, so that none needs the binder.
    pub fn reads_directly(&self, values: &ValuesList) -> bool {
        let is_plain = |(index, position): (usize, &usize)| {
            (0..values.rows).all(|row| values.is_plain(row, index, &self.types[*position]))
        };
        self.given.iter().enumerate().all(is_plain)
    }

    /// Whether a provided NULL is the only reason for which a row can be rejected.
    fn rejects_only_nulls(&self) -> bool {
        let is_free = |(source, column): (&Source, &Column)| match source {
            Source::Given(_) => column.modifier.is_none() && !has_length(&column.sql_type),
            Source::Null => !column.not_null,
            Source::Default(_) | Source::Stored(_) => false,
        };
        self.checks.is_empty()
            && self.uuid_time().is_none()
            && !self.may_reject_shapes()
            && self.sources.iter().zip(&self.table.schema.columns).all(is_free)
    }

    /// Whether new rows may have arrays, and the cluster can store only plain ones.
    pub(crate) fn may_reject_shapes(&self) -> bool {
        self.cluster_version < ClusterVersion::THIRD
            && self.types.iter().any(|sql_type| matches!(sql_type, SqlType::Array(_)))
    }

    /// The position of the time column, if it is a uuid.
    fn uuid_time(&self) -> Option<usize> {
        let position = self.table.schema.position_of(self.table.hypertable()?.time_column)?;
        if self.types[position] == SqlType::Uuid { Some(position) } else { None }
    }

    /// Leaves generated columns and checks to the time after BEFORE triggers, if there are any.
    pub fn before_triggers(self, has_triggers: bool) -> Self {
        Self { is_draft: has_triggers, ..self }
    }

    /// Keeps only the constraints of these columns' types.
    pub(crate) fn checking_only(mut self, columns: &[ColumnId]) -> Self {
        self.checks.retain(|check| check.column.is_some_and(|column| columns.contains(&column)));
        self.enums.retain(|(position, _)| columns.contains(&self.table.schema.columns[*position].id));
        self
    }

    pub(crate) fn is_draft(&self) -> bool {
        self.is_draft
    }

    pub fn under(self, policies: &PolicyChecks) -> Self {
        Self { policies: policies.clone(), ..self }
    }

    /// Skips rows that do not satisfy the condition.
    pub fn with_condition(mut self, condition: Option<CopyCondition>) -> Self {
        self.condition = condition;
        self
    }

    /// Builds whole rows. `columns` are the provided columns, in the Arrow types of the table.
    pub fn complete(&self, columns: &[ArrayRef], rows: usize) -> Result<RecordBatch, SqlError> {
        let mut arrays = Vec::with_capacity(self.sources.len());
        let by_row =
            if self.defaults_interfere && rows > 1 { self.evaluate_defaults_by_row(rows)? } else { Vec::new() };
        let mut evaluated = by_row.into_iter();
        // The many columns that a row of a wide table leaves out mostly have the type of the one before.
        let mut nulls = new_null_array(&DataType::Null, rows);

        for (source, column) in self.sources.iter().zip(&self.table.schema.columns) {
            let array = match source {
                Source::Given(index) => Arc::clone(&columns[*index]),
                Source::Default(default) => evaluated.next().map_or_else(|| evaluate(default, rows), Ok)?,
                Source::Null | Source::Stored(_) => {
                    let data_type = column.sql_type.arrow();
                    if *nulls.data_type() != data_type {
                        nulls = new_null_array(&data_type, rows);
                    }
                    Arc::clone(&nulls)
                }
            };
            arrays.push(fit(array, column)?);
        }
        self.check_rows(arrays, rows)
    }

    /// The columns that have defaults, with all calls for one row before those for the next.
    fn evaluate_defaults_by_row(&self, rows: usize) -> Result<Vec<ArrayRef>, SqlError> {
        let defaults = self
            .sources
            .iter()
            .filter_map(|source| if let Source::Default(default) = source { Some(default) } else { None });
        let mut columns: Vec<_> = defaults.map(|default| (default, Vec::with_capacity(rows))).collect();
        for _ in 0..rows {
            for (default, values) in &mut columns {
                values.push(evaluate(default, 1)?);
            }
        }
        columns.iter().map(|(_, values)| Ok(concat(&values.iter().map(AsRef::as_ref).collect::<Vec<_>>())?)).collect()
    }

    /// Computes the generated columns of whole rows, and checks the rows.
    fn check_rows(&self, mut arrays: Vec<ArrayRef>, rows: usize) -> Result<RecordBatch, SqlError> {
        if !self.is_draft {
            self.compute_generated(&mut arrays, rows)?;
        }

        for (array, sql_type) in arrays.iter_mut().zip(&self.types).filter(|(_, sql_type)| sql_type.record().is_some())
        {
            *array = pack(sql_type, &self.fit_fields(&unpack(sql_type, array)?, sql_type)?);
        }

        let (arrays, rows) = match &self.condition {
            Some(condition) => condition.filter(arrays, rows)?,
            None => (arrays, rows),
        };

        // R43: an older node would take a trailer for elements.
        if self.may_reject_shapes() && arrays.iter().any(|array| has_shapes(array)) {
            self.cluster_version.require(ClusterVersion::THIRD, "an array with several dimensions or a lower bound")?;
        }

        self.enums.iter().try_for_each(|(position, column_enum)| column_enum.check(&arrays[*position]))?;
        if self.is_draft {
            return Ok(RecordBatch::try_new(loose_columns(&self.table)?.1, arrays)?);
        }

        if let Err(violation) = self.check_nulls(&arrays) {
            self.policies.check_scalars(&RecordBatch::try_new(loose_columns(&self.table)?.1, arrays)?)?;
            return Err(violation);
        }

        // Held rows are split by their times only after their statement was answered.
        if let Some(position) = self.uuid_time() {
            let mut uuids = arrays[position].as_fixed_size_binary().iter().flatten().filter_map(Uuid::of_bytes);
            uuids.try_for_each(|uuid| uuid.checked_time(&self.table.schema.columns[position].name).map(drop))?;
        }

        let options = RecordBatchOptions::new().with_row_count(Some(rows));
        let whole = RecordBatch::try_new_with_options(Arc::clone(&self.schema), arrays, &options)?;
        for check in &self.checks {
            if let Some(row) = check.violated_by(&whole)? {
                if let Some(violation) = &check.violation {
                    return Err(violation.clone());
                }
                self.policies.check_scalars(&whole)?;
                let message = format!(
                    "new row for relation \"{}\" violates check constraint \"{}\"",
                    self.table.name, check.name
                );
                let detail = self.describe_row(whole.columns(), row);
                return Err(SqlError::new(CHECK_VIOLATION, message)
                    .with_detail(detail)
                    .about(&self.table, Some(&check.name)));
            }
        }
        Ok(whole)
    }

    /// Rounds the fields of records as [`fit`] rounds columns, and checks their labels.
    fn fit_fields(&self, values: &ArrayRef, sql_type: &SqlType) -> Result<ArrayRef, SqlError> {
        if let Some(lists) = values.as_list_opt::<i32>() {
            return Ok(Arc::new(map_elements(lists, |elements| self.fit_fields(elements, sql_type))?));
        }

        let (Some(records), Some(record_type)) = (values.as_struct_opt(), sql_type.record()) else {
            return Ok(Arc::clone(values));
        };

        let fitted = |(values, field): (&ArrayRef, &RecordField)| match field
            .typmod
            .and_then(|typmod| TypeModifier::of_typmod(&field.sql_type, typmod))
        {
            Some(TypeModifier::UserType(oid)) => match self.inner_enums.by_oid(oid & !ARRAY_OID_BIT) {
                Some(labels) => labels.check(values).map(|()| Arc::clone(values)),
                None => self.fit_fields(values, &field.sql_type),
            },
            Some(modifier) => Ok(round_array(values, modifier)?),
            None => Ok(Arc::clone(values)),
        };

        let columns = records.columns().iter().zip(&record_type.fields).map(fitted).collect::<Result<_, _>>()?;
        Ok(Arc::new(StructArray::try_new_with_length(
            records.fields().clone(),
            columns,
            records.nulls().cloned(),
            records.len(),
        )?))
    }

    fn compute_generated(&self, arrays: &mut [ArrayRef], rows: usize) -> Result<(), SqlError> {
        if !self.sources.iter().any(|source| matches!(source, Source::Stored(_))) {
            return Ok(());
        }

        let (_, schema) = loose_columns(&self.table)?;
        let options = RecordBatchOptions::new().with_row_count(Some(rows));
        let whole = RecordBatch::try_new_with_options(schema, arrays.to_vec(), &options)?;
        for (position, source) in self.sources.iter().enumerate() {
            if let Source::Stored(expr) = source {
                let column = &self.table.schema.columns[position];
                arrays[position] = fit(expr.evaluate(&whole)?.into_array(rows)?, column)?;
            }
        }
        Ok(())
    }

    /// The detail of an error about a whole row.
    pub fn describe_row(&self, arrays: &[ArrayRef], row: usize) -> String {
        let value = |((array, sql_type), _): ((&ArrayRef, &SqlType), &Column)| {
            let text = to_text(sql_type, array, row, &self.format);
            text.map_or_else(|| "null".to_owned(), |text| cut(&text))
        };

        let values: Vec<String> = arrays
            .iter()
            .zip(&self.types)
            .zip(&self.table.schema.columns)
            .filter(|(_, column)| !column.is_hidden())
            .map(value)
            .collect();
        format!("Failing row contains ({}).", values.join(", "))
    }

    fn check_nulls(&self, arrays: &[ArrayRef]) -> Result<(), SqlError> {
        let time = self.table.hypertable().map(|hypertable| hypertable.time_column);
        for (array, column) in arrays.iter().zip(&self.table.schema.columns) {
            let required = column.not_null || time == Some(column.id);
            if !required || array.null_count() == 0 {
                continue;
            }

            let row = (0..array.len()).find(|row| array.is_null(*row)).unwrap_or_default();
            let message = format!(
                "null value in column \"{}\" of relation \"{}\" violates not-null constraint",
                column.name, self.table.name
            );
            let detail = self.describe_row(arrays, row);
            return Err(SqlError::new(NOT_NULL_VIOLATION, message)
                .with_detail(detail)
                .about_column(&self.table, &column.name));
        }
        Ok(())
    }
}

/// A value as error messages show it: at most its first 64 bytes, as in PostgreSQL.
fn cut(text: &str) -> String {
    if text.len() <= 64 {
        return text.to_owned();
    }
    let mut end = 64;
    while !text.is_char_boundary(end) {
        end -= 1;
    }
    format!("{}...", &text[..end])
}

/// Whether a type limits the length of its values.
pub(crate) fn has_length(sql_type: &SqlType) -> bool {
    match sql_type {
        SqlType::Varchar(Some(_)) | SqlType::Char(_) => true,
        SqlType::Packed(packed) => packed.length().is_some(),
        _ => false,
    }
}

/// Checks the lengths of strings and of bit strings, and rounds types such as timestamp(p).
fn fit(array: ArrayRef, column: &Column) -> Result<ArrayRef, SqlError> {
    match column.base_modifier() {
        Some(TypeModifier::UserType(_)) => Ok(array),
        Some(modifier) => Ok(round_array(&array, modifier)?),
        None if column.sql_type.has_bits() => check_bit_lengths(&array, &column.sql_type).map(|()| array),
        None => fit_text(array, &column.sql_type),
    }
}

/// The elements of arrays were checked when their text was read.
fn check_bit_lengths(array: &ArrayRef, sql_type: &SqlType) -> Result<(), SqlError> {
    if let (SqlType::Packed(packed), Some(values)) = (sql_type, array.as_binary_opt::<i32>()) {
        values.iter().flatten().try_for_each(|digits| check_bit_length(*packed, digits.len()))?;
    }
    Ok(())
}

fn fit_text(array: ArrayRef, sql_type: &SqlType) -> Result<ArrayRef, SqlError> {
    if !matches!(sql_type, SqlType::Varchar(Some(_)) | SqlType::Char(_)) {
        return Ok(array);
    }
    let Some(texts) = array.as_string_opt::<i32>() else { return Ok(array) };
    if texts.iter().flatten().all(|text| fit_length(sql_type, text).is_ok_and(|fitted| fitted == text)) {
        return Ok(array);
    }
    let fitted = texts.iter().map(|text| text.map(|text| fit_length(sql_type, text)).transpose());
    let fitted: Vec<Option<Cow<str>>> = fitted.collect::<Result<_, _>>()?;
    Ok(Arc::new(fitted.into_iter().collect::<StringArray>()))
}

pub fn evaluate(expr: &Arc<dyn PhysicalExpr>, rows: usize) -> Result<ArrayRef, SqlError> {
    let options = RecordBatchOptions::new().with_row_count(Some(rows));
    let batch = RecordBatch::try_new_with_options(Arc::new(Schema::empty()), vec![], &options)?;
    Ok(expr.evaluate(&batch)?.into_array(rows)?)
}

/// The table with the default of its domain for each column that has none of its own.
fn with_domain_defaults<'a>(table: &'a Table, planning: &StatementPlanner) -> Cow<'a, Table> {
    let inherits = |column: &Column| column.default.is_none() && column.domain_oid().is_some();
    if !table.schema.columns.iter().any(inherits) {
        return Cow::Borrowed(table);
    }
    let mut table = table.clone();
    let domains = planning.domains();
    for column in table.schema.columns.iter_mut().filter(|column| inherits(column)) {
        column.default = column.domain_oid().and_then(|oid| domains.by_oid(oid)?.value.default.clone());
    }
    Cow::Owned(table)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_strings_are_truncated_or_rejected() {
        let texts: ArrayRef = Arc::new(StringArray::from(vec![Some("ab  "), None]));
        let fitted = fit_text(Arc::clone(&texts), &SqlType::Varchar(Some(3))).unwrap();
        assert_eq!(fitted.as_string::<i32>().value(0), "ab ");
        assert_eq!(fit_text(Arc::clone(&texts), &SqlType::Varchar(Some(1))).unwrap_err().sqlstate, "22001");
        let fitted = fit_text(texts, &SqlType::Char(5)).unwrap();
        assert_eq!(fitted.as_string::<i32>().value(0), "ab");
    }
}
