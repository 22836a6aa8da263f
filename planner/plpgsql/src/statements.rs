//! Prepares the SQL of a routine for the variables of a frame.

use std::sync::{Arc, Mutex, OnceLock, PoisonError};

use arrow::array::{ArrayRef, RecordBatch, RecordBatchOptions};
use datafusion::scalar::ScalarValue;
use meridian_planner_base::error::SqlError;
use meridian_planner_binder::types::BoundField;
use meridian_planner_binder::variables::{StatementVariables, VariableScope, with_variable_cells};
use meridian_planner_catalog::routines::datum::{Datum, DatumType};
use meridian_planner_syntax::grammar::SqlGrammar;
use meridian_planner_syntax::routines::names::{lone_expression, written_name};
use meridian_planner_syntax::routines::program::{EmbeddedSql, ParsedSql};
use meridian_planner_syntax::routines::statement::CallStatement;
use meridian_planner_syntax::statement::Statement;
use meridian_proto::sqlstate::{FEATURE_NOT_SUPPORTED, INTERNAL_ERROR};

use crate::cache::{CompiledExpression, PreparedSql, VARIANTS_MAX};
use crate::executor::{RoutineInterpreter, VariableValues};
use crate::frame::CallFrame;
use crate::scope::StatementScope;

/// The statements of one text, with the values of their variables.
pub(crate) struct RunnableSql {
    pub text: String,
    pub statements: Arc<[Statement]>,
    pub variables: VariableValues,
}

