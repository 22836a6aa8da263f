//! Prints expressions. An operand with an operator of its own gets parentheses, so precedence never decides.

use datafusion::common::ScalarValue;
use meridian_hyperfunctions::quote_identifier;

use super::citext::{operator_in, schema_of, schema_of_comparison};
use super::constants::{constant, quoted, type_name};
use super::{ColumnChange, PrintStyle, Printer, UNPRINTABLE};
use crate::casts::CastContext;
use crate::deeper;
use crate::registry::ComparisonOp;
use crate::tree::{
    BoundCase, BoundExpr, BoundQuery, ColumnRef, ConditionalKind, ExprKind, IsTest, OMITTED_BOUNDS, SublinkKind,
    collation_path,
};
use crate::types::{BoundRecord, ExprType};

impl<'a> Printer<'a> {
    pub(super) fn expr(&mut self, value: &'a BoundExpr) -> String {
        let value = self.styled(value);
        deeper(|| self.form(value))
    }

    fn form(&mut self, value: &'a BoundExpr) -> String {
        match &value.node {
            ExprKind::Column(column) => self.column(*column),
            ExprKind::Literal(text) => text.as_deref().map_or_else(|| "NULL".to_owned(), quoted),
            ExprKind::Constant(ScalarValue::Utf8(Some(path))) if self.relation_paths.contains(path) => quoted(path),
            ExprKind::Constant(scalar) => constant(scalar, value, self.style),
            ExprKind::Parameter(index) => format!("${}", index + 1),
            ExprKind::Call(call) => self.call(call),
            // A written `::text` would ask for a late lookup of the name.
            ExprKind::Cast(inner, _)
                if value.value_type.is_oid()
                    && inner.place.is_none()
                    && let ExprKind::Constant(ScalarValue::Utf8(Some(name))) = &inner.node =>
            {
                format!("{}::{}", quoted(name), type_name(value))
            }
            ExprKind::Cast(inner, _) => format!("{}::{}", self.atom(inner), type_name(value)),
            ExprKind::TryCast(inner) => format!("TRY_CAST({} AS {})", self.expr(inner), type_name(value)),
            ExprKind::Collate(inner, collation) => {
                format!("({} COLLATE {})", self.atom(inner), collation_path(collation))
            }
            ExprKind::And(terms) => self.joined(terms, " AND "),
            ExprKind::Or(terms) => self.joined(terms, " OR "),
            ExprKind::Not(inner) => format!("NOT {}", self.operand(inner)),
            ExprKind::Test(inner, test) => format!("{} IS {}", self.operand(inner), words_of(*test)),
            ExprKind::IsDistinct(pair) => self.joined(pair.as_slice(), " IS DISTINCT FROM "),
            ExprKind::Between { parts, is_symmetric }
                if let schema @ Some(_) = schema_of_comparison(parts.as_slice()) =>
            {
                let [value, low, high] = parts.each_ref().map(|part| self.operand(part));
                let [at_least, at_most] = [">=", "<="].map(|symbol| operator_in(schema, symbol));
                let within =
                    |low: &str, high: &str| format!("({value} {at_least} {low}) AND ({value} {at_most} {high})");
                if *is_symmetric {
                    format!("({}) OR ({})", within(&low, &high), within(&high, &low))
                } else {
                    within(&low, &high)
                }
            }
            ExprKind::Between { parts, is_symmetric } => {
                let order = if *is_symmetric { " SYMMETRIC" } else { "" };
                format!("{} BETWEEN{order} {}", self.operand(&parts[0]), self.joined(&parts[1..], " AND "))
            }
            ExprKind::In(all) if let schema @ Some(_) = schema_of_comparison(all) => {
                format!("{} {} ANY (ARRAY[{}])", self.operand(&all[0]), operator_in(schema, "="), self.list(&all[1..]))
            }
            ExprKind::In(all) => format!("{} IN ({})", self.operand(&all[0]), self.list(&all[1..])),
            ExprKind::Quantified { call, is_all } => {
                let (left, array) = (self.operand(&call.arguments[0]), self.expr(&call.arguments[1]));
                // A subquery by itself would stand for its rows.
                let is_query =
                    matches!(self.styled(&call.arguments[1]).node, ExprKind::Subquery(SublinkKind::Value, _));
                let cast = if is_query { format!("::{}", type_name(&call.arguments[1])) } else { String::new() };
                let operator = operator_in(schema_of(&call.function), &call.function.name);
                format!("{left} {operator} {} ({array}{cast})", quantifier(*is_all))
            }
            ExprKind::Case(case) => self.case(case),
            ExprKind::Choice(choice, values) => format!("{}({})", name_of(*choice), self.list(values)),
            ExprKind::Array(values) if values.is_empty() => format!("ARRAY[]::{}", type_name(value)),
            ExprKind::Array(values) => format!("ARRAY[{}]", self.list(values)),
            ExprKind::Row { fields, marker } => self.row(value, fields, marker.as_deref()),
            ExprKind::Field(record, position) => {
                let ExprType::Record(record_type) = &record.value_type else { return UNPRINTABLE.to_owned() };
                let name = self.field(record_type, *position);
                format!("({}).{}", self.expr(record), quote_identifier(&name))
            }
            ExprKind::Subscript(parts) => {
                let mut text = self.container(&parts[0]);
                text.extend(parts[1..].iter().map(|subscript| format!("[{}]", self.expr(subscript))));
                text
            }
            ExprKind::Slice(parts) => {
                let mut text = self.container(&parts[0]);
                for pair in parts[1..].as_chunks::<2>().0 {
                    let [first, last] = [0, 1].map(|end| self.slice_bound(&pair[end], OMITTED_BOUNDS[end]));
                    text += &format!("[{first}:{last}]");
                }
                text
            }
            ExprKind::Subquery(sublink, query) => self.subquery(sublink, query),
            ExprKind::Aggregate { up, index } => self.aggregate_at(*up, *index),
            ExprKind::Grouping(keys) => format!("GROUPING({})", self.list(keys)),
            ExprKind::Window(index) => self.window(&self.level(0).query.windows[*index]),
            ExprKind::Set(index) => self.expr(&self.level(0).query.sets[*index]),
        }
    }

