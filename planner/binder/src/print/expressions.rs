//! Prints expressions. An operand with an operator of its own gets parentheses, so precedence never decides.

use datafusion::common::ScalarValue;
use meridian_hyperfunctions::quote_identifier;

use super::constants::{constant, quoted, type_name};
use super::{Printer, Style, UNPRINTABLE};
use crate::casts::Context;
use crate::deeper;
use crate::registry::Comparison;
use crate::tree::{Case, Choice, ColumnRef, Expr, Node, Query, Sublink, Test};
use crate::types::Type;

impl<'a> Printer<'a> {
    pub(super) fn expr(&mut self, value: &'a Expr) -> String {
        let value = self.styled(value);
        deeper(|| self.form(value))
    }

    fn form(&mut self, value: &'a Expr) -> String {
        match &value.node {
            Node::Column(column) => self.column(*column),
            Node::Literal(text) => text.as_deref().map_or_else(|| "NULL".to_owned(), quoted),
            Node::Constant(ScalarValue::Utf8(Some(path))) if self.relation_paths.contains(path) => quoted(path),
            Node::Constant(scalar) => constant(scalar, value, self.style),
            Node::Parameter(index) => format!("${}", index + 1),
            Node::Call(call) => self.call(call),
            // A written `::text` would ask for a late lookup of the name.
            Node::Cast(inner, _)
                if value.of.is_oid()
                    && inner.place.is_none()
                    && let Node::Constant(ScalarValue::Utf8(Some(name))) = &inner.node =>
            {
                format!("{}::{}", quoted(name), type_name(value))
            }
            Node::Cast(inner, _) => format!("{}::{}", self.atom(inner), type_name(value)),
            Node::TryCast(inner) => format!("TRY_CAST({} AS {})", self.expr(inner), type_name(value)),
            Node::And(terms) => self.joined(terms, " AND "),
            Node::Or(terms) => self.joined(terms, " OR "),
            Node::Not(inner) => format!("NOT {}", self.operand(inner)),
            Node::Test(inner, test) => format!("{} IS {}", self.operand(inner), words_of(*test)),
            Node::IsDistinct(pair) => self.joined(pair.as_slice(), " IS DISTINCT FROM "),
            Node::Between { parts, is_symmetric } => {
                let order = if *is_symmetric { " SYMMETRIC" } else { "" };
                format!("{} BETWEEN{order} {}", self.operand(&parts[0]), self.joined(&parts[1..], " AND "))
            }
            Node::In(all) => format!("{} IN ({})", self.operand(&all[0]), self.list(&all[1..])),
            Node::Quantified { call, is_all } => {
                let (left, array) = (self.operand(&call.arguments[0]), self.expr(&call.arguments[1]));
                // A subquery by itself would stand for its rows.
                let is_query = matches!(self.styled(&call.arguments[1]).node, Node::Subquery(Sublink::Value, _));
                let cast = if is_query { format!("::{}", type_name(&call.arguments[1])) } else { String::new() };
                format!("{left} {} {} ({array}{cast})", call.function.name, quantifier(*is_all))
            }
            Node::Case(case) => self.case(case),
            Node::Choice(choice, values) => format!("{}({})", name_of(*choice), self.list(values)),
            Node::Array(values) if values.is_empty() => format!("ARRAY[]::{}", type_name(value)),
            Node::Array(values) => format!("ARRAY[{}]", self.list(values)),
            Node::Row { fields, marker } => self.row(value, fields, marker.as_deref()),
            Node::Field(record, position) => {
                let Type::Record(of) = &record.of else { return UNPRINTABLE.to_owned() };
                let name = self.field(of, *position);
                format!("({}).{}", self.expr(record), quote_identifier(&name))
            }
            Node::Subscript(pair) => format!("{}[{}]", self.container(&pair[0]), self.expr(&pair[1])),
            Node::Slice(parts) => {
                format!("{}[{}:{}]", self.container(&parts[0]), self.atom(&parts[1]), self.atom(&parts[2]))
            }
            Node::Subquery(sublink, query) => self.subquery(sublink, query),
            Node::Aggregate { up, index } => self.aggregate_at(*up, *index),
            Node::Grouping(keys) => format!("GROUPING({})", self.list(keys)),
            Node::Window(index) => self.window(&self.level(0).query.windows[*index]),
            Node::Set(index) => self.expr(&self.level(0).query.sets[*index]),
        }
    }