impl RoutineInterpreter<'_> {
    pub fn parsed<'a>(&self, sql: &'a EmbeddedSql) -> Result<&'a ParsedSql, SqlError> {
        sql.parsed(&|text| self.executor.parse(text, sql.grammar))
    }

    /// The columns of a query; `None` for another statement.
    pub fn describe(&mut self, frame: &CallFrame, sql: &EmbeddedSql) -> Result<Option<Vec<BoundField>>, SqlError> {
        let RunnableSql { statements, variables: VariableValues { scope, parameters }, .. } =
            self.runnable(frame, sql)?;
        let [Statement::Query(query)] = &*statements else { return Ok(None) };
        let catalog = self.executor.catalog();
        let variables = scope.map(|scope| StatementVariables::new(scope, parameters.len()));
        let planning = self.executor.planning(&catalog).with_parameters(&parameters).with_variables(variables);
        Ok(Some(planning.bind(&*query.tree()?)?.columns()))
    }

    /// Whether a user's procedure comes before the built-in one that a CALL names.
    pub fn has_procedure_for(
        &self,
        call: &CallStatement,
        VariableValues { scope, parameters }: &VariableValues,
    ) -> bool {
        let catalog = self.executor.catalog();
        let variables = scope.clone().map(|scope| StatementVariables::new(scope, parameters.len()));
        catalog.has_procedure_for(
            call,
            &self.executor.planning(&catalog).with_parameters(parameters).with_variables(variables),
        )
    }

    pub(crate) fn prepare(&mut self, frame: &CallFrame, sql: &EmbeddedSql) -> Result<Arc<PreparedSql>, SqlError> {
        if let Some(prepared) = self.executor.cache().find(sql, frame) {
            return Ok(prepared);
        }
        let ParsedSql { statements, names } = self.parsed(sql)?;
        let scope = Arc::new(StatementScope::new(frame, names, sql.grammar, &|| self.executor.catalog()));
        let lone_variable = match statements.as_slice() {
            [Statement::Query(query)] => {
                lone_expression(&*query.tree()?).and_then(|expr| frame.find(&written_name(expr)?.parts))
            }
            _ => None,
        };
        let prepared =
            Arc::new(PreparedSql { scope, lone_variable, compiled: OnceLock::new(), scoped: Mutex::default() });
        self.executor.cache().insert(sql, Arc::clone(&prepared));
        Ok(prepared)
    }

    pub(crate) fn runnable(&mut self, frame: &CallFrame, sql: &EmbeddedSql) -> Result<RunnableSql, SqlError> {
        let prepared = self.prepare(frame, sql)?;
        let scope = &prepared.scope;
        let parameters = scope.values(frame)?.into_iter().map(|values| ScalarValue::try_from_array(&values, 0));
        let mut parameters = parameters.collect::<Result<Vec<_>, _>>()?;
        // The binder learns the grammar from the scope, which only a statement with parameters has.
        if parameters.is_empty() && sql.grammar == SqlGrammar::Legacy {
            parameters.push(true.into());
        }
        let nulls: Vec<bool> = parameters.iter().map(ScalarValue::is_null).collect();
        let mut scoped = prepared.scoped.lock().unwrap_or_else(PoisonError::into_inner);
        if !scoped.contains_key(&nulls) {
            if scoped.len() >= VARIANTS_MAX {
                scoped.pop_last();
            }
            let key = format!("{}{nulls:?}", scope.key());
            let in_scope = |statement: &Statement| match nulls.is_empty() {
                true => Ok(statement.clone()),
                false => statement.in_scope(&key, &|values| with_variable_cells(values, scope.as_ref())),
            };
            scoped.insert(nulls.clone(), self.parsed(sql)?.statements.iter().map(in_scope).collect::<Result<_, _>>()?);
        }
        let variables = VariableValues { scope: Some(Arc::clone(scope) as Arc<dyn VariableScope>), parameters };
        Ok(RunnableSql { text: sql.text.clone(), statements: Arc::clone(&scoped[&nulls]), variables })
    }

    pub(crate) fn without_variables(&self, text: String, grammar: SqlGrammar) -> Result<RunnableSql, SqlError> {
        Ok(RunnableSql {
            statements: self.executor.parse(&text, grammar)?.into(),
            text,
            variables: VariableValues::default(),
        })
    }

    /// Evaluates an expression over variables with `rows` values each; `None` if it needs a plan.
    pub(crate) fn evaluate_simple(
        &mut self,
        frame: &CallFrame,
        sql: &EmbeddedSql,
        rows: usize,
    ) -> Result<Option<Datum>, SqlError> {
        let prepared = self.prepare(frame, sql)?;
        self.compute(frame, sql, &prepared, rows)?
            .map(|(values, result)| Datum::new(&values, result.clone()))
            .transpose()
    }

    /// The values of a compiled expression, with structs for records, and their type.
    pub(crate) fn compute<'p>(
        &self,
        frame: &CallFrame,
        sql: &EmbeddedSql,
        prepared: &'p PreparedSql,
        rows: usize,
    ) -> Result<Option<(ArrayRef, &'p DatumType)>, SqlError> {
        let Some(compiled) = prepared.compiled.get_or_init(|| self.compile(sql, &prepared.scope)) else {
            return Ok(None);
        };
        let options = RecordBatchOptions::new().with_row_count(Some(rows));
        let input =
            RecordBatch::try_new_with_options(Arc::clone(&compiled.input), prepared.scope.values(frame)?, &options)?;
        match compiled.expr.evaluate(&input).map_err(SqlError::from) {
            // Some functions take only constants for some of their arguments.
            Err(error) if [INTERNAL_ERROR, FEATURE_NOT_SUPPORTED].contains(&error.sqlstate.as_str()) => Ok(None),
            values => Ok(Some((values?.into_array(rows)?, &compiled.result))),
        }
    }

    fn compile(&self, sql: &EmbeddedSql, scope: &Arc<StatementScope>) -> Option<CompiledExpression> {
        let [Statement::Query(query)] = self.parsed(sql).ok()?.statements.as_slice() else { return None };
        let catalog = self.executor.catalog();
        let input = scope.schema();
        let variables = StatementVariables::new(Arc::clone(scope) as Arc<dyn VariableScope>, input.fields().len());
        let planning = self.executor.planning(&catalog).with_variables(Some(variables));
        let (expr, result) = planning.compile_over_variables(query, &input)?;
        Some(CompiledExpression { expr, input, result: DatumType::of_bound(&result.value_type, result.typmod) })
    }
}
