//! Operators, also between rows and with ANY or ALL of an array.

use meridian_planner_base::catalog_types::CatalogType;
use meridian_planner_base::error::SqlError;
use meridian_planner_base::missing::INSTEAD_OF_TEXT_SEARCH;
use meridian_planner_syntax::name::Name;
use meridian_proto::sqlstate::WRONG_OBJECT_TYPE;
use sqlparser::ast::{self, BinaryOperator, UnaryOperator};

use super::Binder;
use super::errors::{before, no_operator, syntax};
use crate::Result;
use crate::overloads::{Arguments, Candidate, Casts, Choice, Instance, choose};
use crate::registry::{self, Comparison, Volatility};
use crate::tree::{Call, ColumnRef, Expr, Node, Source};
use crate::types::{Field, Type};

/// The operator of text search, which we have only for JSON paths.
const TEXT_SEARCH: &str = "@@";
/// Most parts of an operand that is copied into several comparisons. Nested forms would double with each level.
const COPIED_PARTS_MAX: usize = 64;
/// Most fields of ordered rows that become nested ORs, whose comparisons can prune.
const NESTED_FIELDS_MAX: usize = 8;

impl Binder<'_> {
    pub(super) fn binary(&mut self, left: &ast::Expr, op: &BinaryOperator, right: &ast::Expr) -> Result<Expr> {
        match op {
            BinaryOperator::And | BinaryOperator::Or => return self.junction(left, op, right),
            BinaryOperator::Overlaps => return self.overlaps(left, right),
            BinaryOperator::Spaceship => return self.is_distinct(left, right).map(not),
            _ => {}
        }
        let symbol = symbol_of(op);
        let left = self.expr(left)?;
        if let (Node::Row { marker: None, .. }, ast::Expr::Subquery(query)) = (&left.node, right)
            && Comparison::parse(&symbol).is_some()
        {
            return self.compare_with_subquery(&symbol, left, query);
        }
        if let (BinaryOperator::Arrow, ast::Expr::Function(accessor), true) = (op, right, is_summary(&left.of)) {
            return self.accessor(left, accessor);
        }
        let right = self.expr(right)?;
        self.operate(&symbol, left, right)
    }

    pub(super) fn operate(&mut self, symbol: &str, left: Expr, right: Expr) -> Result<Expr> {
        match Comparison::parse(symbol) {
            None if symbol == "||" && (self.merges(&left, &right) || self.merges(&right, &left)) => {
                let operands = vec![self.implicit(left, &Type::Jsonb)?, self.implicit(right, &Type::Jsonb)?];
                self.operator(symbol, operands)
            }
            Some(comparison) if are_rows(&left, &right) => self.compare_rows(comparison, left, right),
            _ if self.names_relation(symbol, &left, &right.of) || self.names_relation(symbol, &right, &left.of) => {
                let regclass = Type::Catalog(CatalogType::Regclass);
                let operands = vec![self.implicit(left, &regclass)?, self.implicit(right, &regclass)?];
                self.operator(symbol, operands)
            }
            _ => self.operator(symbol, vec![left, right]),
        }
    }

    /// Whether a json meets a literal object or array. PostgreSQL would concatenate their texts. Released versions
    /// merged them, and their stored views and routines must keep that meaning.
    fn merges(&self, json: &Expr, other: &Expr) -> bool {
        let (Type::Json, Node::Literal(Some(text))) = (&json.of, &other.node) else { return false };
        text.trim_start().starts_with(['{', '[']) && self.read_literal(Some(text.clone()), &Type::Jsonb, None).is_ok()
    }

    pub(super) fn unary(&mut self, op: UnaryOperator, operand: &ast::Expr) -> Result<Expr> {
        if op == UnaryOperator::Minus
            && let ast::Expr::Value(ast::ValueWithSpan { value: ast::Value::Number(digits, _), span }) = operand
        {
            let place = super::errors::place_of(*span)
                .map(|place| meridian_planner_base::error::Place { is_before: true, ..place });
            return Ok(Expr { place, ..self.number(&format!("-{digits}"))? });
        }
        let operand = self.expr(operand)?;
        let place = before(&operand);
        let applied = match op {
            UnaryOperator::Not => not(self.boolean(operand, "NOT")?),
            other => self.operator(&other.to_string(), vec![operand])?,
        };
        Ok(Expr { place, ..applied })
    }

    pub(super) fn operator(&mut self, symbol: &str, operands: Vec<Expr>) -> Result<Expr> {
        let place = operands.first().and_then(|first| first.place);
        let arguments = Arguments { values: operands, ..Arguments::default() };
        let (candidate, instance) = match resolve(symbol, &arguments) {
            Err(error) if let Some(strings) = self.with_records_as_text(&arguments)? => {
                return self.operator(symbol, strings.values).map_err(|_| error);
            }
            resolved => resolved?,
        };
        Ok(Expr { place, ..self.apply(&candidate, instance, arguments)? })
    }

    /// The two operands converted to the one type in which they are compared.
    pub(super) fn comparable(&mut self, symbol: &str, left: Expr, right: Expr) -> Result<[Expr; 2]> {
        let of = compared_as(symbol, &left, &right)?;
        Ok([self.implicit(left, &of)?, self.implicit(right, &of)?])
    }

    /// Whether a text is tested for equality with the OID of a relation. CREATE TABLE AS stores a regclass as its name
    /// in a text column, and programs such as pgloader go on to compare that column with `pg_class.oid`.
    pub(super) fn names_relation(&self, symbol: &str, oid: &Expr, other: &Type) -> bool {
        let is_of_pg_class = |column: &ColumnRef| {
            let level = self.levels.iter().rev().nth(column.up);
            let source = level.and_then(|level| level.query.relations.get(column.relation)).map(|of| &of.source);
            let is_pg_class = |name: &Name| name.schema.as_deref() == Some("pg_catalog") && name.name == "pg_class";
            column.position == 0 && matches!(source, Some(Source::Table { table, .. }) if is_pg_class(&table.name))
        };
        *other == Type::Text
            && Comparison::parse(symbol).is_some_and(|comparison| !comparison.orders())
            && (oid.of == Type::Catalog(CatalogType::Regclass)
                || matches!(&oid.node, Node::Column(column) if is_of_pg_class(column)))
    }

    /// `(a, b) < (c, d)` compares field by field. A NULL makes it unknown unless an earlier field decides.
    fn compare_rows(&mut self, comparison: Comparison, left: Expr, right: Expr) -> Result<Expr> {
        let mut pairs = self.pairs(left, right)?;
        if !comparison.orders() {
            let terms = pairs.into_iter().map(|(left, right)| self.operate(comparison.symbol(), left, right));
            let terms = terms.collect::<Result<_>>()?;
            return Ok(if comparison == Comparison::Eq { and(terms) } else { or(terms) });
        }
        if pairs.len() > NESTED_FIELDS_MAX || !pairs.iter().all(|(left, right)| may_copy(left) && may_copy(right)) {
            return self.order_rows(comparison.symbol(), pairs);
        }
        let strict = if matches!(comparison, Comparison::Lt | Comparison::LtEq) { "<" } else { ">" };
        let (left, right) = pairs.pop().ok_or_else(|| SqlError::unsupported("cannot compare rows of zero length"))?;
        let mut rest = self.operate(comparison.symbol(), left, right)?;
        while let Some((left, right)) = pairs.pop() {
            let decides = self.operate(strict, left.clone(), right.clone())?;
            rest = or(vec![decides, and(vec![self.operate("=", left, right)?, rest])]);
        }
        Ok(rest)
    }

    /// One operator between two rows whose fields have the same types.
    fn order_rows(&mut self, symbol: &str, pairs: Vec<(Expr, Expr)>) -> Result<Expr> {
        let pairs =
            pairs.into_iter().map(|(left, right)| self.comparable(symbol, left, right).map(<(Expr, Expr)>::from));
        let (left, right): (Vec<Expr>, Vec<Expr>) = pairs.collect::<Result<_>>()?;
        let fields = (1..).zip(&left).map(|(number, field)| Field::new(format!("f{number}"), field.of.clone()));
        let of = Type::record(fields.collect());
        self.operator(
            symbol,
            [left, right].map(|fields| Expr::new(Node::Row { fields, marker: None }, of.clone())).into(),
        )
    }

    pub(super) fn pairs(&mut self, left: Expr, right: Expr) -> Result<Vec<(Expr, Expr)>> {
        let place = before(&right);
        match (left.node, right.node) {
            (Node::Row { fields: left, .. }, Node::Row { fields: right, .. }) if left.len() == right.len() => {
                Ok(left.into_iter().zip(right).collect())
            }
            _ => Err(syntax("unequal number of entries in row expressions").at(place)),
        }
    }

    /// `value op ANY (array)`, or ALL.
    pub(super) fn quantified(&mut self, symbol: &str, value: Expr, array: Expr, is_all: bool) -> Result<Expr> {
        let place = value.place;
        let element = match &array.of {
            Type::Unknown => Type::Unknown,
            of if of.element().is_some() => of.innermost().clone(),
            _ => {
                let message = "op ANY/ALL (array) requires array on right side";
                return Err(SqlError::new(WRONG_OBJECT_TYPE, message).at(before(&array)));
            }
        };
        let element = Expr { place: array.place, ..Expr::new(Node::Literal(None), element) };
        let arguments = Arguments { values: vec![value, element], ..Arguments::default() };
        let (candidate, mut instance) = resolve(symbol, &arguments)?;
        if instance.result != Type::Bool {
            let message = "op ANY/ALL (array) requires operator to yield boolean";
            return Err(SqlError::new(WRONG_OBJECT_TYPE, message).at(before(&array)));
        }
        if Comparison::parse(symbol).is_some() {
            instance.arguments = vec![compared_as(symbol, &arguments.values[0], &arguments.values[1])?; 2];
        }
        let Node::Call(mut call) = self.apply(&candidate, instance, arguments)?.node else {
            return Err(SqlError::unsupported(format!("operator {symbol} cannot be used with ANY or ALL")));
        };
        let Call { arguments, .. } = &mut call;
        let wanted = arguments[1].of.clone().array();
        arguments[1] =
            if *array.of.innermost() == *wanted.innermost() { array } else { self.implicit(array, &wanted)? };
        Ok(Expr { place, ..Expr::new(Node::Quantified { call, is_all }, Type::Bool) })
    }

    /// `(start, end) OVERLAPS (start, end)`
    fn overlaps(&mut self, left: &ast::Expr, right: &ast::Expr) -> Result<Expr> {
        let mut values = Vec::new();
        for (side, name) in [(left, "left"), (right, "right")] {
            match self.expr(side)?.node {
                Node::Row { fields, .. } if fields.len() == 2 => values.extend(fields),
                _ => return Err(syntax(format!("wrong number of parameters on {name} side of OVERLAPS expression"))),
            }
        }
        self.built_in("overlaps", values)
    }
}