    fn styled(&self, value: &'a BoundExpr) -> &'a BoundExpr {
        if self.style == PrintStyle::Terse { written(value) } else { value }
    }

    pub(super) fn list(&mut self, values: &'a [BoundExpr]) -> String {
        values.iter().map(|value| self.expr(value)).collect::<Vec<_>>().join(", ")
    }

    pub(super) fn joined(&mut self, operands: &'a [BoundExpr], operator: &str) -> String {
        operands.iter().map(|value| self.operand(value)).collect::<Vec<_>>().join(operator)
    }

    pub(super) fn operand(&mut self, value: &'a BoundExpr) -> String {
        let has_operator = match &self.styled(value).node {
            ExprKind::Call(call) => call.function.is_operator(),
            ExprKind::And(_)
            | ExprKind::Or(_)
            | ExprKind::Not(_)
            | ExprKind::Test(..)
            | ExprKind::IsDistinct(_)
            | ExprKind::In(_) => true,
            ExprKind::Between { .. }
            | ExprKind::Quantified { .. }
            | ExprKind::Subquery(SublinkKind::Quantified { .. }, _) => true,
            _ => false,
        };
        if has_operator { format!("({})", self.expr(value)) } else { self.expr(value) }
    }

    /// The operand of a cast.
    pub(super) fn atom(&mut self, value: &'a BoundExpr) -> String {
        let text = self.expr(value);
        let is_bare = matches!(value.node, ExprKind::Column(_)) || text.bytes().all(|letter| letter.is_ascii_digit());
        if is_bare { text } else { format!("({text})") }
    }

    fn slice_bound(&mut self, bound: &'a BoundExpr, omitted: i32) -> String {
        let is_omitted = matches!(&bound.node, ExprKind::Constant(value) if *value == ScalarValue::from(omitted));
        if is_omitted { String::new() } else { self.atom(bound) }
    }

    /// Without parentheses, further subscripts after those of an array would stand for further dimensions.
    fn container(&mut self, value: &'a BoundExpr) -> String {
        let is_bare = match &value.node {
            ExprKind::Subscript(parts) => parts[0].value_type.element().is_none(),
            node => matches!(node, ExprKind::Column(_)),
        };
        if is_bare { self.expr(value) } else { format!("({})", self.expr(value)) }
    }

    fn case(&mut self, case: &'a BoundCase) -> String {
        let mut text = "CASE".to_owned() + &self.clause(" ", case.operand.as_ref());
        for (when, then) in &case.branches {
            text += &format!(" WHEN {} THEN {}", self.expr(when), self.expr(then));
        }
        text + &self.clause(" ELSE ", case.otherwise.as_ref()) + " END"
    }

    fn row(&mut self, row: &BoundExpr, fields: &'a [BoundExpr], marker: Option<&BoundExpr>) -> String {
        if let Some(ExprKind::Column(ColumnRef { up, relation, .. })) = marker.map(|marker| &marker.node) {
            return quote_identifier(&self.level(*up).relations[*relation].alias);
        }
        let ExprType::Record(record) = &row.value_type else { return UNPRINTABLE.to_owned() };
        let text = format!("ROW({})", self.values_of_row(record, fields).join(", "));
        match record.name {
            Some(_) => format!("{text}::{}", type_name(row)),
            None if (1..).zip(&record.fields).all(|(number, field)| field.name == format!("f{number}")) => text,
            // The row of a join with an alias.
            None => format!("{text}{UNPRINTABLE}"),
        }
    }

    /// A row has NULL for each new column of its type, and no value for a dropped one.
    fn values_of_row(&mut self, record: &BoundRecord, values: &'a [BoundExpr]) -> Vec<String> {
        let naming = self.naming.filter(|naming| record.name.as_ref() == Some(naming.relation));
        let change = naming.map(|naming| naming.change);

        let mut texts = Vec::new();
        for (field, value) in record.fields.iter().zip(values) {
            match change {
                Some(ColumnChange::Add(added)) if added.contains(&field.name) => {}
                Some(ColumnChange::Drop(dropped)) if field.name == dropped => {}
                _ => texts.push(self.expr(value)),
            }
        }
        if let Some(ColumnChange::Add(added)) = change {
            texts.resize(texts.len() + added.len(), "NULL".to_owned());
        }
        texts
    }

    fn subquery(&mut self, sublink: &'a SublinkKind, query: &'a BoundQuery) -> String {
        let before = match sublink {
            SublinkKind::Value => String::new(),
            SublinkKind::Exists => "EXISTS ".to_owned(),
            SublinkKind::Array => "ARRAY".to_owned(),
            SublinkKind::Quantified { values, comparison, is_all } => {
                let left =
                    if let [only] = &values[..] { self.operand(only) } else { format!("({})", self.list(values)) };
                let schema = schema_of_comparison(values);
                match (comparison, is_all) {
                    (ComparisonOp::Eq, false) if schema.is_none() => format!("{left} IN "),
                    (ComparisonOp::NotEq, true) if schema.is_none() => format!("{left} NOT IN "),
                    _ => format!("{left} {} {} ", operator_in(schema, comparison.symbol()), quantifier(*is_all)),
                }
            }
        };
        format!("{before}({})", self.query(query))
    }
}

/// An expression without the conversions that its context has added.
pub(super) fn written(mut value: &BoundExpr) -> &BoundExpr {
    while let ExprKind::Cast(inner, CastContext::Implicit | CastContext::Assignment) = &value.node {
        value = inner;
    }
    value
}

fn quantifier(is_all: bool) -> &'static str {
    if is_all { "ALL" } else { "ANY" }
}

pub(super) fn words_of(test: IsTest) -> &'static str {
    match test {
        IsTest::Null => "NULL",
        IsTest::NotNull => "NOT NULL",
        IsTest::True => "TRUE",
        IsTest::NotTrue => "NOT TRUE",
        IsTest::False => "FALSE",
        IsTest::NotFalse => "NOT FALSE",
    }
}

pub(super) fn name_of(choice: ConditionalKind) -> &'static str {
    match choice {
        ConditionalKind::Coalesce => "COALESCE",
        ConditionalKind::Greatest => "GREATEST",
        ConditionalKind::Least => "LEAST",
        ConditionalKind::NullIf => "NULLIF",
    }
}
