//! Sends each form of expression to the module that lowers it.

use arrow::datatypes::DataType;
use datafusion::common::ScalarValue;
use datafusion::logical_expr::expr::TryCast;
use datafusion::logical_expr::{Expr, Operator, lit};
use meridian_planner_base::catalog_types::CatalogType;
use meridian_planner_base::error::SqlError;
use meridian_planner_base::supervision::checkpoint;
use meridian_planner_binder::casts::CastContext;
use meridian_planner_binder::registry::{ComparisonOp, SpecialFunction};
use meridian_planner_binder::tree::{self, ExprKind, IsTest, SublinkKind};
use meridian_planner_binder::types::ExprType;
use meridian_proto::packed::PackedType;

use super::arrays::is_cast_of_vector;
use super::calls::pair;
use super::casts::is_stable_constant;
use super::keys::{KeyPurpose, compare_fields};
use super::value::{DeclaredType, joined};
use super::{LoweredExpr, QueryLowering, Result};

impl QueryLowering<'_> {
    pub(super) fn values<'e>(
        &mut self,
        exprs: impl IntoIterator<Item = &'e tree::BoundExpr>,
    ) -> Result<Vec<LoweredExpr>> {
        exprs.into_iter().map(|expr| self.value(expr)).collect()
    }

    pub(super) fn value(&mut self, expr: &tree::BoundExpr) -> Result<LoweredExpr> {
        checkpoint();
        if let Some(at) = self.frame().computed.iter().position(|(known, _)| known == expr) {
            return self.seen(0, |frame| Some(&frame.computed[at].1));
        }
        match &expr.node {
            ExprKind::Column(column) => {
                let value =
                    self.seen(column.up, |frame| frame.relations.get(&column.relation)?.get(column.position))?;
                self.unpacked(value, &expr.value_type)
            }
            ExprKind::Aggregate { up, index } => self.seen(*up, |frame| frame.aggregates.get(*index)),
            ExprKind::Window(index) => self.seen(0, |frame| frame.windows.get(*index)),
            ExprKind::Set(index) => self.seen(0, |frame| frame.sets.get(index)),
            // A literal without a zone has got the offset of today.
            ExprKind::Constant(_)
                if self.statement.generic.is_some()
                    && *expr.value_type.innermost() == ExprType::Packed(PackedType::Timetz) =>
            {
                Err(SqlError::unsupported("the plan has a constant of type timetz"))
            }
            ExprKind::Constant(value) => {
                self.infinite_times.note_constant(value);
                self.statement.generic.inspect(|generic| generic.check_constant(value));
                Ok(LoweredExpr::constant(value.clone()))
            }
            ExprKind::Literal(None) if expr.value_type == ExprType::Unknown => {
                Ok(LoweredExpr::constant(ScalarValue::Null))
            }
            ExprKind::Literal(text) => {
                let value = ScalarValue::Utf8(text.clone());
                self.statement.generic.inspect(|generic| generic.check_constant(&value));
                Ok(LoweredExpr::constant(value))
            }
            ExprKind::Parameter(index) => match self.statement.generic {
                Some(generic) => {
                    generic.placeholder(*index, &expr.value_type).map(|(expr, held)| LoweredExpr::new(expr, held))
                }
                None => LoweredExpr::null(&expr.value_type.arrow(None)),
            },
            _ if self.is_session_value(expr) => self.session_value(expr),
            ExprKind::And(_) | ExprKind::Or(_) | ExprKind::Case(_) | ExprKind::Choice(..) => {
                let outer = std::mem::replace(&mut self.frame().is_in_branch, true);
                let value = self.bound_height(|lowering| lowering.computed(expr));
                self.frame().is_in_branch = outer;
                value
            }
            _ => self.bound_height(|lowering| lowering.computed(expr)),
        }
    }

    fn computed(&mut self, expr: &tree::BoundExpr) -> Result<LoweredExpr> {
        match &expr.node {
            ExprKind::Call(call) => self.call(call, &expr.value_type),
            ExprKind::Cast(value, _) => {
                // No integer is infinite, and data nodes cast only a decimal to one.
                let is_part = matches!(&value.node, ExprKind::Call(call) if call.function.special() == Some(SpecialFunction::Extract));
                let known = (is_part && expr.value_type.is_integer()).then(|| std::mem::take(&mut self.infinite_times));
                let lowered = self.value(value)?;
                if let Some(known) = known {
                    self.infinite_times = known;
                }
                let cast = self.cast(lowered, value.as_ref().into(), expr.into())?;
                if is_cast_of_vector(expr, CastContext::Explicit) {
                    return self.numbered_from_zero(cast);
                }
                let waits = is_stable_constant(value, &expr.value_type) && self.fails_while_planning(&cast);
                if waits { self.opaque(cast) } else { Ok(cast) }
            }
            ExprKind::Collate(value, _) => self.value(value),
            ExprKind::TryCast(value) => {
                let data_type = DeclaredType::from(expr).arrow();
                let value = self.value(value)?;
                Ok(LoweredExpr::new(
                    Expr::TryCast(TryCast::new(Box::new(self.plain(value)?.expr), data_type.clone())),
                    data_type,
                ))
            }
            ExprKind::And(terms) | ExprKind::Or(terms) => {
                let op = if matches!(expr.node, ExprKind::And(_)) { Operator::And } else { Operator::Or };
                let terms = if op == Operator::Or { self.alternatives(terms)? } else { self.values(terms)? };
                Ok(LoweredExpr::flag(joined(terms.into_iter().map(|term| term.expr).collect(), op)))
            }
            ExprKind::Not(value) => self.negation(value),
            ExprKind::Test(value, test) => self.test(value, *test),
            ExprKind::IsDistinct(sides) => self.is_distinct(sides, Operator::IsDistinctFrom),
            ExprKind::Between { parts, is_symmetric } => self.between(parts, *is_symmetric),
            ExprKind::In(all) => self.values(all).and_then(|values| self.is_among(values, &all[0].value_type, false)),
            ExprKind::Quantified { call, is_all } => self.quantified(call, *is_all),
            ExprKind::Case(case) => self.case(case).and_then(|value| self.bound_nesting(value)),
            ExprKind::Choice(choice, arguments) => {
                self.choice(*choice, arguments, &expr.value_type).and_then(|value| self.bound_nesting(value))
            }
            ExprKind::Array(elements) => self.array(elements, expr.into()),
            ExprKind::Row { fields, marker } => {
                let is_there = marker.as_ref().map(|marker| self.value(marker)).transpose()?;
                let fields = self.values(fields)?;
                self.row(is_there.map_or_else(|| lit(true), |marker| marker.expr.is_not_null()), fields)
            }
            ExprKind::Field(record, position) => self.value(record).and_then(|record| self.field(record, *position)),
            ExprKind::Subscript(parts) => self.subscript(parts, "array_subscript"),
            ExprKind::Slice(parts) => self.subscript(parts, "array_range"),
            ExprKind::Subquery(SublinkKind::Value, query)
                if (query.may_vary || self.is_last_attempt()) && matches!(expr.value_type, ExprType::Record(_)) =>
            {
                self.row_subquery(query)
            }
            ExprKind::Subquery(sublink, query) => {
                self.sublink(sublink, query).and_then(|value| self.stacked(value, &expr.value_type))
            }
            ExprKind::Grouping(keys) => self.grouping(keys, expr.grouping_level().unwrap_or(0)),
            _ => self.value(expr),
        }
    }

    /// DataFusion has forms of their own for some negations, which its rules know better than a NOT.
    fn negation(&mut self, value: &tree::BoundExpr) -> Result<LoweredExpr> {
        let is_computed = self.frame().computed.iter().any(|(known, _)| known == value);
        Ok(match &value.node {
            ExprKind::In(all) if !is_computed => {
                self.values(all).and_then(|values| self.is_among(values, &all[0].value_type, true))?
            }
            ExprKind::IsDistinct(sides) if !is_computed => self.is_distinct(sides, Operator::IsNotDistinctFrom)?,
            _ => LoweredExpr::flag(match self.value(value)?.expr {
                Expr::Exists(mut exists) => {
                    exists.negated = !exists.negated;
                    Expr::Exists(exists)
                }
                other => !other,
            }),
        })
    }

    fn is_distinct(&mut self, sides: &[tree::BoundExpr; 2], op: Operator) -> Result<LoweredExpr> {
        let [left, right] = pair(self.values(sides)?)?;
        self.compare(op, left, right, &sides[0].value_type)
    }

    fn between(&mut self, parts: &[tree::BoundExpr; 3], is_symmetric: bool) -> Result<LoweredExpr> {
        let rows = parts.each_ref().map(|part| match &part.node {
            ExprKind::Row { fields, marker: None } => fields.as_slice(),
            _ => std::slice::from_ref(part),
        });
        let mut keys = Vec::new();
        for (position, field) in rows[0].iter().enumerate() {
            let operands = rows.map(|row| &row[position]);
            let values = self.values(operands)?;
            let values = self.collated_together(values, operands)?;
            keys.extend(self.keys(values, &field.value_type, KeyPurpose::Order)?);
        }
        self.once_each(keys, &|position| position == 0 || is_symmetric || rows[0].len() > 1, &mut |_, keys| {
            let compare = |bound: usize, comparison| {
                let pairs = keys.chunks(3).map(|field| (field[0].expr.clone(), field[bound].expr.clone()));
                compare_fields(pairs.collect(), comparison)
            };
            let within = |low, high| compare(low, ComparisonOp::GtEq).and(compare(high, ComparisonOp::LtEq));
            Ok(LoweredExpr::flag(if is_symmetric { within(1, 2).or(within(2, 1)) } else { within(1, 2) }))
        })
    }

    fn test(&mut self, tested: &tree::BoundExpr, test: IsTest) -> Result<LoweredExpr> {
        let value = self.value(tested)?;
        if matches!(tested.value_type, ExprType::Record(_)) {
            return self.test_record(value, test == IsTest::Null);
        }
        Ok(LoweredExpr::flag(match test {
            IsTest::Null => value.expr.is_null(),
            IsTest::NotNull => value.expr.is_not_null(),
            IsTest::True => value.expr.is_true(),
            IsTest::NotTrue => value.expr.is_not_true(),
            IsTest::False => value.expr.is_false(),
            IsTest::NotFalse => value.expr.is_not_false(),
        }))
    }

    /// A subscript or a slice. The vectors and names of the catalogs count from 0.
    fn subscript(&mut self, parts: &[tree::BoundExpr], array_kernel: &str) -> Result<LoweredExpr> {
        let mut values = self.values(parts)?;
        if let ExprType::Catalog(_) = parts[0].value_type {
            for place in &mut values[1..] {
                *place = place.clone().with(Operator::Plus, LoweredExpr::constant(1));
            }
        }
        match &parts[0].value_type {
            ExprType::Jsonb => {
                // A subscript is a step of a path, so `'1'` also finds an element and `1` a key.
                let step = values.remove(1).arrow_cast(&DataType::Utf8);
                self.kernel("jsonb_extract_path", vec![values.remove(0), step])
            }
            ExprType::Catalog(CatalogType::Name) => {
                self.kernel("substring", [values, vec![LoweredExpr::constant(1)]].concat())
            }
            _ => self.kernel(array_kernel, values),
        }
    }
}
