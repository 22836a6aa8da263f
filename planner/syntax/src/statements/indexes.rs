//! The text in which the catalog keeps an index that is not unique: all of CREATE INDEX that follows USING.

use meridian_hyperfunctions::quote_identifier;
use meridian_planner_base::error::SqlError;
use sqlparser::ast;

use crate::grammar::SqlGrammar;
use crate::name::identifier;
pub use crate::parts::constraints::{IndexPart, IndexShape};
use crate::printing::sql_text;
use crate::tokens::tokenize;
use crate::trees::{bare, parse_sql};

impl IndexShape<ast::Expr> {
    pub(crate) fn of_statement(create: &ast::CreateIndex) -> Self {
        let ast::CreateIndex {
            using,
            columns,
            include,
            predicate,
            name: _,
            table_name: _,
            unique,
            concurrently: _,
            r#async: _,
            if_not_exists: _,
            nulls_distinct: _,
            with: _,
            index_options: _,
            alter_options: _,
        } = create;
        let part = |part: &ast::IndexColumn| {
            let ast::IndexColumn { column: ast::OrderByExpr { expr, options, with_fill: _ }, operator_class } = part;
            let ast::OrderByOptions { sort, nulls_first } = options;
            let is_descending = *sort == Some(ast::OrderBySort::Desc);
            IndexPart {
                // The error for a duplicate shows the parentheses of a key's expression.
                value: if *unique { expr.clone() } else { bare(expr) },
                column: plain_column(part),
                class: operator_class.as_ref().and_then(|name| name.0.last()?.as_ident().map(identifier)),
                is_descending,
                nulls_first: nulls_first.unwrap_or(is_descending),
            }
        };
        Self {
            method: using.as_ref().map_or_else(|| "btree".to_owned(), |using| using.to_string().to_lowercase()),
            parts: columns.iter().map(part).collect(),
            included: include.iter().map(identifier).collect(),
            condition: predicate.as_ref().map(bare),
        }
    }

    pub fn printed(&self, print: &dyn Fn(&ast::Expr) -> Result<String, SqlError>) -> Result<IndexShape, SqlError> {
        let part = |IndexPart { value, column, class, is_descending, nulls_first }| {
            print(&value).map(|value| IndexPart { value, column, class, is_descending, nulls_first })
        };
        Ok(IndexShape {
            method: self.method.clone(),
            parts: self.parts.iter().cloned().map(part).collect::<Result<_, _>>()?,
            included: self.included.clone(),
            condition: self.condition.as_ref().map(print).transpose()?,
        })
    }
}

impl IndexShape {
    /// `None` for a text of an older release that is no valid SQL.
    pub fn parse(text: &str) -> Option<Self> {
        let text = format!("CREATE INDEX ON t USING {text}");
        match SqlGrammar::Legacy.apply(|| parse_sql(&text, &tokenize(&text)?)).ok()? {
            ast::Statement::CreateIndex(create) => {
                IndexShape::of_statement(&create).printed(&|value| Ok(sql_text(value))).ok()
            }
            _ => None,
        }
    }

    /// The text, with the given spellings of each part's value and of the condition.
    pub fn text(&self, value: impl Fn(&IndexPart) -> String, condition: impl Fn(&str) -> String) -> String {
        let part = |part: &IndexPart| {
            let order = match (part.is_descending, part.nulls_first) {
                (false, false) => "",
                (false, true) => " NULLS FIRST",
                (true, true) => " DESC",
                (true, false) => " DESC NULLS LAST",
            };
            let class = part.class.as_ref().map(|class| format!(" {}", quote_identifier(class))).unwrap_or_default();
            format!("{}{class}{order}", value(part))
        };
        let mut text = format!("{} ({})", self.method, self.parts.iter().map(part).collect::<Vec<_>>().join(", "));
        if !self.included.is_empty() {
            let names: Vec<_> = self.included.iter().map(|name| quote_identifier(name)).collect();
            text += &format!(" INCLUDE ({})", names.join(", "));
        }
        text.extend(self.condition.as_deref().map(|text| format!(" WHERE {}", condition(text))));
        text
    }

    pub fn stored(&self) -> String {
        let value = |part: &IndexPart| match part.column {
            Some(_) => part.value.clone(),
            None => format!("({})", part.value),
        };
        self.text(value, |condition| format!("({condition})"))
    }
}

pub(crate) fn plain_column(column: &ast::IndexColumn) -> Option<String> {
    match &column.column.expr {
        ast::Expr::Identifier(name) => Some(identifier(name)),
        ast::Expr::Collate { expr, collation: _ } if let ast::Expr::Identifier(name) = expr.as_ref() => {
            Some(identifier(name))
        }
        _ => None,
    }
}
