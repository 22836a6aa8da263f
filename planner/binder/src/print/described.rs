//! Prints an expression over a table's row as PostgreSQL's `pg_get_expr` does. Migration tools compare the output with
//! their models, and parse it with patterns.

use datafusion::common::ScalarValue;
use meridian_hyperfunctions::quote_identifier;

use super::calls::{BARE, KEYWORDS};
use super::constants::{quoted, relation_constants, text_of};
use super::expressions::{name_of, words_of, written};
use super::path;
use crate::casts::Context;
use crate::deeper;
use crate::registry::Implementation;
use crate::tree::{Call, Case, Expr, Node, Query};
use crate::types::{Category, Type};

pub struct Describer<'a> {
    /// A query of `bind_values` with one target, over at most one given row.
    pub query: &'a Query,
    /// Whether parentheses are left out where precedence makes them needless.
    pub is_pretty: bool,
    /// Whether the routines of a schema are found without its name.
    pub is_searched: &'a dyn Fn(&str) -> bool,
}

impl Describer<'_> {
    /// `None` if a part of the expression has no such form here.
    #[must_use]
    pub fn describe(&self) -> Option<String> {
        self.expr(written(self.query.targets.first()?))
    }

    fn expr(&self, value: &Expr) -> Option<String> {
        let text = deeper(|| self.form(value))?;
        Some(if has_operator(value) && !self.is_pretty { format!("({text})") } else { text })
    }

    fn form(&self, value: &Expr) -> Option<String> {
        Some(match &value.node {
            Node::Column(column) => quote_identifier(&self.query.relations.first()?.columns.get(column.position)?.name),
            Node::Literal(None) => format!("NULL::{}", type_name(value)?),
            // The name in `nextval('s')` is a text in the tree, and a written `::text` would ask for a late lookup.
            Node::Constant(ScalarValue::Utf8(Some(name))) if self.names_relation(value) => {
                format!("{}::regclass", quoted(name))
            }
            Node::Constant(scalar) => constant(scalar, value)?,
            Node::Cast(inner, _) => self.cast(inner, value)?,
            Node::Call(call) => self.call(call, value)?,
            Node::And(terms) => self.joined(terms, " AND ", value)?,
            Node::Or(terms) => self.joined(terms, " OR ", value)?,
            Node::Not(inner) => match &inner.node {
                Node::In(all) => self.listed(all, "<> ALL", value)?,
                _ => format!("NOT {}", self.operand(inner, value)?),
            },
            Node::Test(inner, test) => format!("{} IS {}", self.operand(inner, value)?, words_of(*test)),
            Node::IsDistinct(pair) => self.joined(pair.as_slice(), " IS DISTINCT FROM ", value)?,
            Node::In(all) => self.listed(all, "= ANY", value)?,
            Node::Quantified { call, is_all } => {
                let [left, array] = call.arguments.as_slice() else { return None };
                let word = if *is_all { "ALL" } else { "ANY" };
                format!("{} {} {word} ({})", self.operand(left, value)?, call.function.name, self.expr(array)?)
            }
            Node::Case(case) => self.case(case)?,
            Node::Choice(choice, values) => format!("{}({})", name_of(*choice), self.list(values)?),
            Node::Array(values) if values.is_empty() => format!("ARRAY[]::{}", type_name(value)?),
            Node::Array(values) => format!("ARRAY[{}]", self.list(values)?),
            Node::Subscript(pair) if matches!(pair[0].node, Node::Column(_)) => {
                format!("{}[{}]", self.expr(&pair[0])?, self.expr(written(&pair[1]))?)
            }
            _ => return None,
        })
    }

    fn names_relation(&self, constant: &Expr) -> bool {
        relation_constants(self.query).iter().any(|(place, _)| Some(*place) == constant.place)
    }

    fn list(&self, values: &[Expr]) -> Option<String> {
        Some(values.iter().map(|value| self.expr(value)).collect::<Option<Vec<_>>>()?.join(", "))
    }

    fn joined(&self, operands: &[Expr], operator: &str, parent: &Expr) -> Option<String> {
        Some(operands.iter().map(|value| self.operand(value, parent)).collect::<Option<Vec<_>>>()?.join(operator))
    }

    fn operand(&self, value: &Expr, parent: &Expr) -> Option<String> {
        let text = self.expr(value)?;
        Some(if self.is_pretty && !binds_tighter(value, parent) { format!("({text})") } else { text })
    }

    fn cast(&self, inner: &Expr, cast: &Expr) -> Option<String> {
        match &inner.node {
            // The binder reads a literal before it applies a typmod, and leaves some literals as strings for the plan.
            Node::Constant(scalar) if inner.of == cast.of || (inner.of == Type::Text && inner.place.is_none()) => {
                let text = if scalar.is_null() { "NULL".to_owned() } else { quoted(&text_of(scalar, inner)?) };
                Some(format!("{text}::{}", type_name(cast)?))
            }
            Node::Array(values) if values.is_empty() => Some(format!("ARRAY[]::{}", type_name(cast)?)),
            _ if self.is_pretty => Some(format!("{}::{}", self.operand(inner, cast)?, type_name(cast)?)),
            _ => Some(format!("({})::{}", self.expr(inner)?, type_name(cast)?)),
        }
    }

    fn call(&self, call: &Call, value: &Expr) -> Option<String> {
        let (name, schema) = (call.function.name.as_str(), call.function.schema.as_deref());
        let skips = call.places.iter().enumerate().any(|(index, place)| *place > index);
        Some(match call.arguments.as_slice() {
            _ if call.function.array_parameter().is_some() => return None,
            _ if skips || matches!(call.function.implementation, Implementation::Domain(_)) => return None,
            [only] if call.function.is_operator() => format!("{name} {}", self.operand(only, value)?),
            [left, right] if call.function.is_operator() => {
                let (left, right) = (unwidened(left), unwidened(right));
                format!("{} {name} {}", self.operand(left, value)?, self.operand(right, value)?)
            }
            [] if schema.is_none() && BARE.split(' ').any(|word| word == name) => name.to_uppercase(),
            _ if schema.is_none() && KEYWORDS.contains(&name) => return None,
            all => format!("{}({})", path(schema.filter(|schema| !(self.is_searched)(schema)), name), self.list(all)?),
        })
    }

    /// IN is a comparison with an array, which is converted as a whole.
    fn listed(&self, all: &[Expr], comparison: &str, parent: &Expr) -> Option<String> {
        let (value, items) = all.split_first()?;
        let as_varchar = |item: &Expr| match &item.node {
            Node::Cast(inner, Context::Implicit) if inner.of == Type::Varchar => Some(Expr::clone(inner)),
            _ => None,
        };
        let array = match items.iter().map(as_varchar).collect::<Option<Vec<_>>>() {
            Some(items) if self.is_pretty => format!("ARRAY[{}]::text[]", self.list(&items)?),
            Some(items) => format!("(ARRAY[{}])::text[]", self.list(&items)?),
            None => format!("ARRAY[{}]", self.list(items)?),
        };
        Some(format!("{} {comparison} ({array})", self.operand(value, parent)?))
    }

    fn case(&self, case: &Case) -> Option<String> {
        let mut text = "\nCASE".to_owned();
        if let Some(operand) = &case.operand {
            text += &format!(" {}", self.expr(operand)?);
        }
        for (when, then) in &case.branches {
            text += &format!("\n    WHEN {} THEN {}", self.expr(when)?, self.expr(then)?);
        }
        let otherwise = match &case.otherwise {
            Some(otherwise) => self.expr(otherwise)?,
            None => format!("NULL::{}", type_name(&case.branches.first()?.1)?),
        };
        Some(format!("{text}\n    ELSE {otherwise}\nEND"))
    }
}

