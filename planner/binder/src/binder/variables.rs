//! Names that mean the variables of a routine, and their conflicts with columns
//! (<https://www.postgresql.org/docs/15/plpgsql-implementation.html>).

use std::sync::Arc;

use meridian_hyperfunctions::numerics::narrowed;
use meridian_planner_base::catalog_types::CatalogType;
use meridian_planner_base::error::SqlError;
use meridian_planner_syntax::name::identifier;
use meridian_planner_syntax::routines::names::{WrittenName, lone_expression, written_name};
use meridian_planner_syntax::routines::program::OnConflict;
use meridian_proto::sqlstate::{AMBIGUOUS_COLUMN, INTERNAL_ERROR, UNDEFINED_OBJECT, UNDEFINED_PARAMETER};
use sqlparser::ast;

use super::clause::ClauseKind;
use super::literals::{integer, null};
use super::names::column_of;
use super::scope::ScopeItem;
use super::{Binder, QueryParameter};
use crate::Result;
use crate::casts::CastContext;
use crate::output::{ColumnUse, OutputQuery, references};
use crate::overloads::OverloadArguments;
use crate::tree::{BoundExpr, ColumnRef, ExprKind, RelationSource};
use crate::types::{BoundField, ExprType};
use crate::variables::{ScopedVariable, VariableParameter, VariableScope};