/// Whether an operand may be evaluated once for each of several comparisons.
pub(super) fn may_copy(operand: &Expr) -> bool {
    !is_long(operand) && operand.volatility() < Volatility::Volatile
}

pub(super) fn is_long(operand: &Expr) -> bool {
    let mut parts = 0;
    operand.any(&mut |_, _| {
        parts += 1;
        parts > COPIED_PARTS_MAX
    })
}

/// The type to which a comparison converts both operands.
pub(super) fn compared_as(symbol: &str, left: &Expr, right: &Expr) -> Result<Type> {
    let typed = |of: &Expr| Expr { place: of.place, ..Expr::new(Node::Literal(None), of.of.clone()) };
    let (_, instance) =
        resolve(symbol, &Arguments { values: vec![typed(left), typed(right)], ..Arguments::default() })?;
    Ok(crate::casts::common_type(&instance.arguments).unwrap_or(Type::Text))
}

fn resolve(symbol: &str, arguments: &Arguments) -> Result<(Candidate<'static>, Instance)> {
    let operators = registry::find(symbol);
    let choice = match choose(operators, arguments, Casts::Strict) {
        Choice::None => choose(operators, arguments, Casts::Lenient),
        choice => choice,
    };
    match choice {
        Choice::One(candidate, instance) => Ok((candidate, instance)),
        // Any operator gives NULL for these.
        Choice::Several(mut several) if arguments.values.iter().all(Expr::is_null) => Ok(several.remove(0)),
        _ if symbol == TEXT_SEARCH => {
            Err(SqlError::unsupported(format!("operator {symbol} is not supported for strings"))
                .with_hint(INSTEAD_OF_TEXT_SEARCH))
        }
        choice => Err(no_operator(symbol, &arguments.values, matches!(choice, Choice::Several(_)))),
    }
}

