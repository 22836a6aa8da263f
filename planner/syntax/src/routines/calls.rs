//! Finds the calls of users' functions in a query, and binds each to a function of its own under a hidden name.
//!
//! A function that returns rows yields them as an array of records. The array is unnested like those of built-in sets.

use std::ops::{ControlFlow, Range};
use std::sync::{Arc, Mutex, PoisonError};

use datafusion::logical_expr::{ScalarUDF, Volatility};
use datafusion::sql::sqlparser::ast::{
    self, Expr, FunctionArg, FunctionArgExpr, FunctionArguments, Ident, ObjectName, SelectItem, TableAlias,
    TableFactor, VisitMut, VisitorMut,
};
use datafusion::sql::sqlparser::tokenizer::Token;
use meridian_planner_base::error::SqlError;
use meridian_proto::SqlType;

use super::reading::{ahead, name};
use crate::name::{Name, identifier, object_name};
use crate::output_names::{HIDDEN, name_select};
use crate::statements::hypertable::{argument_expr, argument_name};
use crate::statements::update_delete::{parameter_number, select};
use crate::tokens::{Cursor, offset_of, tokenize};
use crate::walk::{Walk, WalkMut, visit_expressions};

/// A call without the values of its arguments.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CallName {
    pub name: Name,
    /// For each argument the name of its parameter; `None` for a positional one.
    pub arguments: Vec<Option<String>>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Place {
    Expression,
    From { with_ordinality: bool },
}

/// The functions of a plan that make up one call.
pub struct Binding {
    pub function: Arc<ScalarUDF>,
    /// Columns of the returned rows, each with the function that takes it from a record. Empty for a single value.
    pub columns: Vec<(Option<String>, Arc<ScalarUDF>)>,
    /// Types of the arguments; empty if the name is overloaded.
    pub types: Vec<SqlType>,
}

/// Binds a call; `None` if no user's function has the name.
pub type Bind<'a> = dyn Fn(&CallName, Place) -> Result<Option<Binding>, SqlError> + 'a;

/// The bound functions of one statement.
#[derive(Default)]
pub struct Bound(Mutex<Vec<Arc<ScalarUDF>>>);

impl CallName {
    pub(crate) fn new(name: &ObjectName, arguments: &[FunctionArg]) -> Option<Self> {
        let named = |argument| argument_expr(argument).map(|_| argument_name(argument));
        Some(Self { name: object_name(name).ok()?, arguments: arguments.iter().map(named).collect::<Option<_>>()? })
    }
}

impl Bound {
    /// Rewrites the calls in a tree. Returns the parameters that are arguments, with their types.
    pub fn rewrite(&self, tree: &mut impl VisitMut, bind: &Bind) -> Result<Vec<(usize, SqlType)>, SqlError> {
        let mut binder = Binder { bound: self, bind, parameters: Vec::new() };
        tree.walk_mut(&mut binder).break_value().map_or(Ok(binder.parameters), |error| Err(*error))
    }

    pub fn find(&self, name: &str) -> Option<Arc<ScalarUDF>> {
        let place: usize = name.strip_prefix(HIDDEN)?.parse().ok()?;
        self.0.lock().unwrap_or_else(PoisonError::into_inner).get(place).cloned()
    }

    pub fn volatile(&self) -> Vec<Arc<ScalarUDF>> {
        let all = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        all.iter().filter(|function| function.signature().volatility == Volatility::Volatile).cloned().collect()
    }

    fn call(&self, function: &Arc<ScalarUDF>, arguments: Vec<Expr>) -> Expr {
        let mut all = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        // Equal calls keep equal texts, which GROUP BY and DISTINCT ON rely on.
        let place = all.iter().position(|other| other == function).unwrap_or(all.len());
        if place == all.len() {
            all.push(Arc::clone(function));
        }
        call(format!("{HIDDEN}{place}"), arguments)
    }
}

struct Binder<'a> {
    bound: &'a Bound,
    bind: &'a Bind<'a>,
    parameters: Vec<(usize, SqlType)>,
}

type Columns = Vec<(Option<String>, Expr)>;

