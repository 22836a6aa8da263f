//! Operators, also between rows and with ANY or ALL of an array.

use meridian_planner_base::catalog_types::CatalogType;
use meridian_planner_base::error::SqlError;
use meridian_planner_base::missing::INSTEAD_OF_TEXT_SEARCH;
use meridian_planner_syntax::name::QualifiedName;
use meridian_proto::sqlstate::WRONG_OBJECT_TYPE;
use sqlparser::ast::{self, BinaryOperator, UnaryOperator};

use super::Binder;
use super::errors::{before, no_operator, syntax};
use crate::Result;
use crate::overloads::{CastLeniency, OverloadArguments, OverloadCandidate, OverloadChoice, ResolvedSignature, choose};
use crate::registry::{self, ComparisonOp, OverloadParameter, TypePattern, Volatility};
use crate::tree::{BoundExpr, ColumnRef, ExprKind, RelationSource, ResolvedCall};
use crate::types::{BoundField, CITEXT, ExprType};

/// The operator of text search, which we have only for JSON paths.
const TEXT_SEARCH: &str = "@@";
/// Most parts of an operand that is copied into several comparisons. Nested forms would double with each level.
const COPIED_PARTS_MAX: usize = 64;
/// Most fields of ordered rows that become nested ORs, whose comparisons can prune.
const NESTED_FIELDS_MAX: usize = 8;

