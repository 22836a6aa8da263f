//! Executes the SQL within a routine. An expression that reads no table is compiled once, and evaluated without a plan.

use std::sync::Arc;

use arrow::array::{Array, RecordBatch, RecordBatchOptions, new_null_array};
use arrow::compute::concat_batches;
use arrow::datatypes::Field;
use arrow::datatypes::Schema;
use datafusion::common::DFSchema;
use datafusion::logical_expr::Expr;
use futures::future::BoxFuture;
use meridian_fragment::TreeWalk;
use meridian_hyperfunctions::quote_identifier;
use meridian_pgtypes::{ColumnBuilder, Format};
use meridian_planner_base::activity::Doing;
use meridian_planner_base::catalog_types::CatalogType;
use meridian_planner_base::error::SqlError;
use meridian_planner_base::outcome::{Outcome, OutputColumn};
use meridian_planner_base::statement_text::{mentions_password, split};
use meridian_planner_base::supervision::interruptible;
use meridian_planner_binder::binder::Clause;
use meridian_planner_binder::types::Enums;
use meridian_planner_catalog::routines::callee::Declared;
use meridian_planner_catalog::routines::datum::{Datum, Type, record_fields};
use meridian_planner_catalog::routines::function::is_user_function;
use meridian_planner_logical::plan::Assignment;
use meridian_planner_logical::relations::Relations;
use meridian_planner_syntax::calls::{REFRESH, REFRESH_POLICY, called_procedure};
use meridian_planner_syntax::name::Name;
use meridian_planner_syntax::routines::literal;
use meridian_planner_syntax::routines::program::{OnConflict, Source, Sql};
use meridian_planner_syntax::routines::template::{Placeholder, Scope, Usage, placeholders_of};
use meridian_planner_syntax::statement::Statement;
use meridian_planner_syntax::trees::parse_client_query;
use meridian_proto::SqlType;
use meridian_proto::modifier::Modifier;
use meridian_proto::sqlstate::{
    ACTIVE_SQL_TRANSACTION, CARDINALITY_VIOLATION, DATATYPE_MISMATCH, FEATURE_NOT_SUPPORTED, INTERNAL_ERROR,
    INVALID_TRANSACTION_TERMINATION, NULL_VALUE_NOT_ALLOWED,
};
use sqlparser::ast;
use tracing::debug;

use super::frame::{Frame, Record, Rows, Value};
use super::host::collect;
use super::state::{Cache, Compiled, changes_rows, with_stack};
use crate::session::Session;
use crate::transaction::open::Extent;

const SELECT: &str = "SELECT ";
/// Most compiled expressions of a session. Their texts name the types of their variables, which a loop may vary.
const EXPRESSIONS_MAX: usize = 4096;

impl Session {
    /// Executes the statements of a text, and returns the result of the last one.
    pub(super) fn run_text<'a>(&'a mut self, text: &'a str) -> BoxFuture<'a, Result<Rows, SqlError>> {
        with_stack(Box::pin(async move {
            debug!(depth = self.code.level.depth, "a routine runs a statement");
            let mut rows = Rows::default();
            let statements = self.parse(text)?;
            for (own_text, statement) in split(text, statements.len()).into_iter().zip(statements) {
                let refreshes = matches!(&statement, Statement::Call(call) if called_procedure(call, &[REFRESH, REFRESH_POLICY]).is_some());
                rows = match refreshes && self.code.level.depth > 0 {
                    true => Box::pin(self.run_refresh(&statement, own_text)).await?,
                    false => self.run_nested(&statement, own_text).await?,
                };
            }
            if text.to_ascii_lowercase().contains("set_config") {
                self.code.cache = Cache::default();
            }
            Ok(rows)
        }))
    }

    /// Refreshes a continuous aggregate in a transaction of its own. The refresh must see the caller's rows, and must
    /// be durable before the caller drops their chunks.
    async fn run_refresh(&mut self, call: &Statement, text: &str) -> Result<Rows, SqlError> {
        if !self.code.level.may_commit {
            return Err(SqlError::new(
                ACTIVE_SQL_TRANSACTION,
                "refresh_continuous_aggregate() cannot run inside a transaction block",
            ));
        }
        self.next_transaction(true).await?;
        let rows = self.run_nested(call, text).await?;
        self.next_transaction(true).await.map(|()| rows)
    }