impl Binder<'_> {
    /// The columns of a call; none if the function is not a user's.
    fn columns(&mut self, name: &ObjectName, arguments: &[FunctionArg], place: Place) -> Result<Columns, SqlError> {
        let Some(name) = CallName::new(name, arguments) else { return Ok(Vec::new()) };
        let Some(binding) = (self.bind)(&name, place)? else { return Ok(Vec::new()) };
        let arguments = arguments_of(arguments);
        let typed = arguments.iter().zip(binding.types);
        self.parameters.extend(typed.filter_map(|(argument, of)| Some((parameter_number(argument)?, of))));
        let value = self.bound.call(&binding.function, arguments);
        if binding.columns.is_empty() {
            return Ok(vec![(None, value)]);
        }
        let record = call("unnest".to_owned(), vec![value]);
        Ok(binding
            .columns
            .into_iter()
            .map(|(name, field)| (name, self.bound.call(&field, vec![record.clone()])))
            .collect())
    }

    fn expression(&mut self, expr: &mut Expr) -> Result<(), SqlError> {
        if let Expr::Function(ast::Function {
            name, args: FunctionArguments::List(list), over: None, filter: None, ..
        }) = expr
            && let Some((_, value)) = self.columns(name, &list.args, Place::Expression)?.pop()
        {
            *expr = value;
        }
        if let Expr::CompoundFieldAccess { root, access_chain } = &*expr
            && matches!(root.as_ref(), Expr::Nested(call) if is_bound(call))
            && matches!(access_chain.first(), Some(ast::AccessExpr::Dot(_)))
        {
            return Err(SqlError::unsupported("a field of a function's row cannot be selected here")
                .with_hint("Call the function in FROM."));
        }
        Ok(())
    }

    fn table(&mut self, table: &mut TableFactor) -> Result<(), SqlError> {
        let (name, arguments, alias, with_ordinality) = match &*table {
            TableFactor::Table { name, args: Some(args), alias, with_ordinality, .. } => {
                (name, &args.args, alias, *with_ordinality)
            }
            TableFactor::Function { name, args, alias, with_ordinality, .. } => (name, args, alias, *with_ordinality),
            _ => return Ok(()),
        };
        let columns = self.columns(name, arguments, Place::From { with_ordinality })?;
        if columns.is_empty() {
            return Ok(());
        }
        let name = Ident::with_quote('"', object_name(name)?.name);
        let alias = alias.clone().unwrap_or(TableAlias { explicit: true, name, columns: vec![], at: None });
        let item = |(name, expr): (Option<String>, Expr)| SelectItem::ExprWithAlias {
            expr,
            alias: Ident::with_quote('"', name.unwrap_or_else(|| identifier(&alias.name))),
        };
        let lateral = visit_expressions(arguments, |expr| match expr {
            Expr::Identifier(_) | Expr::CompoundIdentifier(_) => ControlFlow::Break(()),
            _ => ControlFlow::Continue(()),
        })
        .is_break();
        let query = select("SELECT 1", None, |select| select.projection = columns.into_iter().map(item).collect())?;
        *table = TableFactor::Derived { lateral, subquery: Box::new(query), alias: Some(alias), sample: None };
        Ok(())
    }
}

impl VisitorMut for Binder<'_> {
    type Break = Box<SqlError>;

    fn pre_visit_select(&mut self, select: &mut ast::Select) -> ControlFlow<Self::Break> {
        // Columns are named after the functions as they were written.
        name_select(select);
        ControlFlow::Continue(())
    }

    fn post_visit_expr(&mut self, expr: &mut Expr) -> ControlFlow<Self::Break> {
        self.expression(expr).map_err(Box::new).map_or_else(ControlFlow::Break, ControlFlow::Continue)
    }

    fn post_visit_table_factor(&mut self, table: &mut TableFactor) -> ControlFlow<Self::Break> {
        self.table(table).map_err(Box::new).map_or_else(ControlFlow::Break, ControlFlow::Continue)
    }
}

/// Whether an expression is the call of a user's function, after [`Bound::rewrite`].
pub fn is_bound(expr: &Expr) -> bool {
    matches!(expr, Expr::Function(call) if call.name.to_string().strip_prefix(HIDDEN).is_some_and(|place| place.parse::<usize>().is_ok()))
}

/// Whether a tree calls a function with such a name.
pub fn calls_any(tree: &impl ast::Visit, is_wanted: &dyn Fn(&str) -> bool) -> bool {
    tree.walk(&mut Search(is_wanted)).is_break()
}

struct Search<'a>(&'a dyn Fn(&str) -> bool);

impl Search<'_> {
    fn check(&self, name: &ObjectName) -> ControlFlow<()> {
        let last = name.0.last().and_then(|part| part.as_ident());
        if last.is_some_and(|name| self.0(&identifier(name))) {
            ControlFlow::Break(())
        } else {
            ControlFlow::Continue(())
        }
    }
}

impl ast::Visitor for Search<'_> {
    type Break = ();

    fn pre_visit_expr(&mut self, expr: &Expr) -> ControlFlow<()> {
        if let Expr::Function(function) = expr { self.check(&function.name) } else { ControlFlow::Continue(()) }
    }

    fn pre_visit_table_factor(&mut self, table: &TableFactor) -> ControlFlow<()> {
        match table {
            TableFactor::Table { name, args: Some(_), .. } | TableFactor::Function { name, .. } => self.check(name),
            _ => ControlFlow::Continue(()),
        }
    }
}

/// The functions that a stored query or expression calls, with the places of their names.
pub fn calls_in(text: &str) -> Vec<(Range<usize>, Name)> {
    let tokens = tokenize(text).unwrap_or_default();
    let (mut cursor, mut calls) = (Cursor::new(text, &tokens), Vec::new());
    while let Some(first) = cursor.rest().first() {
        let Ok(name) = name(&mut cursor) else {
            cursor.skip(1);
            continue;
        };
        let Some(open) = cursor.rest().first().filter(|next| next.token == Token::LParen) else { continue };
        // Stored texts are printed by sqlparser, which puts a space before the column list of an alias.
        let range = offset_of(text, first.span.start)..offset_of(text, open.span.start);
        if !text[range.clone()].ends_with(' ') && ahead(&cursor, 1) != "*" {
            calls.push((range, name));
        }
    }
    calls
}

pub(crate) fn arguments_of(arguments: &[FunctionArg]) -> Vec<Expr> {
    arguments.iter().filter_map(argument_expr).cloned().collect()
}

fn call(name: String, arguments: Vec<Expr>) -> Expr {
    let args = arguments.into_iter().map(|expr| FunctionArg::Unnamed(FunctionArgExpr::Expr(expr))).collect();
    Expr::Function(ast::Function {
        name: ObjectName::from(vec![Ident::new(name)]),
        uses_odbc_syntax: false,
        parameters: FunctionArguments::None,
        args: FunctionArguments::List(ast::FunctionArgumentList { duplicate_treatment: None, args, clauses: vec![] }),
        filter: None,
        null_treatment: None,
        over: None,
        within_group: vec![],
    })
}
