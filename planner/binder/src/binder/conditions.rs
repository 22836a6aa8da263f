//! AND, OR, IS, BETWEEN, IN and LIKE.

use meridian_planner_base::error::SqlError;
use meridian_planner_base::supervision::checkpoint;
use meridian_planner_syntax::extra_nodes::ExprPrefix;
use meridian_proto::sqlstate::STATEMENT_TOO_COMPLEX;
use sqlparser::ast::{self, BinaryOperator};

use super::Binder;
use super::operators::{and, are_rows, compared_as, is_long, not, or};
use crate::Result;
use crate::casts::common_type;
use crate::tree::{BoundExpr, ExprKind, IsTest};
use crate::types::ExprType;

/// Most BETWEENs around one that must copy long operands, as that of composite values does.
const BETWEENS_MAX: usize = 10;

pub(super) fn too_deep(what: &str, most: usize) -> SqlError {
    SqlError::new(STATEMENT_TOO_COMPLEX, "statement is too complex")
        .with_detail(format!("{what} nest at most {most} levels deep."))
}

impl Binder<'_> {
    /// A chain of ANDs, or of ORs.
    pub(super) fn junction(&mut self, left: &ast::Expr, op: &BinaryOperator, right: &ast::Expr) -> Result<BoundExpr> {
        let (keyword, mut terms, mut rest) = (op.to_string(), Vec::new(), vec![right, left]);
        while let Some(term) = rest.pop() {
            match term {
                ast::Expr::BinaryOp { left, op: inner, right } if inner == op => rest.extend([&**right, &**left]),
                term => {
                    let term = self.expr(term)?;
                    terms.push(self.boolean(term, &keyword)?);
                }
            }
        }
        Ok(if *op == BinaryOperator::And { and(terms) } else { or(terms) })
    }

    pub(super) fn is_null(&mut self, value: &ast::Expr, test: IsTest) -> Result<BoundExpr> {
        let value = self.expr(value)?;
        // A parameter may get its type from a later use.
        let value = if matches!(value.node, ExprKind::Parameter(_)) { value } else { self.known(value)? };
        Ok(tested(value, test))
    }

    pub(super) fn is_truth(&mut self, value: &ast::Expr, test: IsTest, construct: &str) -> Result<BoundExpr> {
        let value = self.expr(value)?;
        Ok(tested(self.boolean(value, construct)?, test))
    }

    pub(super) fn is_distinct(&mut self, left: &ast::Expr, right: &ast::Expr) -> Result<BoundExpr> {
        let (left, right) = (self.expr(left)?, self.expr(right)?);
        self.distinct_values(left, right)
    }

    fn distinct_values(&mut self, left: BoundExpr, right: BoundExpr) -> Result<BoundExpr> {
        if are_rows(&left, &right) {
            let terms = self.pairs(left, right)?.into_iter().map(|(left, right)| self.distinct_values(left, right));
            return terms.collect::<Result<_>>().map(or);
        }
        let place = left.place;
        Ok(BoundExpr {
            place,
            ..BoundExpr::new(ExprKind::IsDistinct(Box::new(self.comparable("=", left, right)?)), ExprType::Bool)
        })
    }

    /// BETWEEN becomes comparisons, which can prune. They copy its operands, so a long nest keeps its form.
    pub(super) fn between(
        &mut self,
        value: &ast::Expr,
        bounds: [&ast::Expr; 2],
        is_negated: bool,
    ) -> Result<BoundExpr> {
        let (low, is_symmetric) = ExprPrefix::Symmetric.strip(bounds[0]).map_or((bounds[0], false), |low| (low, true));
        self.nesting.betweens += 1;
        self.nesting.betweens_begun += 1;
        let number = self.nesting.betweens_begun;
        let [value, low, high] = [value, low, bounds[1]].map(|part| self.expr(part));
        self.nesting.betweens -= 1;
        let parts = [value?, low?, high?];
        if self.nesting.betweens_begun > number && parts.iter().any(is_long) {
            if is_one_range(&parts) {
                let place = parts[0].place;
                let node = ExprKind::Between { parts: Box::new(self.range_operands(parts)?), is_symmetric };
                let is_within = BoundExpr { place, ..BoundExpr::new(node, ExprType::Bool) };
                return Ok(if is_negated { not(is_within) } else { is_within });
            }
            if self.nesting.betweens >= BETWEENS_MAX {
                return Err(too_deep("Comparisons of composite values by BETWEEN", BETWEENS_MAX));
            }
        }
        let swapped = is_symmetric.then(|| [0, 2, 1].map(|at| parts[at].clone()));
        let ranges = [parts].into_iter().chain(swapped).map(|parts| self.in_range(parts, is_negated));
        ranges.collect::<Result<_>>().map(if is_negated { and } else { or })
    }

    /// Converts the operands of [`is_one_range`] to their common type, rows field by field.
    fn range_operands(&mut self, mut parts: [BoundExpr; 3]) -> Result<[BoundExpr; 3]> {
        if let Some(common) = type_of_range(parts.each_ref()) {
            let [value, low, high] = parts.map(|part| self.implicit(part, &common));
            return Ok([value?, low?, high?]);
        }
        let types = types_of_fields(&parts).unwrap_or_default();
        for part in &mut parts {
            if let ExprKind::Row { fields, .. } = &mut part.node {
                let fields = std::mem::take(fields).into_iter().zip(&types);
                let fields = fields.map(|(field, common)| self.implicit(field, common)).collect::<Result<_>>()?;
                *part = self.row(fields);
            }
        }
        Ok(parts)
    }

    fn in_range(&mut self, [value, low, high]: [BoundExpr; 3], is_negated: bool) -> Result<BoundExpr> {
        let symbols = if is_negated { ["<", ">"] } else { [">=", "<="] };
        let terms = vec![self.operate(symbols[0], value.clone(), low)?, self.operate(symbols[1], value, high)?];
        Ok(if is_negated { or(terms) } else { and(terms) })
    }

    /// Two or more items without columns are converted to a common type with the value. Others are compared one by one,
    /// unless the value is too long to be copied.
    pub(super) fn in_list(&mut self, value: &ast::Expr, list: &[ast::Expr], is_negated: bool) -> Result<BoundExpr> {
        let (mut value, symbol) = (self.expr(value)?, if is_negated { "<>" } else { "=" });
        let items = list.iter().map(|item| self.expr(item)).collect::<Result<Vec<_>>>()?;
        let is_shared = is_long(&value);
        let (mut fixed, mut single): (Vec<_>, Vec<_>) =
            items.into_iter().partition(|item| is_shared || !item.reads_level(0));
        let common = common_type([&value].into_iter().chain(&fixed).map(|item| &item.value_type)).ok();
        let mut terms = Vec::new();
        match common.filter(|expr_type| fixed.len() > 1 && !matches!(expr_type, ExprType::Record(_))) {
            Some(common) => {
                let sample =
                    BoundExpr { place: fixed[0].place, ..BoundExpr::new(ExprKind::Literal(None), common.clone()) };
                let operand_type = compared_as(symbol, &value, &sample)?;
                let place = value.place;
                let subject = if single.is_empty() { std::mem::replace(&mut value, sample) } else { value.clone() };
                let mut all = vec![self.implicit(subject, &operand_type)?];
                for item in fixed {
                    checkpoint();
                    let item = self.implicit(item, &common)?;
                    all.push(self.implicit(item, &operand_type)?);
                }
                let found = BoundExpr { place, ..BoundExpr::new(ExprKind::In(all), ExprType::Bool) };
                terms.push(if is_negated { not(found) } else { found });
            }
            None => {
                fixed.append(&mut single);
                single = fixed;
            }
        }
        for item in single {
            terms.push(self.operate(symbol, value.clone(), item)?);
        }
        Ok(if is_negated { and(terms) } else { or(terms) })
    }

    /// LIKE, ILIKE and SIMILAR TO are operators. `escaper` is the function that applies an escape character.
    pub(super) fn like(&mut self, symbol: &str, like: &LikePredicate<'_>, escaper: &str) -> Result<BoundExpr> {
        let symbol = if like.is_negated { format!("!{symbol}") } else { symbol.to_owned() };
        let value = self.expr(like.value)?;
        if let Some((array, is_all)) = quantifier_of(like) {
            return self.quantifier(&symbol, value, &array, is_all);
        }
        let mut pattern = self.expr(like.pattern)?;
        if like.escape.is_some() || like.is_similar {
            let escape = like.escape.map(|escape| self.expr(escape)).transpose()?;
            pattern = self.built_in(escaper, [pattern].into_iter().chain(escape).collect())?;
        }
        self.operator(&symbol, vec![value, pattern])
    }
}

