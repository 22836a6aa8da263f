//! Prints an expression over a table's row as PostgreSQL's `pg_get_expr` does. Migration tools compare the output with
//! their models, and parse it with patterns.

use datafusion::common::ScalarValue;
use meridian_hyperfunctions::quote_identifier;

use super::calls::{BARE, KEYWORDS};
use super::citext::{SCHEMA, operator_in, schema_of, schema_of_comparison};
use super::constants::{quoted, relation_constants, text_of};
use super::expressions::{name_of, words_of, written};
use super::path;
use crate::casts::CastContext;
use crate::deeper;
use crate::registry::FunctionImpl;
use crate::tree::{BoundCase, BoundExpr, BoundQuery, ExprKind, ResolvedCall, collation_path};
use crate::types::{CITEXT, ExprType, TypeCategory};

pub struct ExprDeparser<'a> {
    /// A query of `bind_values` with one target, over one given row at most, or over a trigger's two.
    pub query: &'a BoundQuery,
    /// Whether parentheses are left out where precedence makes them needless.
    pub is_pretty: bool,
    /// Whether the routines of a schema are found without its name.
    pub is_searched: &'a dyn Fn(&str) -> bool,
}

impl ExprDeparser<'_> {
    /// `None` if a part of the expression has no such form here.
    #[must_use]
    pub fn describe(&self) -> Option<String> {
        self.expr(written(self.query.targets.first()?))
    }

    fn expr(&self, value: &BoundExpr) -> Option<String> {
        let text = deeper(|| self.form(value))?;
        Some(if has_operator(value) && !self.is_pretty { format!("({text})") } else { text })
    }

    fn form(&self, value: &BoundExpr) -> Option<String> {
        Some(match &value.node {
            ExprKind::Column(column) if let [row] = self.query.relations.as_slice() => {
                quote_identifier(&row.columns.get(column.position)?.name)
            }
            ExprKind::Column(column) => {
                let row = self.query.relations.get(column.relation)?;
                format!("{}.{}", row.alias, quote_identifier(&row.columns.get(column.position)?.name))
            }
            ExprKind::Literal(None) => format!("NULL::{}", self.type_name(value)?),
            // The name in `nextval('s')` is a text in the tree, and a written `::text` would ask for a late lookup.
            ExprKind::Constant(ScalarValue::Utf8(Some(name))) if self.names_relation(value) => {
                format!("{}::regclass", quoted(name))
            }
            ExprKind::Constant(scalar) => self.constant(scalar, value)?,
            ExprKind::Cast(inner, _) => self.cast(inner, value)?,
            ExprKind::Collate(inner, collation) => {
                let is_searched = (self.is_searched)(&collation.namespace);
                let name = if is_searched { quote_identifier(&collation.name) } else { collation_path(collation) };
                format!("{} COLLATE {name}", self.operand(inner, value)?)
            }
            ExprKind::Call(call) => self.call(call, value)?,
            ExprKind::And(terms) => self.joined(terms, " AND ", value)?,
            ExprKind::Or(terms) => self.joined(terms, " OR ", value)?,
            ExprKind::Not(inner) => match &inner.node {
                ExprKind::In(all) => self.listed(all, ["<>", "ALL"], value)?,
                _ => format!("NOT {}", self.operand(inner, value)?),
            },
            ExprKind::Test(inner, test) => format!("{} IS {}", self.operand(inner, value)?, words_of(*test)),
            ExprKind::IsDistinct(pair) => self.joined(pair.as_slice(), " IS DISTINCT FROM ", value)?,
            ExprKind::In(all) => self.listed(all, ["=", "ANY"], value)?,
            ExprKind::Quantified { call, is_all } => {
                let [left, array] = call.arguments.as_slice() else { return None };
                let word = if *is_all { "ALL" } else { "ANY" };
                let operator = operator_in(self.unless_searched(schema_of(&call.function)), &call.function.name);
                format!("{} {operator} {word} ({})", self.operand(left, value)?, self.expr(array)?)
            }
            ExprKind::Case(case) => self.case(case)?,
            ExprKind::Choice(choice, values) => format!("{}({})", name_of(*choice), self.list(values)?),
            ExprKind::Array(values) if values.is_empty() => format!("ARRAY[]::{}", self.type_name(value)?),
            ExprKind::Array(values) => format!("ARRAY[{}]", self.list(values)?),
            ExprKind::Subscript(parts) if matches!(parts[0].node, ExprKind::Column(_)) => {
                let mut text = self.expr(&parts[0])?;
                for subscript in &parts[1..] {
                    text += &format!("[{}]", self.expr(written(subscript))?);
                }
                text
            }
            _ => return None,
        })
    }

    fn unless_searched<'s>(&self, schema: Option<&'s str>) -> Option<&'s str> {
        schema.filter(|schema| !(self.is_searched)(schema))
    }

    fn names_relation(&self, constant: &BoundExpr) -> bool {
        relation_constants(self.query).iter().any(|(place, _)| Some(*place) == constant.place)
    }

    fn list(&self, values: &[BoundExpr]) -> Option<String> {
        Some(values.iter().map(|value| self.expr(value)).collect::<Option<Vec<_>>>()?.join(", "))
    }

    fn joined(&self, operands: &[BoundExpr], operator: &str, parent: &BoundExpr) -> Option<String> {
        Some(operands.iter().map(|value| self.operand(value, parent)).collect::<Option<Vec<_>>>()?.join(operator))
    }

    fn operand(&self, value: &BoundExpr, parent: &BoundExpr) -> Option<String> {
        let text = self.expr(value)?;
        Some(if self.is_pretty && !binds_tighter(value, parent) { format!("({text})") } else { text })
    }

    fn cast(&self, inner: &BoundExpr, cast: &BoundExpr) -> Option<String> {
        match &inner.node {
            // The binder reads a literal before it applies a typmod, and leaves some literals as strings for the plan.
            ExprKind::Constant(scalar)
                if inner.value_type == cast.value_type
                    || (inner.value_type == ExprType::Text && inner.place.is_none()) =>
            {
                let text = if scalar.is_null() { "NULL".to_owned() } else { quoted(&text_of(scalar, inner)?) };
                Some(format!("{text}::{}", self.type_name(cast)?))
            }
            ExprKind::Array(values) if values.is_empty() => Some(format!("ARRAY[]::{}", self.type_name(cast)?)),
            _ if self.is_pretty => Some(format!("{}::{}", self.operand(inner, cast)?, self.type_name(cast)?)),
            _ => Some(format!("({})::{}", self.expr(inner)?, self.type_name(cast)?)),
        }
    }

    fn call(&self, call: &ResolvedCall, value: &BoundExpr) -> Option<String> {
        let (name, schema) = (call.function.name.as_str(), call.function.schema.as_deref());
        let shown_schema = self.unless_searched(schema_of(&call.function));
        let skips = call.places.iter().enumerate().any(|(index, place)| *place > index);
        Some(match call.arguments.as_slice() {
            _ if call.function.array_parameter().is_some() => return None,
            _ if skips || matches!(call.function.implementation, FunctionImpl::Domain(_)) => return None,
            [only] if call.function.is_operator() => format!("{name} {}", self.operand(only, value)?),
            [left, right] if call.function.is_operator() => {
                let (left, right) = (unwidened(left), unwidened(right));
                let operator = operator_in(shown_schema, name);
                format!("{} {operator} {}", self.operand(left, value)?, self.operand(right, value)?)
            }
            [] if schema.is_none() && BARE.split(' ').any(|word| word == name) => name.to_uppercase(),
            _ if schema.is_none() && KEYWORDS.contains(&name) => return None,
            all => format!("{}({})", path(shown_schema, name), self.list(all)?),
        })
    }

    /// IN is a comparison with an array, which is converted as a whole.
    fn listed(&self, all: &[BoundExpr], [symbol, word]: [&str; 2], parent: &BoundExpr) -> Option<String> {
        let (value, items) = all.split_first()?;
        let as_varchar = |item: &BoundExpr| match &item.node {
            ExprKind::Cast(inner, CastContext::Implicit) if inner.value_type == ExprType::Varchar => {
                Some(BoundExpr::clone(inner))
            }
            _ => None,
        };
        let array = match items.iter().map(as_varchar).collect::<Option<Vec<_>>>() {
            Some(items) if self.is_pretty => format!("ARRAY[{}]::text[]", self.list(&items)?),
            Some(items) => format!("(ARRAY[{}])::text[]", self.list(&items)?),
            None => format!("ARRAY[{}]", self.list(items)?),
        };
        let operator = operator_in(self.unless_searched(schema_of_comparison(all)), symbol);
        Some(format!("{} {operator} {word} ({array})", self.operand(value, parent)?))
    }

    fn case(&self, case: &BoundCase) -> Option<String> {
        let mut text = "\nCASE".to_owned();
        if let Some(operand) = &case.operand {
            text += &format!(" {}", self.expr(operand)?);
        }
        for (when, then) in &case.branches {
            text += &format!("\n    WHEN {} THEN {}", self.expr(when)?, self.expr(then)?);
        }
        let otherwise = match &case.otherwise {
            Some(otherwise) => self.expr(otherwise)?,
            None => format!("NULL::{}", self.type_name(&case.branches.first()?.1)?),
        };
        Some(format!("{text}\n    ELSE {otherwise}\nEND"))
    }

    fn constant(&self, scalar: &ScalarValue, value: &BoundExpr) -> Option<String> {
        if scalar.is_null() {
            return Some(format!("NULL::{}", self.type_name(value)?));
        }
        let text = text_of(scalar, value)?;
        let is_digits = text.bytes().all(|letter| letter.is_ascii_digit() || letter == b'.');
        Some(match (&value.value_type, scalar) {
            (ExprType::Bool, ScalarValue::Boolean(Some(flag))) => flag.to_string(),
            (ExprType::Int4, _) if is_digits => text,
            (ExprType::Numeric, _) if is_digits && text.contains('.') && value.typmod.is_none() => text,
            _ => format!("{}::{}", quoted(&text), self.type_name(value)?),
        })
    }

    fn type_name(&self, value: &BoundExpr) -> Option<String> {
        match value.value_type.innermost() {
            ExprType::Unknown | ExprType::Record(_) | ExprType::Foreign(_) => None,
            ExprType::Char if value.typmod.is_none() => {
                Some(value.value_type.to_string().replace("character", "bpchar"))
            }
            own if *own == CITEXT && (self.is_searched)(SCHEMA) => {
                Some(value.value_type.shown(None).strip_prefix(SCHEMA)?.strip_prefix('.')?.to_owned())
            }
            _ => Some(value.value_type.shown(value.typmod)),
        }
    }
}

