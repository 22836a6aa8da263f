//! The names of users' types and of their fields within trees and stored SQL. Collations count as types here: they
//! share their names with types, and definitions depend on them in the same way.

use std::ops::ControlFlow;

use meridian_hyperfunctions::quote_identifier;
use sqlparser::ast::{self, AccessExpr, ArrayElemTypeDef, DataType, Expr, TableFactor};
use sqlparser::tokenizer::Span;

use crate::name::{QualifiedName, identifier, object_name};
use crate::printing::sql_text;
use crate::tokens::offset_of;
use crate::trees::{parse_expression, parse_query_text};
use crate::types::{element_type, is_built_in_collation};
use crate::walk::{AstWalk, visit_expressions, visit_expressions_mut};

/// The places of the names that select fields, as `a` does in `(c).a`. A walk takes these for the names of columns.
pub(crate) fn field_places(tree: &impl ast::Visit) -> Vec<Span> {
    let mut places = Vec::new();
    let _: ControlFlow<()> = visit_expressions(tree, |expr| {
        places.extend(fields_of(expr).map(|field| field.span));
        ControlFlow::Continue(())
    });
    places
}

fn fields_of(expr: &Expr) -> impl Iterator<Item = &ast::Ident> {
    let (is_column, steps) = match expr {
        Expr::CompoundFieldAccess { root, access_chain } => (matches!(**root, Expr::Identifier(_)), &access_chain[..]),
        _ => (false, &[][..]),
    };
    // The first names of `t.a[1].f` are those of a column.
    let steps = steps.iter().skip_while(move |step| is_column && matches!(step, AccessExpr::Dot(_)));
    steps.filter_map(|step| if let AccessExpr::Dot(Expr::Identifier(field)) = step { Some(field) } else { None })
}

/// A stored query or expression in which each type that passes the test has the name `to`.
pub fn with_type_renamed(text: &str, is_it: &dyn Fn(&QualifiedName) -> bool, to: &str) -> String {
    let named = NameSearch::of_text(text).types.into_iter().filter(|(name, _)| is_it(name));
    replaced(text, named.map(|(_, place)| place).collect(), to)
}

/// The names of the types in a stored query or expression, without most built-in ones.
#[must_use]
pub fn types_in(text: &str) -> Vec<QualifiedName> {
    NameSearch::of_text(text).types.into_iter().map(|(name, _)| name).collect()
}

/// Gives a user's type, or the elements of an array of it, another name.
pub fn rename_type(written: &mut DataType, to: &QualifiedName) {
    match written {
        DataType::Array(ArrayElemTypeDef::SquareBracket(element, _) | ArrayElemTypeDef::Qualified(element, _)) => {
            rename_type(element, to)
        }
        _ => *written = DataType::Custom(to.to_tree(), Vec::new()),
    }
}

/// The variants of a stored query or expression in which some fields `from` have the name `to`. They may belong to
/// several types. No variant follows one that renames more, so the first valid one renames only what it must.
pub fn field_renamings<'a>(text: &'a str, from: &str, to: &str) -> impl Iterator<Item = String> + use<'a> {
    /// Most fields that are tried independently, for 1,023 variants. Further ones go with the last.
    const CHOICES_MAX: usize = 10;
    let fields = NameSearch::of_text(text).fields.into_iter().filter(|field| identifier(field) == from);
    let (places, to): (Vec<_>, _) = (fields.map(|field| field.span).collect(), quote_identifier(to));
    (1..1_usize << places.len().min(CHOICES_MAX)).map(move |chosen| {
        let renamed = places.iter().enumerate().filter(|(index, _)| (chosen >> (*index).min(CHOICES_MAX - 1)) & 1 == 1);
        replaced(text, renamed.map(|(_, place)| *place).collect(), &to)
    })
}

/// A stored expression with a further NULL in each `ROW(...)` that is cast to a row type; `None` if it has no such row.
pub fn with_rows_widened(text: &str, row_type: &QualifiedName) -> Option<String> {
    let (mut tree, mut is_changed) = (parse_expression(text).ok()?, false);
    let _: ControlFlow<()> = visit_expressions_mut(&mut tree, |part| {
        if let Expr::Cast { data_type: DataType::Custom(name, _), expr, kind: _, format: _ } = part
            && object_name(name).is_ok_and(|name| name == *row_type)
        {
            is_changed |= widen_row(expr);
        }
        ControlFlow::Continue(())
    });
    is_changed.then(|| sql_text(&tree))
}

fn widen_row(row: &mut Expr) -> bool {
    let null = Expr::value(ast::Value::Null);
    match row {
        Expr::Nested(inner) => return widen_row(inner),
        Expr::Tuple(fields) => fields.push(null),
        Expr::Function(call) if call.name.to_string().eq_ignore_ascii_case("row") => {
            let ast::FunctionArguments::List(fields) = &mut call.args else { return false };
            fields.args.push(ast::FunctionArg::Unnamed(ast::FunctionArgExpr::Expr(null)));
        }
        _ => return false,
    }
    true
}

#[derive(Default)]
struct NameSearch {
    types: Vec<(QualifiedName, Span)>,
    fields: Vec<ast::Ident>,
}

impl NameSearch {
    fn of_text(text: &str) -> Self {
        let mut search = Self::default();
        let _ = match parse_query_text(text) {
            Ok(query) => Ok(query.as_ref().walk(&mut search)),
            Err(_) => parse_expression(text).map(|expr| expr.walk(&mut search)),
        };
        search
    }

    fn add_type(&mut self, written: &DataType) {
        if let Some(element) = element_type(written) {
            self.add_type(element);
        } else if let DataType::Custom(name, _) = written {
            self.add_name(name);
        }
    }

    fn add_name(&mut self, name: &ast::ObjectName) {
        let place = Span::union_iter(name.0.iter().filter_map(|part| Some(part.as_ident()?.span)));
        self.types.extend(object_name(name).map(|name| (name, place)));
    }
}

impl ast::Visitor for NameSearch {
    type Break = ();

    fn pre_visit_expr(&mut self, expr: &Expr) -> ControlFlow<()> {
        if let Expr::Cast { data_type, kind: _, expr: _, format: _ }
        | Expr::TypedString(ast::TypedString { data_type, value: _, uses_odbc_syntax: _ }) = expr
        {
            self.add_type(data_type);
        }
        if let Expr::Collate { collation, expr: _ } = expr
            && !is_built_in_collation(collation)
        {
            self.add_name(collation);
        }
        self.fields.extend(fields_of(expr).cloned());
        ControlFlow::Continue(())
    }

    fn pre_visit_table_factor(&mut self, factor: &TableFactor) -> ControlFlow<()> {
        if let TableFactor::Table {
            alias: Some(alias),
            name: _,
            args: _,
            with_hints: _,
            version: _,
            with_ordinality: _,
            partitions: _,
            json_path: _,
            sample: _,
            index_directives: _,
            inheritance: _,
        }
        | TableFactor::Function { alias: Some(alias), name: _, lateral: _, args: _, with_ordinality: _ } = factor
        {
            alias.columns.iter().filter_map(|column| column.data_type.as_ref()).for_each(|name| self.add_type(name));
        }
        ControlFlow::Continue(())
    }
}

fn replaced(text: &str, mut places: Vec<Span>, to: &str) -> String {
    places.sort();
    places.dedup();
    let mut changed = text.to_owned();
    for place in places.iter().rev() {
        changed.replace_range(offset_of(text, place.start)..offset_of(text, place.end), to);
    }
    changed
}
