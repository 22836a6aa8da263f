//! Gives the names in a new definition their schemas, and its literals contents that every session reads alike.

use std::ops::ControlFlow;

use meridian_planner_base::catalog_types::CatalogType;
use meridian_planner_base::error::{SourceLocation, SqlError};
use sqlparser::ast::{self, ArrayElemTypeDef, DataType, Expr, ObjectName, TableFactor, Value, ValueWithSpan};
use sqlparser::tokenizer::Span;

use crate::extra_nodes::is_rows_from;
use crate::literals::starts_at;
use crate::name::{QualifiedName, object_name};
use crate::relation_names::{rename_relation, visit_named_relations};
use crate::statements::columns::user_type;
use crate::types::is_built_in_collation;
use crate::walk::AstWalkMut;

/// The schemas that names have in the defining session. `None` leaves a name as it is written.
pub trait SchemaLookup {
    fn of_relation(&self, name: &QualifiedName) -> Option<String>;
    fn of_type(&self, name: &QualifiedName) -> Option<String>;
    /// `span` is that of the call's name, since overloads may lie in several schemas.
    fn of_function(&self, name: &QualifiedName, span: Span) -> Option<String>;
}

/// `literals` are the new contents of the quoted literals at these places.
pub fn qualify(
    tree: &mut impl ast::VisitMut,
    schemas: &dyn SchemaLookup,
    literals: &[(SourceLocation, String)],
) -> Result<(), SqlError> {
    let _ = tree.walk_mut(&mut Qualifier { schemas, literals });
    visit_named_relations(tree, &mut |name, factor| {
        if let schema @ Some(_) = schemas.of_relation(name) {
            rename_relation(factor, &QualifiedName { schema, name: name.name.clone() });
        }
        Ok(())
    })
}

struct Qualifier<'a> {
    schemas: &'a dyn SchemaLookup,
    literals: &'a [(SourceLocation, String)],
}

impl Qualifier<'_> {
    fn function(&self, written: &mut ObjectName) {
        if let [ast::ObjectNamePart::Identifier(word)] = written.0.as_slice()
            && !is_rows_from(written)
            && let Ok(name) = object_name(written)
            && let schema @ Some(_) = self.schemas.of_function(&name, word.span)
        {
            *written = QualifiedName { schema, ..name }.to_tree();
        }
    }

    fn collation(&self, written: &mut ObjectName) {
        if !is_built_in_collation(written)
            && let Ok(name) = object_name(written)
            && let schema @ Some(_) = self.schemas.of_type(&name)
        {
            *written = QualifiedName { schema, ..name }.to_tree();
        }
    }

    fn type_name(&self, written: &mut DataType) {
        if let DataType::Array(ArrayElemTypeDef::SquareBracket(element, _) | ArrayElemTypeDef::Qualified(element, _)) =
            written
        {
            self.type_name(element);
        } else if let Some(name) = user_type(written).filter(|_| CatalogType::of_cast(written).is_none())
            && let schema @ Some(_) = self.schemas.of_type(&name)
        {
            *written = DataType::Custom(QualifiedName { schema, ..name }.to_tree(), Vec::new());
        }
    }
}

impl ast::VisitorMut for Qualifier<'_> {
    type Break = ();

    fn post_visit_value(&mut self, literal: &mut ValueWithSpan) -> ControlFlow<()> {
        if let Some((_, content)) = self.literals.iter().find(|(place, _)| starts_at(literal.span, *place))
            && literal.value.clone().into_string().is_some()
        {
            literal.value = Value::SingleQuotedString(content.clone());
        }
        ControlFlow::Continue(())
    }

    fn post_visit_expr(&mut self, expr: &mut Expr) -> ControlFlow<()> {
        match expr {
            Expr::Function(call) => self.function(&mut call.name),
            Expr::Cast { data_type, kind: _, expr: _, format: _ }
            | Expr::TypedString(ast::TypedString { data_type, value: _, uses_odbc_syntax: _ }) => {
                self.type_name(data_type)
            }
            Expr::Collate { collation, expr: _ } => self.collation(collation),
            _ => {}
        }
        ControlFlow::Continue(())
    }

    fn post_visit_table_factor(&mut self, factor: &mut TableFactor) -> ControlFlow<()> {
        if let TableFactor::Table {
            name,
            alias,
            args: Some(_),
            with_hints: _,
            version: _,
            with_ordinality: _,
            partitions: _,
            json_path: _,
            sample: _,
            index_directives: _,
            inheritance: _,
        }
        | TableFactor::Function { name, alias, lateral: _, args: _, with_ordinality: _ } = factor
        {
            self.function(name);
            let columns = alias.iter_mut().flat_map(|alias| &mut alias.columns);
            columns.filter_map(|column| column.data_type.as_mut()).for_each(|written| self.type_name(written));
        }
        ControlFlow::Continue(())
    }
}