/// Released versions stored summaries as `bytea`.
pub(super) fn is_summary(of: &Type) -> bool {
    matches!(of, Type::Summary(_) | Type::Bytea)
}

pub(super) fn symbol_of(op: &BinaryOperator) -> String {
    let symbol = match op {
        BinaryOperator::PGCustomBinaryOperator(parts) => match parts.as_slice() {
            [schema, symbol] if schema.eq_ignore_ascii_case("pg_catalog") => symbol.clone(),
            parts => parts.join("."),
        },
        other => other.to_string(),
    };
    if symbol == "!=" { "<>".to_owned() } else { symbol }
}

/// Whether both values are written as rows. Other records are compared as wholes, with NULLs equal.
pub(super) fn are_rows(left: &Expr, right: &Expr) -> bool {
    matches!((&left.node, &right.node), (Node::Row { marker: None, .. }, Node::Row { marker: None, .. }))
}

pub(super) fn not(value: Expr) -> Expr {
    Expr { place: value.place, ..Expr::new(Node::Not(Box::new(value)), Type::Bool) }
}

pub(super) fn and(terms: Vec<Expr>) -> Expr {
    joined(terms, Node::And)
}

pub(super) fn or(terms: Vec<Expr>) -> Expr {
    joined(terms, Node::Or)
}

fn joined(mut terms: Vec<Expr>, join: fn(Vec<Expr>) -> Node) -> Expr {
    if terms.len() == 1 {
        return terms.remove(0);
    }
    Expr { place: terms.first().and_then(|first| first.place), ..Expr::new(join(terms), Type::Bool) }
}