    pub(super) async fn run_nested(&mut self, statement: &Statement, text: &str) -> Result<Rows, SqlError> {
        if matches!(statement, Statement::Role(_)) && mentions_password(text) {
            self.gateway.activity.note(self.pid, Doing::hide_strings);
        }
        self.check_nested(statement)?;
        if !changes_rows(statement) && !matches!(statement, Statement::Query(_) | Statement::LockingQuery(_)) {
            self.code.cache = Cache::default();
        }
        // A trigger's statements must see the rows that the firing statement has sent.
        if let Some(writes) = self
            .transaction
            .as_mut()
            .filter(|open| open.inserts().run.is_none())
            .and_then(|open| open.writes_mut().as_mut())
        {
            writes.settle().await?;
        }
        let cancel = self.code.cancel();
        let outcome = self.run_statement(statement, &[], &cancel).await;
        self.audit(statement, Some(text), &outcome);
        self.rows_of_outcome(outcome?).await
    }

    fn check_nested(&self, statement: &Statement) -> Result<(), SqlError> {
        use Statement::{
            Begin, Commit, CopyFrom, CopyTo, Declare, DiscardAll, Release, Rollback, RollbackTo, Savepoint,
        };
        match statement {
            Statement::Query(_) | Statement::Show { .. } | Statement::Refused(_) => Ok(()),
            Begin { .. } | Commit { .. } | Rollback { .. } | Savepoint { .. } | RollbackTo { .. } | Release { .. } => {
                Err(SqlError::unsupported("this transaction command is not supported in routines"))
            }
            CopyFrom(_) | CopyTo(_) | Declare(_) | DiscardAll => {
                Err(SqlError::unsupported("COPY, DECLARE and DISCARD ALL are not supported in routines"))
            }
            _ if self.is_reader() => Err(SqlError::unsupported("this call of a function may only read").with_hint(
                "A function that writes must be VOLATILE. It cannot write from a default, a constraint, RETURNING, ON CONFLICT or a cursor.",
            )),
            _ => Ok(()),
        }
    }

    pub(super) async fn rows_of_outcome(&mut self, outcome: Outcome) -> Result<Rows, SqlError> {
        let (described, schema, rows, tag) = match outcome {
            Outcome::Rows { columns, schema, rows, tag } => (columns, schema, rows, tag),
            Outcome::Done { tag } => {
                let count = tag.rsplit(' ').next().and_then(|count| count.parse().ok()).unwrap_or(0);
                return Ok(Rows { count, tag, ..Rows::default() });
            }
            _ => return Ok(Rows::default()),
        };
        let memory = self.code_memory();
        let batch = concat_batches(&schema, &collect(rows, &memory).await?)?;
        let (enums, mut columns) = (self.current_catalog().enums(), Vec::new());
        for (column, values) in described.iter().zip(batch.columns()) {
            columns.push(Datum::new(values, type_of(column, &enums))?);
        }
        let fields =
            described.into_iter().zip(&columns).map(|(column, values)| (column.name, values.of.clone())).collect();
        Ok(Rows { fields, columns, count: batch.num_rows(), tag: format!("{tag} {}", batch.num_rows()) })
    }

    /// The text of a statement with the values of its variables.
    pub(super) fn filled(&mut self, frame: &Frame, sql: &Sql) -> Result<String, SqlError> {
        fill(&sql.text, &self.placeholders(frame, sql)?, frame, self, &mut Datum::literal)
    }

    pub(super) async fn run_source(&mut self, frame: &Frame, source: &Source) -> Result<Rows, SqlError> {
        let text = match source {
            Source::Static(sql) => self.filled(frame, sql)?,
            Source::Dynamic { text, using } => {
                let text = self.evaluate_text(frame, text).await?;
                let text = text
                    .ok_or_else(|| SqlError::new(NULL_VALUE_NOT_ALLOWED, "query string argument of EXECUTE is null"))?;
                let mut values = Frame::default();
                for (number, sql) in (1..).zip(using) {
                    values.declare(&format!("${number}"), self.evaluate(frame, sql).await?);
                }
                let scope = Scope {
                    variable: &|parts| values.find(parts),
                    columns: &|_| Vec::new(),
                    on_conflict: OnConflict::Variable,
                };
                fill(&text, &interruptible(|| placeholders_of(&text, &scope))?, &values, self, &mut Datum::literal)?
            }
        };
        self.run_text(&text).await
    }

