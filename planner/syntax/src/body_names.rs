//! Gives the relations and functions in a body of BEGIN ATOMIC their schemas. The rest of the text stays as written.

use std::collections::BTreeMap;
use std::ops::ControlFlow;

use meridian_hyperfunctions::quote_identifier;
use meridian_planner_base::error::SqlError;
use sqlparser::ast::{self, Expr, ObjectName, ObjectNamePart, TableFactor, TableObject};

use crate::name::{QualifiedName, identifier};
use crate::relation_names::visit_named_relations;
use crate::tokens::{offset_of, split, tokenize};
use crate::trees::parse_sql;
use crate::walk::AstWalk;

/// The schema of a name in the defining session. `None` leaves the name as it is.
pub type SchemaOfName<'a> = &'a dyn Fn(&QualifiedName) -> Option<String>;

pub fn qualify_body(
    body: &str,
    of_relation: SchemaOfName<'_>,
    of_function: SchemaOfName<'_>,
) -> Result<String, SqlError> {
    let tokens = tokenize(body)?;
    let mut search = BareNames { body, of_relation, of_function, schemas: BTreeMap::new() };
    for of_statement in split(&tokens) {
        let mut statement = parse_sql(body, of_statement)?;
        let _ = statement.walk(&mut search);
        visit_named_relations(&mut statement, &mut |_, factor| {
            if let Some((name, false)) = name_of_factor(factor) {
                search.note(name, of_relation);
            }
            Ok(())
        })?;
    }

    let mut qualified = body.to_owned();
    for (offset, schema) in search.schemas.iter().rev() {
        qualified.insert_str(*offset, &format!("{}.", quote_identifier(schema)));
    }
    Ok(qualified)
}

/// Its walk finds the functions, and the targets of INSERT.
struct BareNames<'a> {
    body: &'a str,
    of_relation: SchemaOfName<'a>,
    of_function: SchemaOfName<'a>,
    /// The missing schemas, by the byte offsets of their names.
    schemas: BTreeMap<usize, String>,
}

impl BareNames<'_> {
    fn note(&mut self, written: &ObjectName, schema_of: SchemaOfName<'_>) {
        let [ObjectNamePart::Identifier(word)] = written.0.as_slice() else { return };
        let offset = offset_of(self.body, word.span.start);

        // A name that the parser has added has no place in the text.
        if offset < self.body.len()
            && let Some(schema) = schema_of(&QualifiedName { schema: None, name: identifier(word) })
        {
            self.schemas.insert(offset, schema);
        }
    }
}

impl ast::Visitor for BareNames<'_> {
    type Break = ();

    fn pre_visit_statement(&mut self, statement: &ast::Statement) -> ControlFlow<()> {
        if let ast::Statement::Insert(insert) = statement
            && let TableObject::TableName(name) = &insert.table
        {
            self.note(name, self.of_relation);
        }
        ControlFlow::Continue(())
    }

    fn pre_visit_table_factor(&mut self, factor: &TableFactor) -> ControlFlow<()> {
        if let Some((name, true)) = name_of_factor(factor) {
            self.note(name, self.of_function);
        }
        ControlFlow::Continue(())
    }

    fn pre_visit_expr(&mut self, expr: &Expr) -> ControlFlow<()> {
        if let Expr::Function(call) = expr {
            self.note(&call.name, self.of_function);
        }
        ControlFlow::Continue(())
    }
}

/// The name of an item of FROM, and whether the item is a call.
fn name_of_factor(factor: &TableFactor) -> Option<(&ObjectName, bool)> {
    match factor {
        TableFactor::Table {
            name,
            args,
            alias: _,
            with_hints: _,
            version: _,
            with_ordinality: _,
            partitions: _,
            json_path: _,
            sample: _,
            index_directives: _,
            inheritance: _,
        } => Some((name, args.is_some())),
        TableFactor::Function { name, lateral: _, args: _, with_ordinality: _, alias: _ } => Some((name, true)),
        _ => None,
    }
}
