//! Names of tables and other objects, as statements write them.

use meridian_hyperfunctions::quote_identifier;
use meridian_planner_base::error::SqlError;
use meridian_proto::sqlstate::{INVALID_NAME, INVALID_TABLE_DEFINITION, SYNTAX_ERROR, UNDEFINED_TABLE};
use sqlparser::ast;

use crate::current_database::{check_database, within_database};
use crate::tokens::{TokenCursor, tokenize};

/// The name by which a session calls its own temporary schema.
pub const TEMPORARY: &str = "pg_temp";

/// A table's name as written.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct QualifiedName {
    pub schema: Option<String>,
    pub name: String,
}

impl QualifiedName {
    /// Reads a `regclass`: `name` or `schema.name`, in lower case unless quoted.
    pub fn parse(text: &str) -> Result<Self, SqlError> {
        let invalid = || SqlError::new(INVALID_NAME, format!("invalid name syntax: \"{text}\""));
        let tokens = tokenize(text).map_err(|_| invalid())?;
        let mut cursor = TokenCursor::new(text, &tokens);
        let (schema, name) =
            cursor.qualified().map_err(|error| if error.sqlstate == SYNTAX_ERROR { invalid() } else { error })?;
        cursor.expect_end().map_err(|_| invalid())?;
        Ok(Self { schema, name })
    }

    /// Like [`Self::parse`], for a name that a client of this database has written.
    pub fn parse_in(database: &str, text: &str) -> Result<Self, SqlError> {
        within_database(database, || Self::parse(text))
    }

    pub fn to_tree(&self) -> ast::ObjectName {
        self.schema.iter().chain([&self.name]).map(|part| ident(part)).collect::<Vec<_>>().into()
    }

    pub fn not_found(&self) -> SqlError {
        no_such_table(self.schema.as_deref(), &self.name)
    }
}

/// The name of an identifier, in lower case unless quoted.
pub fn identifier(name: &ast::Ident) -> String {
    if name.quote_style.is_some() { name.value.clone() } else { name.value.to_lowercase() }
}

/// The reverse of [`identifier`], with quotes only where PostgreSQL needs them.
pub fn ident(name: &str) -> ast::Ident {
    if quote_identifier(name) == name { ast::Ident::new(name) } else { ast::Ident::with_quote('"', name) }
}

/// `name`, `schema.name` or `database.schema.name`.
pub fn object_name(name: &ast::ObjectName) -> Result<QualifiedName, SqlError> {
    let parts: Option<Vec<String>> = name.0.iter().map(|part| part.as_ident().map(identifier)).collect();
    match parts.as_deref() {
        Some([table]) => Ok(QualifiedName { schema: None, name: table.clone() }),
        Some([schema, table]) => Ok(QualifiedName { schema: Some(schema.clone()), name: table.clone() }),
        Some([database, schema, table]) => {
            check_database(database).map(|()| QualifiedName { schema: Some(schema.clone()), name: table.clone() })
        }
        _ => Err(SqlError::new(SYNTAX_ERROR, format!("improper qualified name (too many dotted names): {name}"))),
    }
}

pub fn no_such_table(schema: Option<&str>, name: &str) -> SqlError {
    let full = schema.map_or_else(|| name.to_owned(), |schema| format!("{schema}.{name}"));
    SqlError::new(UNDEFINED_TABLE, format!("relation \"{full}\" does not exist"))
}

/// The name of a new relation. A temporary one lies in the schema `pg_temp`.
pub(crate) fn placed(name: QualifiedName, is_temporary: bool) -> Result<QualifiedName, SqlError> {
    match name.schema.as_deref() {
        _ if !is_temporary => Ok(name),
        None | Some(TEMPORARY) => Ok(QualifiedName { schema: Some(TEMPORARY.to_owned()), ..name }),
        Some(_) => {
            Err(SqlError::new(INVALID_TABLE_DEFINITION, "cannot create temporary relation in non-temporary schema"))
        }
    }
}