    pub(super) fn placeholders(&mut self, frame: &Frame, sql: &Sql) -> Result<Arc<[Placeholder]>, SqlError> {
        if let Some(placeholders) = self.code.cache.placeholders.get(&sql.id) {
            return Ok(Arc::clone(placeholders));
        }
        let columns = |name: &Name| {
            let fields = self.current_catalog().fields_of_relation(name).unwrap_or_default();
            fields.iter().map(|(name, _)| name.clone()).collect()
        };
        let scope = Scope { variable: &|parts| frame.find(parts), columns: &columns, on_conflict: frame.on_conflict };
        let placeholders: Arc<[Placeholder]> = interruptible(|| placeholders_of(&sql.text, &scope))?.into();
        if self.code.cache.placeholders.len() >= EXPRESSIONS_MAX {
            self.code.cache.placeholders.clear();
        }
        self.code.cache.placeholders.insert(sql.id, Arc::clone(&placeholders));
        Ok(placeholders)
    }

    pub(super) async fn evaluate(&mut self, frame: &Frame, sql: &Sql) -> Result<Value, SqlError> {
        if let [placeholder] = &*self.placeholders(frame, sql)?
            && placeholder.range == (SELECT.len()..sql.text.len())
        {
            return frame.value(&placeholder.reference);
        }
        if let Some(datum) = self.evaluate_simple(frame, sql, 1)? {
            return self.record_or_scalar(frame, sql, datum);
        }
        let text = self.filled(frame, sql)?;
        let rows = self.run_text(&text).await?;
        match (rows.count, rows.columns.len()) {
            (0 | 1, 1) => Ok(Value::Scalar(rows.record(0).values.remove(0))),
            (0 | 1, _) => Ok(Value::Record(rows.record(0))),
            _ => Err(SqlError::new(CARDINALITY_VIOLATION, "query returned more than one row")),
        }
    }

    /// Records enter expressions as texts. Finds the record that one such as `coalesce(NEW, OLD)` has chosen.
    fn record_or_scalar(&mut self, frame: &Frame, sql: &Sql, datum: Datum) -> Result<Value, SqlError> {
        for placeholder in self
            .placeholders(frame, sql)?
            .iter()
            .filter(|placeholder| placeholder.usage == Usage::Wplaceholder && placeholder.reference.field.is_none())
        {
            if let Value::Record(record) = &frame.variables[placeholder.reference.variable].value
                && *record.text(&self.format()).values == *datum.values
            {
                return Ok(Value::Record(record.clone()));
            }
        }
        Ok(Value::Scalar(datum))
    }

    pub(super) async fn evaluate_scalar(&mut self, frame: &Frame, sql: &Sql) -> Result<Datum, SqlError> {
        let value = self.evaluate(frame, sql).await?;
        Ok(self.scalar_of(value))
    }

    pub(super) async fn evaluate_text(&mut self, frame: &Frame, sql: &Sql) -> Result<Option<String>, SqlError> {
        Ok(self.evaluate_scalar(frame, sql).await?.shown(&self.format()))
    }

    pub(super) async fn holds(&mut self, frame: &Frame, sql: &Sql) -> Result<bool, SqlError> {
        let value = self.evaluate_scalar(frame, sql).await?;
        Ok(self.convert(value, &SqlType::Bool.into())?.is_true())
    }

    /// `what` names the number in the error for NULL.
    pub(super) async fn holds_if_any(&mut self, frame: &Frame, condition: Option<&Sql>) -> Result<bool, SqlError> {
        let Some(condition) = condition else { return Ok(true) };
        self.holds(frame, condition).await
    }