impl Binder<'_> {
    pub(super) fn binary(&mut self, left: &ast::Expr, op: &BinaryOperator, right: &ast::Expr) -> Result<BoundExpr> {
        match op {
            BinaryOperator::And | BinaryOperator::Or => return self.junction(left, op, right),
            BinaryOperator::Overlaps => return self.overlaps(left, right),
            BinaryOperator::Spaceship => return self.is_distinct(left, right).map(not),
            _ => {}
        }
        let symbol = symbol_of(op);
        let left = self.expr(left)?;
        if let (ExprKind::Row { marker: None, .. }, ast::Expr::Subquery(query)) = (&left.node, right)
            && ComparisonOp::parse(&symbol).is_some()
        {
            return self.compare_with_subquery(&symbol, left, query);
        }
        if let (BinaryOperator::Arrow, ast::Expr::Function(accessor), true) = (op, right, is_summary(&left.value_type))
        {
            return self.accessor(left, accessor);
        }
        let right = self.expr(right)?;
        let (left, right) = (self.operand_of(op, left)?, self.operand_of(op, right)?);
        self.operate(&symbol, left, right)
    }

    /// `pg_catalog` has no operators of citext, so one that is written with that schema takes a citext as a text.
    pub(super) fn operand_of(&mut self, op: &BinaryOperator, value: BoundExpr) -> Result<BoundExpr> {
        let is_of_catalog = matches!(op, BinaryOperator::PGCustomBinaryOperator(parts)
            if parts.first().is_some_and(|schema| schema.eq_ignore_ascii_case("pg_catalog")));
        if is_of_catalog { self.without_citext(&symbol_of(op), value) } else { Ok(value) }
    }

    /// An argument for the function or operator of this name that is not the one of citext.
    pub(super) fn without_citext(&mut self, name: &str, value: BoundExpr) -> Result<BoundExpr> {
        if value.value_type == CITEXT && is_of_citext(name) { self.implicit(value, &ExprType::Text) } else { Ok(value) }
    }

    pub(super) fn operate(&mut self, symbol: &str, left: BoundExpr, right: BoundExpr) -> Result<BoundExpr> {
        match ComparisonOp::parse(symbol) {
            None if symbol == "||" && (self.may_merge(&left, &right) || self.may_merge(&right, &left)) => {
                Err(SqlError::unsupported("the meaning of || depends on the text of a parameter"))
            }
            None if symbol == "||" && (self.merges(&left, &right) || self.merges(&right, &left)) => {
                let operands = vec![self.implicit(left, &ExprType::Jsonb)?, self.implicit(right, &ExprType::Jsonb)?];
                self.operator(symbol, operands)
            }
            Some(comparison) if are_rows(&left, &right) => self.compare_rows(comparison, left, right),
            _ if self.names_relation(symbol, &left, &right.value_type)
                || self.names_relation(symbol, &right, &left.value_type) =>
            {
                let regclass = ExprType::Catalog(CatalogType::Regclass);
                let operands = vec![self.implicit(left, &regclass)?, self.implicit(right, &regclass)?];
                self.operator(symbol, operands)
            }
            _ => self.operator(symbol, vec![left, right]),
        }
    }

    /// Whether a json meets a literal object or array. PostgreSQL would concatenate their texts. Released versions
    /// merged them, and their stored views and routines must keep that meaning.
    fn merges(&self, json: &BoundExpr, other: &BoundExpr) -> bool {
        let (ExprType::Json, ExprKind::Literal(Some(text))) = (&json.value_type, &other.node) else { return false };
        text.trim_start().starts_with(['{', '['])
            && self.read_literal(Some(text.clone()), &ExprType::Jsonb, None).is_ok()
    }

    /// Whether [`Self::merges`] would need the value of a plan parameter.
    fn may_merge(&self, json: &BoundExpr, other: &BoundExpr) -> bool {
        let is_open = matches!(other.node, ExprKind::Parameter(_)) && other.value_type == ExprType::Unknown;
        is_open && json.value_type == ExprType::Json && self.catalog.is_generic()
    }

    pub(super) fn unary(&mut self, op: UnaryOperator, operand: &ast::Expr) -> Result<BoundExpr> {
        if op == UnaryOperator::Minus
            && let ast::Expr::Value(ast::ValueWithSpan { value: ast::Value::Number(digits, _), span }) = operand
        {
            let place = super::errors::place_of(*span)
                .map(|place| meridian_planner_base::error::SourceLocation { is_before: true, ..place });
            return Ok(BoundExpr { place, ..self.number(&format!("-{digits}"))? });
        }
        let operand = self.expr(operand)?;
        let place = before(&operand);
        let applied = match op {
            UnaryOperator::Not => not(self.boolean(operand, "NOT")?),
            other => self.operator(&other.to_string(), vec![operand])?,
        };
        Ok(BoundExpr { place, ..applied })
    }

    pub(super) fn operator(&mut self, symbol: &str, operands: Vec<BoundExpr>) -> Result<BoundExpr> {
        let place = operands.first().and_then(|first| first.place);
        let arguments = OverloadArguments { values: operands, ..OverloadArguments::default() };
        let (candidate, instance) = match resolve(symbol, &arguments) {
            Err(error) if let Some(strings) = self.with_records_as_text(&arguments)? => {
                return self.operator(symbol, strings.values).map_err(|_| error);
            }
            resolved => resolved?,
        };
        Ok(BoundExpr { place, ..self.apply(&candidate, instance, arguments)? })
    }

    /// The two operands converted to the one type in which they are compared.
    pub(super) fn comparable(&mut self, symbol: &str, left: BoundExpr, right: BoundExpr) -> Result<[BoundExpr; 2]> {
        let operand_type = compared_as(symbol, &left, &right)?;
        Ok([self.implicit(left, &operand_type)?, self.implicit(right, &operand_type)?])
    }

    /// Whether a text is tested for equality with the OID of a relation. CREATE TABLE AS stores a regclass as its name
    /// in a text column, and programs such as pgloader go on to compare that column with `pg_class.oid`.
    pub(super) fn names_relation(&self, symbol: &str, oid: &BoundExpr, other: &ExprType) -> bool {
        let is_of_pg_class = |column: &ColumnRef| {
            let level = self.levels.iter().rev().nth(column.up);
            let source =
                level.and_then(|level| level.query.relations.get(column.relation)).map(|relation| &relation.source);
            let is_pg_class =
                |name: &QualifiedName| name.schema.as_deref() == Some("pg_catalog") && name.name == "pg_class";
            column.position == 0
                && matches!(source, Some(RelationSource::Table { table, .. }) if is_pg_class(&table.name))
        };
        *other == ExprType::Text
            && ComparisonOp::parse(symbol).is_some_and(|comparison| !comparison.orders())
            && (oid.value_type == ExprType::Catalog(CatalogType::Regclass)
                || matches!(&oid.node, ExprKind::Column(column) if is_of_pg_class(column)))
    }

    /// `(a, b) < (c, d)` compares field by field. A NULL makes it unknown unless an earlier field decides.
    fn compare_rows(&mut self, comparison: ComparisonOp, left: BoundExpr, right: BoundExpr) -> Result<BoundExpr> {
        let mut pairs = self.pairs(left, right)?;
        if !comparison.orders() {
            let terms = pairs.into_iter().map(|(left, right)| self.operate(comparison.symbol(), left, right));
            let terms = terms.collect::<Result<_>>()?;
            return Ok(if comparison == ComparisonOp::Eq { and(terms) } else { or(terms) });
        }
        if pairs.len() > NESTED_FIELDS_MAX || !pairs.iter().all(|(left, right)| may_copy(left) && may_copy(right)) {
            return self.order_rows(comparison.symbol(), pairs);
        }
        let strict = if matches!(comparison, ComparisonOp::Lt | ComparisonOp::LtEq) { "<" } else { ">" };
        let (left, right) = pairs.pop().ok_or_else(|| SqlError::unsupported("cannot compare rows of zero length"))?;
        let mut rest = self.operate(comparison.symbol(), left, right)?;
        while let Some((left, right)) = pairs.pop() {
            let decides = self.operate(strict, left.clone(), right.clone())?;
            rest = or(vec![decides, and(vec![self.operate("=", left, right)?, rest])]);
        }
        Ok(rest)
    }

    /// One operator between two rows whose fields have the same types.
    fn order_rows(&mut self, symbol: &str, pairs: Vec<(BoundExpr, BoundExpr)>) -> Result<BoundExpr> {
        let pairs = pairs
            .into_iter()
            .map(|(left, right)| self.comparable(symbol, left, right).map(<(BoundExpr, BoundExpr)>::from));
        let (left, right): (Vec<BoundExpr>, Vec<BoundExpr>) = pairs.collect::<Result<_>>()?;
        let fields =
            (1..).zip(&left).map(|(number, field)| BoundField::new(format!("f{number}"), field.value_type.clone()));
        let row_type = ExprType::record(fields.collect());
        self.operator(
            symbol,
            [left, right].map(|fields| BoundExpr::new(ExprKind::Row { fields, marker: None }, row_type.clone())).into(),
        )
    }

    pub(super) fn pairs(&mut self, left: BoundExpr, right: BoundExpr) -> Result<Vec<(BoundExpr, BoundExpr)>> {
        let place = before(&right);
        match (left.node, right.node) {
            (ExprKind::Row { fields: left, .. }, ExprKind::Row { fields: right, .. }) if left.len() == right.len() => {
                Ok(left.into_iter().zip(right).collect())
            }
            _ => Err(syntax("unequal number of entries in row expressions").at(place)),
        }
    }

    /// `value op ANY (array)`, or ALL.
    pub(super) fn quantified(
        &mut self,
        symbol: &str,
        value: BoundExpr,
        array: BoundExpr,
        is_all: bool,
    ) -> Result<BoundExpr> {
        let place = value.place;
        let element = match &array.value_type {
            ExprType::Unknown => ExprType::Unknown,
            other if other.element().is_some() => other.innermost().clone(),
            _ => {
                let message = "op ANY/ALL (array) requires array on right side";
                return Err(SqlError::new(WRONG_OBJECT_TYPE, message).at(before(&array)));
            }
        };
        let element = BoundExpr { place: array.place, ..BoundExpr::new(ExprKind::Literal(None), element) };
        let arguments = OverloadArguments { values: vec![value, element], ..OverloadArguments::default() };
        let (candidate, mut instance) = resolve(symbol, &arguments)?;
        if instance.result != ExprType::Bool {
            let message = "op ANY/ALL (array) requires operator to yield boolean";
            return Err(SqlError::new(WRONG_OBJECT_TYPE, message).at(before(&array)));
        }
        if ComparisonOp::parse(symbol).is_some() {
            instance.arguments = vec![compared_as(symbol, &arguments.values[0], &arguments.values[1])?; 2];
        }
        let ExprKind::Call(mut call) = self.apply(&candidate, instance, arguments)?.node else {
            return Err(SqlError::unsupported(format!("operator {symbol} cannot be used with ANY or ALL")));
        };
        let ResolvedCall { arguments, .. } = &mut call;
        let wanted = arguments[1].value_type.clone().array();
        arguments[1] =
            if *array.value_type.innermost() == *wanted.innermost() { array } else { self.implicit(array, &wanted)? };
        Ok(BoundExpr { place, ..BoundExpr::new(ExprKind::Quantified { call, is_all }, ExprType::Bool) })
    }

    /// `(start, end) OVERLAPS (start, end)`
    fn overlaps(&mut self, left: &ast::Expr, right: &ast::Expr) -> Result<BoundExpr> {
        let mut values = Vec::new();
        for (side, name) in [(left, "left"), (right, "right")] {
            match self.expr(side)?.node {
                ExprKind::Row { fields, .. } if fields.len() == 2 => values.extend(fields),
                _ => return Err(syntax(format!("wrong number of parameters on {name} side of OVERLAPS expression"))),
            }
        }
        self.built_in("overlaps", values)
    }
}