/// PostgreSQL has operators between integers of different widths, and likewise for floats and times.
fn unwidened(value: &BoundExpr) -> &BoundExpr {
    let ExprKind::Cast(inner, CastContext::Implicit) = &value.node else { return value };
    let (from, to) = (&inner.value_type, &value.value_type);
    let are_times = [from, to]
        .iter()
        .all(|expr_type| matches!(expr_type, ExprType::Date | ExprType::Timestamp | ExprType::Timestamptz));
    if (from.is_integer() && to.is_integer()) || (from.is_float() && to.is_float()) || are_times {
        inner
    } else {
        value
    }
}

fn has_operator(value: &BoundExpr) -> bool {
    match &value.node {
        ExprKind::Call(call) => call.function.is_operator(),
        ExprKind::And(_)
        | ExprKind::Or(_)
        | ExprKind::Not(_)
        | ExprKind::Test(..)
        | ExprKind::IsDistinct(_)
        | ExprKind::In(_) => true,
        ExprKind::Quantified { .. } | ExprKind::Collate(..) => true,
        _ => false,
    }
}

/// Whether the pretty form of an operand needs no parentheses.
fn binds_tighter(value: &BoundExpr, parent: &BoundExpr) -> bool {
    let is_listed =
        |operand: &BoundExpr| matches!(&operand.node, ExprKind::Not(inner) if matches!(inner.node, ExprKind::In(_)));
    let is_logical = matches!(parent.node, ExprKind::And(_) | ExprKind::Or(_) | ExprKind::Not(_)) && !is_listed(parent);
    match &value.node {
        // A conversion through text is not a call, and counts as its operand.
        ExprKind::Cast(inner, _)
            if [inner.value_type.category(), value.value_type.category()].contains(&TypeCategory::String) =>
        {
            !has_operator(inner)
        }
        _ if !has_operator(value) => true,
        _ if is_listed(value) => false,
        ExprKind::In(_) | ExprKind::Quantified { .. } => false,
        ExprKind::Or(_) => matches!(parent.node, ExprKind::Or(_)),
        ExprKind::And(_) | ExprKind::Not(_) => matches!(parent.node, ExprKind::And(_) | ExprKind::Or(_)),
        _ => match (rank(value), rank(parent)) {
            (Some((own, _)), Some((outer, left))) => own > outer || (own == outer && std::ptr::eq(left, value)),
            _ => is_logical,
        },
    }
}

/// The precedence of an arithmetic operator, and its left operand.
fn rank(value: &BoundExpr) -> Option<(u8, &BoundExpr)> {
    let ExprKind::Call(call) = &value.node else { return None };
    match (call.function.name.as_str(), call.arguments.as_slice()) {
        ("+" | "-", [left, _]) => Some((1, unwidened(left))),
        ("*" | "/" | "%", [left, _]) => Some((2, unwidened(left))),
        _ => None,
    }
}
