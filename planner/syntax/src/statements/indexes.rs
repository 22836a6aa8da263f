//! The text in which the catalog keeps an index that is not unique: all of CREATE INDEX that follows USING.

use meridian_hyperfunctions::quote_identifier;
use sqlparser::ast;

use crate::name::identifier;
use crate::tokens::tokenize;
use crate::trees::{bare_text, parse_sql};

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct IndexShape {
    pub method: String,
    pub parts: Vec<IndexPart>,
    /// The columns of INCLUDE.
    pub included: Vec<String>,
    pub condition: Option<String>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct IndexPart {
    /// SQL text of the column or the expression.
    pub value: String,
    /// `None` for an expression.
    pub column: Option<String>,
    /// The operator class, if the statement names one.
    pub class: Option<String>,
    pub is_descending: bool,
    pub nulls_first: bool,
}

impl IndexShape {
    pub(crate) fn of_statement(create: &ast::CreateIndex) -> Self {
        let part = |part: &ast::IndexColumn| {
            let is_descending = part.column.options.sort == Some(ast::OrderBySort::Desc);
            IndexPart {
                value: bare_text(&part.column.expr),
                column: plain_column(part),
                class: part.operator_class.as_ref().and_then(|name| name.0.last()?.as_ident().map(identifier)),
                is_descending,
                nulls_first: part.column.options.nulls_first.unwrap_or(is_descending),
            }
        };
        Self {
            method: create.using.as_ref().map_or_else(|| "btree".to_owned(), |using| using.to_string().to_lowercase()),
            parts: create.columns.iter().map(part).collect(),
            included: create.include.iter().map(identifier).collect(),
            condition: create.predicate.as_ref().map(bare_text),
        }
    }

    /// `None` for a text of an older release that is no valid SQL.
    pub fn parse(text: &str) -> Option<Self> {
        let text = format!("CREATE INDEX ON t USING {text}");
        match parse_sql(&text, &tokenize(&text).ok()?).ok()? {
            ast::Statement::CreateIndex(create) => Some(Self::of_statement(&create)),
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

    pub(crate) fn stored(&self) -> String {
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
        _ => None,
    }
}