/// Whether an operand may be evaluated once for each of several comparisons.
pub(super) fn may_copy(operand: &BoundExpr) -> bool {
    !is_long(operand) && operand.volatility() < Volatility::Volatile
}

pub(super) fn is_long(operand: &BoundExpr) -> bool {
    let mut parts = 0;
    operand.any(&mut |_, _| {
        parts += 1;
        parts > COPIED_PARTS_MAX
    })
}

/// The type to which a comparison converts both operands.
pub(super) fn compared_as(symbol: &str, left: &BoundExpr, right: &BoundExpr) -> Result<ExprType> {
    let typed = |operand: &BoundExpr| BoundExpr {
        place: operand.place,
        ..BoundExpr::new(ExprKind::Literal(None), operand.value_type.clone())
    };
    let (_, instance) = resolve(
        symbol,
        &OverloadArguments { values: vec![typed(left), typed(right)], ..OverloadArguments::default() },
    )?;
    Ok(crate::casts::common_type(&instance.arguments).unwrap_or(ExprType::Text))
}

fn resolve(symbol: &str, arguments: &OverloadArguments) -> Result<(OverloadCandidate<'static>, ResolvedSignature)> {
    let operators = registry::find(symbol);
    let choice = match choose(operators, arguments, CastLeniency::Strict) {
        OverloadChoice::None => choose(operators, arguments, CastLeniency::Lenient),
        choice => choice,
    };
    match choice {
        OverloadChoice::One(candidate, instance) => Ok((candidate, instance)),
        // Any operator gives NULL for these.
        OverloadChoice::Several(mut several) if arguments.values.iter().all(BoundExpr::is_null) => {
            Ok(several.remove(0))
        }
        _ if symbol == TEXT_SEARCH => {
            Err(SqlError::unsupported(format!("operator {symbol} is not supported for strings"))
                .with_hint(INSTEAD_OF_TEXT_SEARCH))
        }
        choice => Err(no_operator(symbol, &arguments.values, matches!(choice, OverloadChoice::Several(_)))),
    }
}