pub(super) struct LikePredicate<'a> {
    pub value: &'a ast::Expr,
    pub pattern: &'a ast::Expr,
    pub escape: Option<&'a ast::Expr>,
    pub is_negated: bool,
    pub is_any: bool,
    pub is_similar: bool,
}

/// The right side of `LIKE ANY (...)` or `LIKE ALL (...)`. The tree has the second as a call.
fn quantifier_of(like: &LikePredicate<'_>) -> Option<(ast::Expr, bool)> {
    if like.is_any {
        return Some((like.pattern.clone(), false));
    }
    let ast::Expr::Function(ast::Function {
        name,
        args,
        uses_odbc_syntax: _,
        parameters: _,
        within_group: _,
        filter: _,
        null_treatment: _,
        over: _,
    }) = like.pattern
    else {
        return None;
    };
    let is_all = match super::keyword_calls::keyword_of(name)?.as_str() {
        "all" => true,
        "some" => false,
        _ => return None,
    };
    match args {
        ast::FunctionArguments::Subquery(query) => Some((ast::Expr::Subquery(query.clone()), is_all)),
        ast::FunctionArguments::List(list) => match list.args.as_slice() {
            [ast::FunctionArg::Unnamed(ast::FunctionArgExpr::Expr(array))] => Some((array.clone(), is_all)),
            _ => None,
        },
        ast::FunctionArguments::None => None,
    }
}

fn is_one_range(parts: &[BoundExpr; 3]) -> bool {
    type_of_range(parts.each_ref()).is_some() || types_of_fields(parts).is_some()
}

/// [`type_of_range`] for each field, if the value and both bounds are written as rows of one length.
fn types_of_fields([value, low, high]: &[BoundExpr; 3]) -> Option<Vec<ExprType>> {
    let rows = [value, low, high].map(BoundExpr::operands);
    if !are_rows(value, low) || !are_rows(value, high) || rows.iter().any(|row| row.len() != rows[0].len()) {
        return None;
    }
    (0..rows[0].len()).map(|position| type_of_range(rows.each_ref().map(|row| row[position]))).collect()
}

/// The one type in which a value can be compared with both bounds.
fn type_of_range([value, low, high]: [&BoundExpr; 3]) -> Option<ExprType> {
    let types = [compared_as(">=", value, low).ok()?, compared_as("<=", value, high).ok()?];
    common_type(&types).ok().filter(|common| !matches!(common, ExprType::Record(_)))
}

pub(super) fn tested(value: BoundExpr, test: IsTest) -> BoundExpr {
    BoundExpr { place: value.place, ..BoundExpr::new(ExprKind::Test(Box::new(value), test), ExprType::Bool) }
}