    fn styled(&self, value: &'a Expr) -> &'a Expr {
        if self.style == Style::Terse { written(value) } else { value }
    }

    pub(super) fn list(&mut self, values: &'a [Expr]) -> String {
        values.iter().map(|value| self.expr(value)).collect::<Vec<_>>().join(", ")
    }

    pub(super) fn joined(&mut self, operands: &'a [Expr], operator: &str) -> String {
        operands.iter().map(|value| self.operand(value)).collect::<Vec<_>>().join(operator)
    }

    pub(super) fn operand(&mut self, value: &'a Expr) -> String {
        let has_operator = match &self.styled(value).node {
            Node::Call(call) => call.function.is_operator(),
            Node::And(_) | Node::Or(_) | Node::Not(_) | Node::Test(..) | Node::IsDistinct(_) | Node::In(_) => true,
            Node::Between { .. } | Node::Quantified { .. } | Node::Subquery(Sublink::Quantified { .. }, _) => true,
            _ => false,
        };
        if has_operator { format!("({})", self.expr(value)) } else { self.expr(value) }
    }

    /// The operand of a cast.
    pub(super) fn atom(&mut self, value: &'a Expr) -> String {
        let text = self.expr(value);
        let is_bare = matches!(value.node, Node::Column(_)) || text.bytes().all(|letter| letter.is_ascii_digit());
        if is_bare { text } else { format!("({text})") }
    }

    fn container(&mut self, value: &'a Expr) -> String {
        let is_bare = matches!(value.node, Node::Column(_) | Node::Subscript(_) | Node::Slice(_));
        if is_bare { self.expr(value) } else { format!("({})", self.expr(value)) }
    }

    fn case(&mut self, case: &'a Case) -> String {
        let mut text = "CASE".to_owned() + &self.clause(" ", case.operand.as_ref());
        for (when, then) in &case.branches {
            text += &format!(" WHEN {} THEN {}", self.expr(when), self.expr(then));
        }
        text + &self.clause(" ELSE ", case.otherwise.as_ref()) + " END"
    }

    fn row(&mut self, row: &Expr, fields: &'a [Expr], marker: Option<&Expr>) -> String {
        if let Some(Node::Column(ColumnRef { up, relation, .. })) = marker.map(|marker| &marker.node) {
            return quote_identifier(&self.level(*up).relations[*relation].alias);
        }
        let (text, Type::Record(record)) = (format!("ROW({})", self.list(fields)), &row.of) else {
            return UNPRINTABLE.to_owned();
        };
        match record.name {
            Some(_) => format!("{text}::{}", type_name(row)),
            None if (1..).zip(&record.fields).all(|(number, field)| field.name == format!("f{number}")) => text,
            // The row of a join with an alias.
            None => format!("{text}{UNPRINTABLE}"),
        }
    }

    fn subquery(&mut self, sublink: &'a Sublink, query: &'a Query) -> String {
        let before = match sublink {
            Sublink::Value => String::new(),
            Sublink::Exists => "EXISTS ".to_owned(),
            Sublink::Array => "ARRAY".to_owned(),
            Sublink::Quantified { values, comparison, is_all } => {
                let left =
                    if let [only] = &values[..] { self.operand(only) } else { format!("({})", self.list(values)) };
                match (comparison, is_all) {
                    (Comparison::Eq, false) => format!("{left} IN "),
                    (Comparison::NotEq, true) => format!("{left} NOT IN "),
                    _ => format!("{left} {} {} ", comparison.symbol(), quantifier(*is_all)),
                }
            }
        };
        format!("{before}({})", self.query(query))
    }
}

/// An expression without the conversions that its context has added.
pub(super) fn written(mut value: &Expr) -> &Expr {
    while let Node::Cast(inner, Context::Implicit | Context::Assignment) = &value.node {
        value = inner;
    }
    value
}

fn quantifier(is_all: bool) -> &'static str {
    if is_all { "ALL" } else { "ANY" }
}

pub(super) fn words_of(test: Test) -> &'static str {
    match test {
        Test::Null => "NULL",
        Test::NotNull => "NOT NULL",
        Test::True => "TRUE",
        Test::NotTrue => "NOT TRUE",
        Test::False => "FALSE",
        Test::NotFalse => "NOT FALSE",
    }
}

pub(super) fn name_of(choice: Choice) -> &'static str {
    match choice {
        Choice::Coalesce => "COALESCE",
        Choice::Greatest => "GREATEST",
        Choice::Least => "LEAST",
        Choice::NullIf => "NULLIF",
    }
}
