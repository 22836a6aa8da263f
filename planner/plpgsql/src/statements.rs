//! Prepares the SQL of a routine for the variables of a frame.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};

use arrow::array::ArrayRef;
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
use parking_lot::Mutex;

use crate::cache::{PreparedSql, VARIANTS_MAX};
use crate::executor::{RoutineInterpreter, VariableValues};
use crate::expression::{CompiledExpression, RowInputs};
use crate::frame::CallFrame;
use crate::scope::StatementScope;

/// Runs of a statement before it is examined for copies and joining, which costs about as much as one run.
const PLAIN_RUNS: usize = 2;

/// The statements of one text, with the values of their variables.
pub(crate) struct RunnableSql {
    pub text: String,
    pub statements: Arc<[Statement]>,
    pub variables: VariableValues,
    /// Whether the statement is known to do nothing but read rows.
    pub is_lookup: bool,
}

impl RunnableSql {
    pub(crate) fn new(
        prepared: &PreparedSql,
        statements: &[Statement],
        text: &str,
        grammar: SqlGrammar,
        mut parameters: Vec<ScalarValue>,
    ) -> Result<Self, SqlError> {
        let scope = &prepared.scope;
        // The binder learns the grammar from the scope, which only a statement with parameters has.
        if parameters.is_empty() && grammar == SqlGrammar::Legacy {
            parameters.push(true.into());
        }

        let nulls: Vec<bool> = parameters.iter().map(ScalarValue::is_null).collect();
        let mut scoped = prepared.scoped.lock();
        if !scoped.contains_key(&nulls) {
            if scoped.len() >= VARIANTS_MAX {
                scoped.pop_last();
            }
            let key = format!("{}{nulls:?}", scope.key());
            let in_scope = |statement: &Statement| match nulls.is_empty() {
                true => Ok(statement.clone()),
                false => statement.in_scope(&key, &|values| with_variable_cells(values, scope.as_ref())),
            };
            scoped.insert(nulls.clone(), statements.iter().map(in_scope).collect::<Result<_, _>>()?);
        }

        Ok(Self {
            text: text.to_owned(),
            statements: Arc::clone(&scoped[&nulls]),
            variables: VariableValues { scope: Some(Arc::clone(scope) as Arc<dyn VariableScope>), parameters },
            is_lookup: matches!(prepared.row_query.get(), Some(Some(_))),
        })
    }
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
        if let Some(prepared) = self.recent.find(sql, frame) {
            return Ok(Arc::clone(prepared));
        }
        let prepared = match self.executor.cache().find(sql, frame) {
            Some(prepared) => prepared,
            None => self.prepare_anew(frame, sql)?,
        };
        self.recent.insert(sql, &prepared);
        Ok(prepared)
    }

    fn prepare_anew(&mut self, frame: &CallFrame, sql: &EmbeddedSql) -> Result<Arc<PreparedSql>, SqlError> {
        let ParsedSql { statements, names } = self.parsed(sql)?;
        let scope = Arc::new(StatementScope::new(frame, names, sql.grammar, &|| self.executor.catalog()));
        let lone_variable = match statements.as_slice() {
            [Statement::Query(query)] => {
                lone_expression(&*query.tree()?).and_then(|expr| frame.find(&written_name(expr)?.parts))
            }
            _ => None,
        };
        let prepared = Arc::new(PreparedSql {
            scope,
            lone_variable,
            compiled: OnceLock::new(),
            scoped: Mutex::default(),
            run_count: AtomicUsize::new(0),
            row_query: OnceLock::new(),
            row_write: OnceLock::new(),
        });
        self.executor.cache().insert(sql, Arc::clone(&prepared));
        Ok(prepared)
    }

    /// Counts a run of a statement, and tells whether many more are likely.
    pub(crate) fn is_repeated(&self, prepared: &PreparedSql) -> bool {
        prepared.run_count.fetch_add(1, Ordering::Relaxed) >= PLAIN_RUNS || self.copies.expects_batch()
    }

    pub(crate) fn runnable(&mut self, frame: &CallFrame, sql: &EmbeddedSql) -> Result<RunnableSql, SqlError> {
        let prepared = self.prepare(frame, sql)?;
        self.runnable_of(&prepared, frame, sql)
    }

    pub(crate) fn runnable_of(
        &self,
        prepared: &PreparedSql,
        frame: &CallFrame,
        sql: &EmbeddedSql,
    ) -> Result<RunnableSql, SqlError> {
        let parameters =
            prepared.scope.values(frame)?.into_iter().map(|values| ScalarValue::try_from_array(&values, 0));
        let parameters = parameters.collect::<Result<Vec<_>, _>>()?;
        RunnableSql::new(prepared, &self.parsed(sql)?.statements, &sql.text, sql.grammar, parameters)
    }

    pub(crate) fn without_variables(&self, text: String, grammar: SqlGrammar) -> Result<RunnableSql, SqlError> {
        Ok(RunnableSql {
            statements: self.executor.parse(&text, grammar)?.into(),
            text,
            variables: VariableValues::default(),
            is_lookup: false,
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
        let Some(compiled) = self.compiled(&prepared, sql) else { return Ok(None) };
        let values = self.compute_batch(compiled, RowInputs::of_variables(&prepared.scope, frame), rows)?;
        values.map(|values| Datum::new(&values, compiled.result.clone())).transpose()
    }

    /// The values of an expression by its kernels, with structs for records; `None` if it needs a statement.
    pub(crate) fn compute_batch(
        &self,
        compiled: &CompiledExpression,
        inputs: RowInputs<'_>,
        rows: usize,
    ) -> Result<Option<ArrayRef>, SqlError> {
        let has_kernels = compiled.has_kernels(|row, input| {
            let catalog = self.executor.catalog();
            self.executor.planning(&catalog).compile_over_inputs(row, input)
        });
        if has_kernels { compiled.evaluate_batch(inputs, rows) } else { Ok(None) }
    }

    /// `None` unless the statement is an expression without a table.
    pub(crate) fn compiled<'p>(&self, prepared: &'p PreparedSql, sql: &EmbeddedSql) -> Option<&'p CompiledExpression> {
        prepared.compiled.get_or_init(|| self.compile(sql, &prepared.scope)).as_ref()
    }

    fn compile(&self, sql: &EmbeddedSql, scope: &Arc<StatementScope>) -> Option<CompiledExpression> {
        let [Statement::Query(query)] = self.parsed(sql).ok()?.statements.as_slice() else { return None };
        lone_expression(&*query.tree().ok()?)?;

        let catalog = self.executor.catalog();
        let planning = self.executor.planning(&catalog).with_variables(Some(scope.variables()));
        let (row, result) = planning.bind_over_variables(query)?;
        let result = DatumType::of_bound(&result.value_type, result.typmod);
        Some(CompiledExpression::new(row, scope.schema(), result, &planning))
    }
}