    pub(super) async fn next_transaction(&mut self, commits: bool) -> Result<(), SqlError> {
        if !self.code.level.may_commit {
            return Err(SqlError::new(INVALID_TRANSACTION_TERMINATION, "invalid transaction termination"));
        }
        let ended = self.end_implicit(commits).await;
        self.gateway.locks.end(self.pid, true);
        self.open(Extent::Message);
        self.code.cache = Cache::default();
        ended
    }

    pub(super) async fn evaluate_integer(&mut self, frame: &Frame, sql: &Sql, what: &str) -> Result<i32, SqlError> {
        let value = self.evaluate_scalar(frame, sql).await?;
        self.convert(value, &SqlType::Int4.into())?
            .as_integer()
            .ok_or_else(|| SqlError::new(NULL_VALUE_NOT_ALLOWED, format!("{what} cannot be null")))
    }

    /// Evaluates an expression over variables with `rows` values each; `None` if it needs a query.
    pub(super) fn evaluate_simple(&mut self, frame: &Frame, sql: &Sql, rows: usize) -> Result<Option<Datum>, SqlError> {
        let mut inputs = Vec::new();
        let text = fill(&sql.text, &self.placeholders(frame, sql)?, frame, self, &mut |datum| {
            inputs.push(datum.clone());
            input(inputs.len() - 1, &datum.of)
        })?;
        match self.compute_over(text, &inputs, rows) {
            // Some functions take only constants for some of their arguments.
            Err(error) if [INTERNAL_ERROR, FEATURE_NOT_SUPPORTED].contains(&error.sqlstate.as_str()) => Ok(None),
            result => result,
        }
    }

    fn compute_over(&mut self, text: String, inputs: &[Datum], rows: usize) -> Result<Option<Datum>, SqlError> {
        let key = (self.code.level.scope, text);
        if !self.code.cache.expressions.contains_key(&key) {
            if self.code.cache.expressions.len() >= EXPRESSIONS_MAX {
                self.code.cache.expressions.clear();
            }
            let compiled = self.compile(&key.1, inputs).map(Arc::new);
            debug!(expression = key.1, is_simple = compiled.is_some(), "an expression of a routine was compiled");
            self.code.cache.expressions.insert(key.clone(), compiled);
        }
        let Some(compiled) = &self.code.cache.expressions[&key] else { return Ok(None) };
        let columns = inputs.iter().map(|input| Arc::clone(&input.values)).collect();
        let options = RecordBatchOptions::new().with_row_count(Some(rows));
        let batch = RecordBatch::try_new_with_options(Arc::clone(&compiled.schema), columns, &options)?;
        Datum::new(&compiled.expr.evaluate(&batch)?.into_array(rows)?, compiled.of.clone()).map(Some)
    }

    /// `None` for an invalid expression, too. The query that runs instead reports the error.
    fn compile(&self, text: &str, inputs: &[Datum]) -> Option<Compiled> {
        let query = interruptible(|| parse_client_query(text)).ok()?;
        let [item] = query.body.as_select()?.projection.as_slice() else { return None };
        let (ast::SelectItem::UnnamedExpr(expr) | ast::SelectItem::ExprWithAlias { expr, .. }) = item else {
            return None;
        };
        if query.to_string() != format!("{SELECT}{item}") {
            return None;
        }
        let fields = inputs.iter().enumerate().map(|(place, input)| input_field(place, &input.of));
        let schema = Arc::new(Schema::new(fields.collect::<Vec<_>>()));
        let (columns, catalog) = (Arc::new(DFSchema::try_from(Arc::clone(&schema)).ok()?), self.current_catalog());
        let planning = self.planning(&catalog);
        let value = planning.value(expr, &columns, Assignment::to(Clause::Argument, &[])).ok()?;
        let needs_statement = |part: &Expr| {
            Ok(matches!(part, Expr::ScalarFunction(call)
                if call.func.as_async().is_some() || is_user_function(&call.func) || ["set_config", "pg_trigger_depth"].contains(&call.name())))
        };
        if value.expr.exists(needs_statement).ok()? {
            return None;
        }
        let of = type_of(&value.column, &catalog.enums());
        Some(Compiled { expr: planning.compile(value.expr, &columns).ok()?, schema, of })
    }

