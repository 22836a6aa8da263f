//! The binder's questions about the variables of a routine. Each variable is a typed parameter of the statement, and a
//! record has one parameter for each field.

use std::collections::BTreeSet;
use std::fmt;
use std::sync::Arc;

use meridian_planner_base::typed_values::needs_type;
use meridian_planner_syntax::grammar::SqlGrammar;
use meridian_planner_syntax::routines::names::{starred_name, written_name};
use meridian_planner_syntax::routines::program::OnConflict;
use meridian_planner_syntax::statements::insert_values::{ValuesList, VariableCell};
use sqlparser::ast;

use crate::Result;
use crate::types::{BoundField, ExprType};

pub trait VariableScope: fmt::Debug + Send + Sync {
    fn on_conflict(&self) -> OnConflict;

    fn grammar(&self) -> SqlGrammar;

    /// The meaning of `[label.]variable[.field]` or `$1`. A field that its record lacks is an error, unless the name
    /// means a column.
    fn find(&self, name: &[String]) -> Option<&Result<ScopedVariable>>;
}

#[derive(Clone, Debug)]
pub enum ScopedVariable {
    Value(VariableParameter),
    /// The marker is NULL where the record itself is.
    Record {
        value_type: ExprType,
        fields: Vec<VariableParameter>,
        marker: VariableParameter,
    },
}

#[derive(Clone, Debug)]
pub struct VariableParameter {
    /// Position among the statement's parameters.
    pub index: usize,
    pub declared: BoundField,
    /// The type of the parameter's value. Routines hold enums and OIDs as strings.
    pub held: ExprType,
    pub domain_oid: Option<u32>,
    /// Whether subscripts count from 0, as those of `TG_ARGV` do.
    pub is_zero_based: bool,
}

/// The variables of one statement, and the expressions that they become.
#[derive(Clone, Debug)]
pub struct StatementVariables {
    pub scope: Arc<dyn VariableScope>,
    /// Number of the parameters that belong to the scope.
    pub count: usize,
    /// Whether the variables are columns of an input, so that one compiled expression serves all values.
    pub are_columns: bool,
    /// Whether the statement is bound without any value, for [`crate::row_statements`].
    pub are_unknown: bool,
    /// The parameters that may stay without a value in a cached plan.
    pub generic_parameters: Vec<usize>,
    /// The parameters whose values have become constants of the bound statement.
    pub inlined: BTreeSet<usize>,
}

impl StatementVariables {
    #[must_use]
    pub fn new(scope: Arc<dyn VariableScope>, count: usize) -> Self {
        Self {
            scope,
            count,
            are_columns: false,
            are_unknown: false,
            generic_parameters: Vec::new(),
            inlined: BTreeSet::new(),
        }
    }
}

/// The rows of an INSERT with a parameter for each cell that is a variable, and for each field of `record.*`. Such
/// cells take the fast path of a client's parameters. VALUES see no column, so no name in them has a conflict.
pub fn with_variable_cells(values: &ValuesList, scope: &dyn VariableScope) -> Result<ValuesList> {
    let cell = |parameter: &VariableParameter| {
        let sql_type = parameter.held.sql_type(parameter.declared.typmod);
        let is_plain = parameter.held == parameter.declared.value_type
            && !needs_type(&sql_type)
            && !matches!(parameter.held.innermost(), ExprType::Record(_));
        VariableCell { index: parameter.index, sql_type: is_plain.then_some(sql_type) }
    };
    values.with_variables(&|written: &ast::Expr| {
        let starred = starred_name(written);
        let is_starred = starred.is_some();
        match scope.find(&starred.or_else(|| Some(written_name(written)?.parts))?)? {
            Ok(ScopedVariable::Value(parameter)) if !is_starred => Some(vec![cell(parameter)]),
            Ok(ScopedVariable::Record { fields, .. }) if is_starred => Some(fields.iter().map(cell).collect()),
            _ => None,
        }
    })
}