fn constant(scalar: &ScalarValue, value: &Expr) -> Option<String> {
    if scalar.is_null() {
        return Some(format!("NULL::{}", type_name(value)?));
    }
    let text = text_of(scalar, value)?;
    let is_digits = text.bytes().all(|letter| letter.is_ascii_digit() || letter == b'.');
    Some(match (&value.of, scalar) {
        (Type::Bool, ScalarValue::Boolean(Some(flag))) => flag.to_string(),
        (Type::Int4, _) if is_digits => text,
        (Type::Numeric, _) if is_digits && text.contains('.') && value.typmod.is_none() => text,
        _ => format!("{}::{}", quoted(&text), type_name(value)?),
    })
}

fn type_name(value: &Expr) -> Option<String> {
    match value.of.innermost() {
        Type::Unknown | Type::Record(_) | Type::Foreign(_) => None,
        Type::Char if value.typmod.is_none() => Some(value.of.to_string().replace("character", "bpchar")),
        _ => Some(value.of.shown(value.typmod)),
    }
}

/// PostgreSQL has operators between integers of different widths, and likewise for floats and times.
fn unwidened(value: &Expr) -> &Expr {
    let Node::Cast(inner, Context::Implicit) = &value.node else { return value };
    let (from, to) = (&inner.of, &value.of);
    let are_times = [from, to].iter().all(|of| matches!(of, Type::Date | Type::Timestamp | Type::Timestamptz));
    if (from.is_integer() && to.is_integer()) || (from.is_float() && to.is_float()) || are_times {
        inner
    } else {
        value
    }
}

fn has_operator(value: &Expr) -> bool {
    match &value.node {
        Node::Call(call) => call.function.is_operator(),
        Node::And(_) | Node::Or(_) | Node::Not(_) | Node::Test(..) | Node::IsDistinct(_) | Node::In(_) => true,
        Node::Quantified { .. } => true,
        _ => false,
    }
}

/// Whether the pretty form of an operand needs no parentheses.
fn binds_tighter(value: &Expr, parent: &Expr) -> bool {
    let is_listed = |of: &Expr| matches!(&of.node, Node::Not(inner) if matches!(inner.node, Node::In(_)));
    let is_logical = matches!(parent.node, Node::And(_) | Node::Or(_) | Node::Not(_)) && !is_listed(parent);
    match &value.node {
        // A conversion through text is not a call, and counts as its operand.
        Node::Cast(inner, _) if [inner.of.category(), value.of.category()].contains(&Category::String) => {
            !has_operator(inner)
        }
        _ if !has_operator(value) => true,
        _ if is_listed(value) => false,
        Node::In(_) | Node::Quantified { .. } => false,
        Node::Or(_) => matches!(parent.node, Node::Or(_)),
        Node::And(_) | Node::Not(_) => matches!(parent.node, Node::And(_) | Node::Or(_)),
        _ => match (rank(value), rank(parent)) {
            (Some((own, _)), Some((outer, left))) => own > outer || (own == outer && std::ptr::eq(left, value)),
            _ => is_logical,
        },
    }
}

/// The precedence of an arithmetic operator, and its left operand.
fn rank(value: &Expr) -> Option<(u8, &Expr)> {
    let Node::Call(call) = &value.node else { return None };
    match (call.function.name.as_str(), call.arguments.as_slice()) {
        ("+" | "-", [left, _]) => Some((1, unwidened(left))),
        ("*" | "/" | "%", [left, _]) => Some((2, unwidened(left))),
        _ => None,
    }
}