    pub(super) fn scalar_of(&self, value: Value) -> Datum {
        match value {
            Value::Scalar(datum) => datum,
            Value::Record(record) => record.text(&self.format()),
        }
    }

    /// Converts values as an assignment does: by a cast if there is one, else by way of their text.
    pub(super) fn convert(&mut self, datum: Datum, wanted: &Type) -> Result<Datum, SqlError> {
        let (rows, of) = (datum.values.len(), wanted.clone());
        if datum.of == of && (of.name.is_none() || (of.sql.record().is_some() && of == of.sql.clone().into())) {
            return Ok(datum);
        }
        if datum.values.null_count() == rows && of.name.is_none() {
            return Ok(Datum { values: new_null_array(&of.sql.arrow(), rows), of });
        }
        // The cast to a domain would cut a text that an assignment must refuse.
        let datum = match of.name.is_some() && of.sql != SqlType::Text && datum.of.sql != of.sql {
            true => self.convert(datum, &Type { sql: of.sql.clone(), name: None })?,
            false if datum.of.is_respelled() && matches!(of.sql, SqlType::Varchar(_) | SqlType::Char(_)) => {
                self.convert(datum, &SqlType::Text.into())?
            }
            false => datum,
        };
        if datum.of.is_assigned_by_cast(&of) || of.name.is_some() {
            let text = format!(
                "{SELECT}{}::{}{}",
                input(0, &datum.of),
                of.shown(),
                if of.name.is_some() && of.sql == SqlType::Text { "::text" } else { "" }
            );
            if let Some(cast) = self.compute_over(text, std::slice::from_ref(&datum), rows)? {
                return Datum::new(&cast.values, of);
            }
        }
        let (format, mut builder) = (self.format(), ColumnBuilder::new(&of.sql, rows));
        for row in 0..rows {
            match datum.row(row).shown(&format) {
                Some(text) => builder.push_text(text.as_bytes(), &format)?,
                None => builder.push_null(),
            }
        }
        Ok(Datum { values: builder.finish(), of })
    }

    /// Converts a value for a variable. The fields of a row are assigned by position.
    pub(super) fn coerce(&mut self, value: Value, declared: &Declared) -> Result<Value, SqlError> {
        match (value, declared) {
            (record @ Value::Record(Record { of: None, .. }), Declared::Value(of))
                if let Some(fields) = of.fields() =>
            {
                let mut row = self.coerce(record, &Declared::Row(fields))?;
                if let Value::Record(row) = &mut row {
                    row.of = Some(of.clone());
                }
                Ok(row)
            }
            (value, Declared::Value(of)) => self.convert(self.scalar_of(value), of).map(Value::of),
            (Value::Scalar(datum), _)
                if datum.of.fields().is_some()
                    && let record @ Value::Record(_) = Value::of(datum.clone()) =>
            {
                self.coerce(record, declared)
            }
            (Value::Record(record), Declared::Row(fields)) if !Arc::ptr_eq(&record.fields, fields) => {
                let mut row = Record { is_null: record.is_null, ..Record::null(fields) };
                for (field, value) in row.values.iter_mut().zip(record.values) {
                    *field = self.convert(value, &field.of)?;
                }
                Ok(Value::Record(row))
            }
            (record @ Value::Record(_), _) => Ok(record),
            (value, _) if value.is_null() => Ok(Value::null(declared)),
            (value, Declared::Row(fields)) => {
                let values = self.convert_row(self.fields_of(value)?, fields.iter().map(|(_, of)| of))?;
                Ok(Value::Record(Record { fields: Arc::clone(fields), values, is_null: false, of: None }))
            }
            _ => Err(SqlError::unsupported("a variable of type record takes only rows of queries and other records")
                .with_hint("Use SELECT * INTO.")),
        }
    }

    /// The fields of a row. A function in an expression returns its row as a text.
    pub(super) fn fields_of(&self, value: Value) -> Result<Vec<Datum>, SqlError> {
        match value {
            Value::Record(record) => Ok(record.values),
            Value::Scalar(datum) => datum
                .shown(&self.format())
                .and_then(|text| record_fields(&text))
                .ok_or_else(|| SqlError::new(DATATYPE_MISMATCH, "cannot use a non-composite value as a row")),
        }
    }
}