/// Released versions stored summaries as `bytea`.
pub(super) fn is_summary(value_type: &ExprType) -> bool {
    matches!(value_type, ExprType::Summary(_) | ExprType::Bytea)
}

pub(super) fn symbol_of(op: &BinaryOperator) -> String {
    let symbol = match op {
        BinaryOperator::PGCustomBinaryOperator(parts) => match parts.as_slice() {
            [schema, symbol] if schema.eq_ignore_ascii_case("pg_catalog") => symbol.clone(),
            // Dumps name the operators of citext with the schema of their extension.
            [schema, symbol] if schema.eq_ignore_ascii_case("public") && is_of_citext(symbol) => symbol.clone(),
            parts => parts.join("."),
        },
        other => other.to_string(),
    };
    if symbol == "!=" { "<>".to_owned() } else { symbol }
}

fn is_of_citext(symbol: &str) -> bool {
    let takes_citext = |parameter: &OverloadParameter| parameter.value_type == TypePattern::Exact(CITEXT);
    registry::find(symbol).iter().any(|operator| operator.parameters.iter().any(takes_citext))
}

/// Whether both values are written as rows. Other records are compared as wholes, with NULLs equal.
pub(super) fn are_rows(left: &BoundExpr, right: &BoundExpr) -> bool {
    matches!((&left.node, &right.node), (ExprKind::Row { marker: None, .. }, ExprKind::Row { marker: None, .. }))
}

pub(super) fn not(value: BoundExpr) -> BoundExpr {
    BoundExpr { place: value.place, ..BoundExpr::new(ExprKind::Not(Box::new(value)), ExprType::Bool) }
}

pub(super) fn and(terms: Vec<BoundExpr>) -> BoundExpr {
    joined(terms, ExprKind::And)
}

pub(super) fn or(terms: Vec<BoundExpr>) -> BoundExpr {
    joined(terms, ExprKind::Or)
}

fn joined(mut terms: Vec<BoundExpr>, join: fn(Vec<BoundExpr>) -> ExprKind) -> BoundExpr {
    if terms.len() == 1 {
        return terms.remove(0);
    }
    BoundExpr { place: terms.first().and_then(|first| first.place), ..BoundExpr::new(join(terms), ExprType::Bool) }
}
