//! Functions in FROM. They may name the relations before them, with or without the word LATERAL.

use std::sync::Arc;

use meridian_planner_base::error::SqlError;
use meridian_planner_syntax::extra_nodes::{RowsFromItem, is_rows_from};
use meridian_planner_syntax::name::{identifier, object_name};
use meridian_planner_syntax::trees::parse_query_text;
use sqlparser::ast;

use super::Binder;
use super::clause::ClauseKind;
use super::errors::{foreign_syntax, place_of_name, syntax};
use super::keyword_calls::keyword_of;
use crate::Result;
use crate::registry::{FunctionImpl, FunctionKind};
use crate::tree::{BoundExpr, ExprKind, RelationSource};
use crate::types::{BoundField, ExprType};

/// The clauses after a function in FROM.
#[derive(Clone, Copy)]
pub(super) struct FunctionSuffix<'a> {
    pub alias: Option<&'a ast::TableAlias>,
    pub with_ordinality: bool,
}

/// A call with the name of its function, which names a column that has no other name.
type NamedCall = (String, BoundExpr);

impl Binder<'_> {
    pub(super) fn function_in_from(
        &mut self,
        name: &ast::ObjectName,
        args: &[ast::FunctionArg],
        suffix: FunctionSuffix<'_>,
    ) -> Result<usize> {
        let calls = if is_rows_from(name) { self.rows_from(args)? } else { self.calls_in_from(name, args)? };
        self.add_functions(calls, suffix)
    }

    fn rows_from(&mut self, items: &[ast::FunctionArg]) -> Result<Vec<NamedCall>> {
        let mut all = Vec::new();
        for item in items {
            let RowsFromItem { call, columns } = RowsFromItem::of(item).ok_or_else(|| foreign_syntax(item))?;
            let ast::FunctionArguments::List(list) = &call.args else { return Err(foreign_syntax(item)) };
            let mut calls = self.calls_in_from(&call.name, &list.args)?;

            if !columns.is_empty() {
                let [(name, call)] = calls.as_mut_slice() else {
                    return Err(syntax("UNNEST() with multiple arguments cannot have a column definition list"));
                };
                let alias = ast::TableAlias { explicit: true, name: ast::Ident::new(name.as_str()), columns, at: None };
                self.define_columns(call, Some(&alias))?;
            }
            all.extend(calls);
        }
        Ok(all)
    }

    /// One call, unless the function is `unnest`.
    fn calls_in_from(&mut self, name: &ast::ObjectName, args: &[ast::FunctionArg]) -> Result<Vec<NamedCall>> {
        let plain: Option<Vec<_>> = args
            .iter()
            .map(
                |argument| {
                    if let (None, Ok(value)) = super::calls::named(argument) { Some(value.clone()) } else { None }
                },
            )
            .collect();
        if let Some(arrays) = plain.filter(|all| all.len() > 1 && keyword_of(name).is_some_and(|word| word == "unnest"))
        {
            return self.unnest_each(&arrays);
        }
        let list = ast::FunctionArgumentList { duplicate_treatment: None, args: args.to_vec(), clauses: Vec::new() };
        let written = ast::Function {
            name: name.clone(),
            uses_odbc_syntax: false,
            parameters: ast::FunctionArguments::None,
            args: ast::FunctionArguments::List(list),
            within_group: Vec::new(),
            filter: None,
            null_treatment: None,
            over: None,
        };
        let call = self.in_clause(ClauseKind::FunctionInFrom, |binder| match binder.keyword_call(&written)? {
            Some(value) => binder.known(value),
            None => binder.arguments(args).and_then(|arguments| binder.call(name, arguments)),
        });
        let call = call.and_then(|call| self.checked(call)).map_err(|error| error.at(place_of_name(name)))?;
        Ok(vec![(object_name(name)?.name, call)])
    }

    /// `FROM user`, where no table has that name. A view stores it as `current_user`, which no later table can hide.
    pub(super) fn user_in_from(&mut self, alias: Option<&ast::TableAlias>) -> Result<usize> {
        let call = self.built_in("current_user", Vec::new())?;
        self.add_functions(vec![("user".to_owned(), call)], FunctionSuffix { alias, with_ordinality: false })
    }

    pub(super) fn unnest_in_from(&mut self, arrays: &[ast::Expr], suffix: FunctionSuffix<'_>) -> Result<usize> {
        let calls = self.unnest_each(arrays)?;
        self.add_functions(calls, suffix)
    }

    /// `unnest(a, b)` is one call for each array.
    fn unnest_each(&mut self, arrays: &[ast::Expr]) -> Result<Vec<NamedCall>> {
        let calls: Vec<BoundExpr> = self.in_clause(ClauseKind::FunctionInFrom, |binder| {
            arrays.iter().map(|array| binder.of_operands("unnest", &[Some(array)])).collect()
        })?;
        Ok(calls.into_iter().map(|call| ("unnest".to_owned(), call)).collect())
    }

    fn checked(&mut self, call: BoundExpr) -> Result<BoundExpr> {
        match &call.node {
            ExprKind::Call(bound_call)
                if bound_call.function.kind == FunctionKind::Scalar && bound_call.function.returns_set =>
            {
                self.check_conditions(&bound_call.function).map(|()| call)
            }
            ExprKind::Call(bound_call)
                if !matches!(bound_call.function.kind, FunctionKind::Scalar | FunctionKind::Procedure) =>
            {
                let message = "aggregate functions are not allowed in functions in FROM";
                Err(SqlError::new(meridian_proto::sqlstate::GROUPING_ERROR, message))
            }
            _ => self.plain_call(call),
        }
    }

    /// The relation has the name of the first function, unless it has an alias.
    fn add_functions(&mut self, named: Vec<NamedCall>, suffix: FunctionSuffix<'_>) -> Result<usize> {
        let (names, mut calls): (Vec<String>, Vec<BoundExpr>) = named.into_iter().unzip();
        let name = names[0].clone();
        if let [BoundExpr { node: ExprKind::Call(call), .. }] = calls.as_slice()
            && let FunctionImpl::Query(text) = call.function.implementation
        {
            let text = match suffix.with_ordinality {
                true => format!("SELECT *, row_number() OVER () AS ordinality FROM ({text}) listed"),
                false => text.to_owned(),
            };
            let tree = parse_query_text(&text)?;
            let query = self
                .seeing(usize::MAX, |binder| binder.without_variables(|binder| binder.query(&tree)))
                .map_err(SqlError::without_place)?;
            return self.add_relation(name, suffix.alias, query.columns(), RelationSource::Query(Arc::new(query)));
        }
        if let [call] = calls.as_mut_slice() {
            self.define_columns(call, suffix.alias)?;
        } else {
            calls.iter().try_for_each(check_beside_others)?;
            self.check_alias_types(suffix.alias, &calls.iter().map(|call| call.field("")).collect::<Vec<_>>())?;
        }
        let is_scalar = matches!(calls.as_slice(), [call] if !matches!(call.value_type, ExprType::Record(_)));
        let mut columns = Vec::new();
        for (call, function_name) in calls.iter().zip(names) {
            let own_name = match suffix.alias {
                Some(alias) if is_scalar => identifier(&alias.name),
                _ => function_name,
            };
            match (&call.value_type, &call.node) {
                (ExprType::Record(record), _) => columns.extend(record.fields.iter().cloned()),
                (_, ExprKind::Call(bound_call)) => {
                    columns.push(call.field(bound_call.function.result_name.as_ref().unwrap_or(&own_name)))
                }
                _ => columns.push(call.field(&own_name)),
            }
        }
        columns.extend(suffix.with_ordinality.then(|| BoundField::new("ordinality", ExprType::Int8)));
        let source = RelationSource::Functions { calls, with_ordinality: suffix.with_ordinality };
        let index = self.add_relation(name, suffix.alias, columns, source)?;
        if let Some(item) = self.level().items.last_mut() {
            item.is_scalar = is_scalar;
            item.unlisted_count =
                item.columns.len().saturating_sub(suffix.alias.map_or(0, |alias| alias.columns.len()));
        }
        Ok(index)
    }

    /// Gives a function that returns any record the columns of `AS t(a int, b text)`.
    fn define_columns(&mut self, call: &mut BoundExpr, alias: Option<&ast::TableAlias>) -> Result<()> {
        let defined =
            alias.iter().flat_map(|alias| &alias.columns).filter_map(|ast::TableAliasColumnDef { name, data_type }| {
                let column_type = self.type_name(data_type.as_ref()?);
                Some(column_type.map(|expr_type| BoundField { name: identifier(name), ..expr_type }))
            });
        let fields = defined.collect::<Result<Vec<_>>>()?;
        if returns_any_record(call) {
            if fields.is_empty() {
                return Err(missing_definitions());
            }
            call.value_type = ExprType::record(fields);
            return Ok(());
        }
        match &call.value_type {
            ExprType::Record(record) => self.check_alias_types(alias, &record.fields),
            _ => self.check_alias_types(alias, &[call.field("")]),
        }
    }
}

/// Rejects a call that cannot be one of several in ROWS FROM.
fn check_beside_others(value: &BoundExpr) -> Result<()> {
    if returns_any_record(value) {
        return Err(missing_definitions());
    }
    match &value.node {
        ExprKind::Call(call) if matches!(call.function.implementation, FunctionImpl::Query(_)) => {
            Err(SqlError::unsupported(format!("function {} must be alone in ROWS FROM", call.function.name)))
        }
        _ => Ok(()),
    }
}

fn returns_any_record(call: &BoundExpr) -> bool {
    matches!(&call.value_type, ExprType::Record(record) if record.fields.is_empty())
}

fn missing_definitions() -> SqlError {
    syntax("a column definition list is required for functions returning \"record\"")
}