/// The name of an input of a compiled expression. It has the type, so that the text is a key for the cache.
fn input_name(place: usize, of: &Type) -> String {
    match of.sql.record() {
        Some(_) => format!("{place} {} {}", of.sql.stored(), of.sql.oid()),
        None => format!("{place} {}", of.sql),
    }
}

fn input_field(place: usize, of: &Type) -> Field {
    let field = of.sql.field(&input_name(place, of), true);
    match of.sql.record().filter(|record| record.oid != 0) {
        Some(_) => Modifier::UserType(of.sql.oid()).mark(field),
        None => field,
    }
}

fn input(place: usize, of: &Type) -> String {
    let cast = of.name.as_ref().map(|name| format!("::{name}")).unwrap_or_default();
    format!("\"{}\"{cast}", input_name(place, of))
}

/// Replaces the variables of a text by what `show` returns for their values.
fn fill(
    text: &str,
    placeholders: &[Placeholder],
    frame: &Frame,
    session: &Session,
    show: &mut dyn FnMut(&Datum) -> String,
) -> Result<String, SqlError> {
    let (mut filled, mut end) = (String::with_capacity(2 * text.len()), 0);
    for placeholder in placeholders {
        filled.push_str(&text[end..placeholder.range.start]);
        end = placeholder.range.end;
        let shown = match frame.value(&placeholder.reference)? {
            Value::Record(record) => show_record(&record, placeholder, &session.format(), show),
            Value::Scalar(datum) => show(&datum),
        };
        // Without parentheses, a subscript or a word could be read as a part of the type.
        match text[end..].trim_start().chars().next() {
            Some(next) if next != ',' && next != ')' && placeholder.usage != Usage::Fields => {
                filled.extend(["(", &shown, ")"])
            }
            _ => filled.push_str(&shown),
        }
        // The arguments of a trigger count from 0.
        if text[end..].starts_with('[') && &*frame.variables[placeholder.reference.variable].names[0] == "tg_argv" {
            filled.push_str("[1 + ");
            end += 1;
        }
        if let Some(alias) = placeholder.alias.as_ref().filter(|_| placeholder.usage != Usage::Fields) {
            filled.extend([" AS ", &quote_identifier(alias)]);
        }
    }
    filled.push_str(&text[end..]);
    Ok(filled)
}

fn show_record(
    record: &Record,
    placeholder: &Placeholder,
    format: &Format,
    show: &mut dyn FnMut(&Datum) -> String,
) -> String {
    let fields = record.fields.iter().map(|(name, _)| name).zip(&record.values);
    let null_if = |is_null: bool| Datum::text((!is_null).then_some(""));
    match placeholder.usage {
        Usage::Fields if placeholder.alias.is_some() => fields
            .map(|(name, value)| format!("{} AS {}", show(value), quote_identifier(name)))
            .collect::<Vec<_>>()
            .join(", "),
        Usage::Fields => record.values.iter().map(show).collect::<Vec<_>>().join(", "),
        Usage::Json if !record.is_null && record.of.is_none() => {
            let pairs: Vec<_> = fields.map(|(name, value)| format!("{}, {}", literal(name), show(value))).collect();
            format!("_row_to_json({})", pairs.join(", "))
        }
        Usage::IsNull => show(&null_if(record.values.iter().all(Datum::is_null))),
        Usage::IsNotNull => show(&null_if(record.is_null || record.values.iter().any(Datum::is_null))),
        Usage::Wplaceholder | Usage::Json => show(&record.text(format)),
    }
}

fn type_of(column: &OutputColumn, enums: &Enums) -> Type {
    let of_catalog = column.catalog_type.filter(|of| of.is_named() || *of == CatalogType::Oid);
    let of_enum = column.enum_oid.and_then(|oid| enums.by_oid(oid));
    match (of_catalog, of_enum) {
        (Some(of), _) => Type::named(of.name()),
        (_, Some(of)) => Type::named(&of.shown()),
        _ => column.sql_type.clone().into(),
    }
}