impl Binder<'_> {
    /// Binds `SELECT expression` over an input with a column for each parameter; `None` for any other query. Returns
    /// the value as routines hold it, and its type.
    pub fn bind_over_variables(mut self, query: &ast::Query) -> Result<Option<(OutputQuery, BoundField)>> {
        let (Some(written), Some(variables)) = (lone_expression(query), &mut self.parameters.variables) else {
            return Ok(None);
        };
        variables.are_columns = true;
        let inputs = Some(references(0, variables.count).collect());
        let mut result = BoundField::new("", ExprType::Unknown);
        let query = self.in_level(|binder| {
            binder.add_relation(String::new(), None, Vec::new(), RelationSource::Given)?;
            binder.level().clause = ClauseKind::Argument;
            let value = binder.expr(written).and_then(|value| binder.known(value))?;
            binder.check_routines_match(&value)?;
            result = value.field("");
            let value = binder.implicit(value, &result.value_type.held_by_routines())?;
            binder.add_target(String::new(), value);
            Ok(())
        })?;
        Ok(Some((OutputQuery { inputs, ..OutputQuery::new(query, ColumnUse::Internal) }, result)))
    }

    pub(super) fn variable_scope(&self) -> Option<Arc<dyn VariableScope>> {
        self.parameters.variables.as_ref().map(|variables| Arc::clone(&variables.scope))
    }

    /// Binds a definition that the routine's author has not written.
    pub(super) fn without_variables<T>(&mut self, bind: impl FnOnce(&mut Self) -> T) -> T {
        let variables = self.parameters.variables.take();
        let bound = bind(self);
        self.parameters.variables = variables;
        bound
    }

    /// The variable that a whole expression names.
    pub(super) fn written_variable(&mut self, written: &ast::Expr) -> Result<Option<BoundExpr>> {
        let Some(count) = self.parameters.variables.as_ref().map(|variables| variables.count) else { return Ok(None) };
        let Some(WrittenName { parts, is_enclosed }) = written_name(written) else { return Ok(None) };
        // The record of `(record).field` is a name by itself, with its own conflicts.
        if is_enclosed && (self.names_column(&parts[..parts.len() - 1])? || self.names_column(&parts)?) {
            return Ok(None);
        }
        let variable = self.variable(&parts)?;
        // Further parameters are constants that a cached plan has lifted.
        if let (None, ast::Expr::Value(_)) = (&variable, written)
            && parts[0].strip_prefix('$').and_then(|digits| digits.parse().ok()).is_some_and(|at: usize| at <= count)
        {
            return Err(SqlError::new(UNDEFINED_PARAMETER, format!("there is no parameter {}", parts[0])));
        }
        Ok(variable)
    }

    /// `None` if the name means a column, or nothing.
    pub(super) fn variable(&mut self, name: &[String]) -> Result<Option<BoundExpr>> {
        let Some(scope) = self.variable_scope() else { return Ok(None) };
        let Some(found) = scope.find(name) else { return Ok(None) };
        let is_column = (found.is_err() || scope.on_conflict() != OnConflict::Variable) && self.names_column(name)?;
        match found {
            Ok(_) if is_column && scope.on_conflict() == OnConflict::Error => Err(ambiguous(&name.join("."))),
            _ if is_column => Ok(None),
            Ok(variable) => self.read_variable(variable).map(Some),
            Err(error) => Err(error.clone()),
        }
    }

    /// The cursor that WHERE CURRENT OF means: the value of a cursor variable, or else the name itself.
    pub(super) fn cursor_name(&self, name: String) -> Result<String> {
        let scope = self.variable_scope();
        let value = match scope.as_ref().and_then(|scope| scope.find(std::slice::from_ref(&name))) {
            Some(Ok(ScopedVariable::Value(variable)))
                if variable.declared.value_type == ExprType::Catalog(CatalogType::Refcursor) =>
            {
                self.parameters.all.get(variable.index)
            }
            _ => return Ok(name),
        };
        match value {
            Some(QueryParameter::Value(value)) if !value.is_null() => Ok(value.to_string()),
            _ => Err(SqlError::new(UNDEFINED_OBJECT, format!("cursor variable \"{name}\" is null"))),
        }
    }

    /// The record of `name.*`; `None` if the name means a relation, or nothing.
    pub(super) fn starred_variable(&mut self, name: &ast::ObjectName) -> Result<Option<BoundExpr>> {
        let Some(scope) = self.variable_scope() else { return Ok(None) };
        let parts: Vec<_> = name.0.iter().filter_map(|part| part.as_ident().map(identifier)).collect();
        let Some(Ok(record @ ScopedVariable::Record { .. })) = scope.find(&parts) else { return Ok(None) };
        match (self.find_item(&parts).is_ok(), scope.on_conflict()) {
            (true, OnConflict::Error) => Err(ambiguous(&format!("{}.*", parts.join(".")))),
            (true, OnConflict::Column) => Ok(None),
            _ => self.read_variable(record).map(Some),
        }
    }

    /// `name.*` as one value.
    pub(super) fn starred_row(&mut self, name: &ast::ObjectName) -> Result<BoundExpr> {
        self.starred_variable(name)?.map_or_else(|| self.item_named(name).map(|found| self.whole_row(found)), Ok)
    }

    /// Whether a name means a column or the whole row of a relation.
    fn names_column(&self, name: &[String]) -> Result<bool> {
        let Some((column, relation)) = name.split_last() else { return Ok(false) };
        if !relation.is_empty() {
            let Ok(found) = self.find_item(relation) else { return Ok(false) };
            return Ok(column_of(std::slice::from_ref(self.item(found)), column, false)?.is_some());
        }
        // In a legacy routine, a variable hides the columns of a function that the statement does not list.
        let lists_column =
            |item: &ScopeItem| item.columns.iter().rev().skip(item.unlisted_count).any(|(own, _)| own == column);
        for level in self.levels.iter().rev() {
            if self.is_in_legacy_routine() && !level.visible().iter().any(lists_column) {
                continue;
            }
            if column_of(level.visible(), column, true)?.is_some() {
                return Ok(true);
            }
        }
        Ok(self.find_item(name).is_ok())
    }

    fn read_variable(&mut self, variable: &ScopedVariable) -> Result<BoundExpr> {
        match variable {
            ScopedVariable::Value(parameter) => {
                let value = self.read_parameter(parameter)?;
                let is_special = parameter.domain_oid.is_some() || parameter.is_zero_based;
                self.last_variable = is_special.then(|| Box::new((value.clone(), parameter.clone())));
                Ok(value)
            }
            // A record that is not assigned yet takes the type of its context.
            ScopedVariable::Record { fields, .. } if fields.is_empty() => Ok(null()),
            ScopedVariable::Record { value_type, fields, marker } => {
                let fields = fields.iter().map(|field| self.read_parameter(field)).collect::<Result<_>>()?;
                let marker = Some(Box::new(self.read_parameter(marker)?));
                Ok(BoundExpr::new(ExprKind::Row { fields, marker }, value_type.clone()))
            }
        }
    }

    fn read_parameter(&mut self, parameter: &VariableParameter) -> Result<BoundExpr> {
        let VariableParameter { index, declared, held, .. } = parameter;
        let node = match (&mut self.parameters.variables, self.parameters.all.get(*index)) {
            (Some(variables), _) if variables.are_unknown => ExprKind::Parameter(*index),
            (Some(variables), _) if variables.are_columns => {
                ExprKind::Column(ColumnRef { up: self.levels.len() - 1, relation: 0, position: *index })
            }
            (Some(variables), _) if variables.generic_parameters.contains(index) => ExprKind::Parameter(*index),
            (Some(variables), Some(QueryParameter::Value(value))) => {
                variables.inlined.insert(*index);
                let decimal = (*held == ExprType::Numeric && declared.typmod.is_none()).then(|| narrowed(value));
                ExprKind::Constant(decimal.flatten().unwrap_or_else(|| value.clone()))
            }
            _ => return Err(SqlError::new(INTERNAL_ERROR, "a variable has no value")),
        };
        let collation = declared.collation.clone();
        let value = BoundExpr { typmod: declared.typmod, collation, ..BoundExpr::new(node, held.clone()) };
        self.convert(value, &declared.value_type, declared.typmod, CastContext::Explicit)
    }

    /// The parameter of a value that has just been bound, if it has a domain or counts from 0.
    pub(super) fn parameter_of(&self, value: &BoundExpr) -> Option<&VariableParameter> {
        self.last_variable.as_deref().filter(|(last, _)| last == value).map(|(_, parameter)| parameter)
    }

    /// Adds 1 to the subscripts of an element or a slice.
    pub(super) fn counted_from_zero(&mut self, mut access: BoundExpr) -> Result<BoundExpr> {
        let subscripts = match &mut access.node {
            ExprKind::Subscript(parts) => &mut parts[1..],
            ExprKind::Slice(parts) => &mut parts[1..],
            _ => return Ok(access),
        };
        for subscript in subscripts {
            *subscript = self.built_in("+", vec![subscript.clone(), integer(1)])?;
        }
        Ok(access)
    }

    /// Subtracts 1 from a call that returns a bound of an array which counts from 0.
    pub(super) fn bound_from_zero(&mut self, value: BoundExpr) -> Result<BoundExpr> {
        let ExprKind::Call(call) = &value.node else { return Ok(value) };
        let array = call.arguments.first().and_then(|array| self.parameter_of(array));
        let is_shifted = array.is_some_and(|array| array.is_zero_based)
            && call.function.schema.is_none()
            && matches!(call.function.name.as_str(), "array_lower" | "array_upper");
        if is_shifted { self.built_in("-", vec![value, integer(1)]) } else { Ok(value) }
    }

    /// Released versions pass the records of a routine to functions of strings, as in `md5(NEW)`. `None` if there is
    /// no such record.
    pub(super) fn with_records_as_text(&mut self, arguments: &OverloadArguments) -> Result<Option<OverloadArguments>> {
        let is_record = |value: &BoundExpr| matches!(value.node, ExprKind::Row { marker: Some(_), .. });
        if self.parameters.variables.is_none() || !arguments.values.iter().any(is_record) {
            return Ok(None);
        }
        let mut arguments = arguments.clone();
        for value in arguments.values.iter_mut().filter(|value| is_record(value)) {
            *value = self.implicit(value.clone(), &ExprType::Text)?;
        }
        Ok(Some(arguments))
    }
}

fn ambiguous(name: &str) -> SqlError {
    SqlError::new(AMBIGUOUS_COLUMN, format!("column reference \"{name}\" is ambiguous"))
        .with_detail("It could refer to either a PL/pgSQL variable or a table column.")
}
