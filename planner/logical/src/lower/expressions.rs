//! Sends each form of expression to the module that lowers it.

use arrow::datatypes::DataType;
use datafusion::common::ScalarValue;
use datafusion::logical_expr::expr::TryCast;
use datafusion::logical_expr::{Expr, Operator, lit};
use meridian_planner_base::catalog_types::CatalogType;
use meridian_planner_base::error::SqlError;
use meridian_planner_base::supervision::checkpoint;
use meridian_planner_binder::registry::{Comparison, Special};
use meridian_planner_binder::tree::{self, Node, Sublink, Test};
use meridian_planner_binder::types::Type;
use meridian_proto::packed::Packed;

use super::calls::pair;
use super::casts::is_stable_constant;
use super::keys::{Use, compare_fields};
use super::value::{Typed, joined};
use super::{Lowering, Result, Value};

impl Lowering<'_> {
    pub(super) fn values<'e>(&mut self, exprs: impl IntoIterator<Item = &'e tree::Expr>) -> Result<Vec<Value>> {
        exprs.into_iter().map(|expr| self.value(expr)).collect()
    }

    pub(super) fn value(&mut self, expr: &tree::Expr) -> Result<Value> {
        checkpoint();
        if let Some(at) = self.frame().computed.iter().position(|(known, _)| known == expr) {
            return self.seen(0, |frame| Some(&frame.computed[at].1));
        }
        match &expr.node {
            Node::Column(column) => {
                let value =
                    self.seen(column.up, |frame| frame.relations.get(&column.relation)?.get(column.position))?;
                self.unpacked(value, &expr.of)
            }
            Node::Aggregate { up, index } => self.seen(*up, |frame| frame.aggregates.get(*index)),
            Node::Window(index) => self.seen(0, |frame| frame.windows.get(*index)),
            Node::Set(index) => self.seen(0, |frame| frame.sets.get(index)),
            // A literal without a zone has got the offset of today.
            Node::Constant(_)
                if self.statement.generic.is_some() && *expr.of.innermost() == Type::Packed(Packed::Timetz) =>
            {
                Err(SqlError::unsupported("a plan with a constant of type timetz is not cached"))
            }
            Node::Constant(value) => {
                self.infinite_times.note_constant(value);
                Ok(Value::constant(value.clone()))
            }
            Node::Literal(None) if expr.of == Type::Unknown => Ok(Value::constant(ScalarValue::Null)),
            Node::Literal(text) => Ok(Value::constant(ScalarValue::Utf8(text.clone()))),
            Node::Parameter(index) => match self.statement.generic {
                Some(generic) => generic.placeholder(*index, &expr.of).map(|(expr, of)| Value::new(expr, of)),
                None => Value::null(&expr.of.arrow(None)),
            },
            _ if self.is_session_value(expr) => self.session_value(expr),
            Node::And(_) | Node::Or(_) | Node::Case(_) | Node::Choice(..) => {
                let outer = std::mem::replace(&mut self.frame().is_in_branch, true);
                let value = self.bound_height(|lowering| lowering.computed(expr));
                self.frame().is_in_branch = outer;
                value
            }
            _ => self.bound_height(|lowering| lowering.computed(expr)),
        }
    }

    fn computed(&mut self, expr: &tree::Expr) -> Result<Value> {
        match &expr.node {
            Node::Call(call) => self.call(call, &expr.of),
            Node::Cast(value, _) => {
                // No integer is infinite, and data nodes cast only a decimal to one.
                let is_part =
                    matches!(&value.node, Node::Call(call) if call.function.special() == Some(Special::Extract));
                let known = (is_part && expr.of.is_integer()).then(|| std::mem::take(&mut self.infinite_times));
                let lowered = self.value(value)?;
                if let Some(known) = known {
                    self.infinite_times = known;
                }
                let cast = self.cast(lowered, value.as_ref().into(), expr.into())?;
                let waits = is_stable_constant(value, &expr.of) && self.fails_while_planning(&cast);
                if waits { self.opaque(cast) } else { Ok(cast) }
            }
            Node::TryCast(value) => {
                let data_type = Typed::from(expr).arrow();
                Ok(Value::new(
                    Expr::TryCast(TryCast::new(Box::new(self.value(value)?.expr), data_type.clone())),
                    data_type,
                ))
            }
            Node::And(terms) | Node::Or(terms) => {
                let op = if matches!(expr.node, Node::And(_)) { Operator::And } else { Operator::Or };
                let terms = if op == Operator::Or { self.alternatives(terms)? } else { self.values(terms)? };
                Ok(Value::flag(joined(terms.into_iter().map(|term| term.expr).collect(), op)))
            }
            Node::Not(value) => self.negation(value),
            Node::Test(value, test) => self.test(value, *test),
            Node::IsDistinct(sides) => self.is_distinct(sides, Operator::IsDistinctFrom),
            Node::Between { parts, is_symmetric } => self.between(parts, *is_symmetric),
            Node::In(all) => self.values(all).and_then(|values| self.is_among(values, &all[0].of, false)),
            Node::Quantified { call, is_all } => self.quantified(call, *is_all),
            Node::Case(case) => self.case(case).and_then(|value| self.bound_nesting(value)),
            Node::Choice(choice, arguments) => {
                self.choice(*choice, arguments, &expr.of).and_then(|value| self.bound_nesting(value))
            }
            Node::Array(elements) => self.array(elements, expr.into()),
            Node::Row { fields, marker } => {
                let is_there = marker.as_ref().map(|marker| self.value(marker)).transpose()?;
                let fields = self.values(fields)?;
                self.row(is_there.map_or_else(|| lit(true), |marker| marker.expr.is_not_null()), fields)
            }
            Node::Field(record, position) => self.value(record).and_then(|record| self.field(record, *position)),
            Node::Subscript(parts) => self.subscript(parts.as_slice()),
            Node::Slice(parts) => self.subscript(parts.as_slice()),
            Node::Subquery(Sublink::Value, query)
                if (query.may_vary || self.is_last_attempt()) && matches!(expr.of, Type::Record(_)) =>
            {
                self.row_subquery(query)
            }
            Node::Subquery(sublink, query) => self.sublink(sublink, query),
            Node::Grouping(keys) => self.grouping(keys, expr.grouping_level().unwrap_or(0)),
            _ => self.value(expr),
        }
    }

    /// DataFusion has forms of their own for some negations, which its rules know better than a NOT.
    fn negation(&mut self, value: &tree::Expr) -> Result<Value> {
        let is_computed = self.frame().computed.iter().any(|(known, _)| known == value);
        Ok(match &value.node {
            Node::In(all) if !is_computed => {
                self.values(all).and_then(|values| self.is_among(values, &all[0].of, true))?
            }
            Node::IsDistinct(sides) if !is_computed => self.is_distinct(sides, Operator::IsNotDistinctFrom)?,
            _ => Value::flag(match self.value(value)?.expr {
                Expr::Exists(mut exists) => {
                    exists.negated = !exists.negated;
                    Expr::Exists(exists)
                }
                other => !other,
            }),
        })
    }

    fn is_distinct(&mut self, sides: &[tree::Expr; 2], op: Operator) -> Result<Value> {
        let [left, right] = pair(self.values(sides)?)?;
        self.compare(op, left, right, &sides[0].of)
    }

    fn between(&mut self, parts: &[tree::Expr; 3], is_symmetric: bool) -> Result<Value> {
        let rows = parts.each_ref().map(|part| match &part.node {
            Node::Row { fields, marker: None } => fields.as_slice(),
            _ => std::slice::from_ref(part),
        });
        let mut keys = Vec::new();
        for (position, field) in rows[0].iter().enumerate() {
            let values = self.values(rows.map(|row| &row[position]))?;
            keys.extend(self.keys(values, &field.of, Use::Order)?);
        }
        self.once_each(keys, &|position| position == 0 || is_symmetric || rows[0].len() > 1, &mut |_, keys| {
            let compare = |bound: usize, comparison| {
                let pairs = keys.chunks(3).map(|field| (field[0].expr.clone(), field[bound].expr.clone()));
                compare_fields(pairs.collect(), comparison)
            };
            let within = |low, high| compare(low, Comparison::GtEq).and(compare(high, Comparison::LtEq));
            Ok(Value::flag(if is_symmetric { within(1, 2).or(within(2, 1)) } else { within(1, 2) }))
        })
    }

    fn test(&mut self, tested: &tree::Expr, test: Test) -> Result<Value> {
        let value = self.value(tested)?;
        if matches!(tested.of, Type::Record(_)) {
            return self.test_record(value, test == Test::Null);
        }
        Ok(Value::flag(match test {
            Test::Null => value.expr.is_null(),
            Test::NotNull => value.expr.is_not_null(),
            Test::True => value.expr.is_true(),
            Test::NotTrue => value.expr.is_not_true(),
            Test::False => value.expr.is_false(),
            Test::NotFalse => value.expr.is_not_false(),
        }))
    }

    fn array(&mut self, elements: &[tree::Expr], of: Typed<'_>) -> Result<Value> {
        let values = self.values(elements)?;
        let values = self.align(values)?;
        let element = values
            .first()
            .map_or_else(|| of.element().map_or(DataType::Null, Typed::arrow), |first| first.data_type.clone());
        match values.iter().map(|value| value.literal().cloned()).collect::<Option<Vec<_>>>() {
            Some(constants) => {
                Ok(Value::constant(ScalarValue::List(ScalarValue::new_list(&constants, &element, true))))
            }
            None => self.kernel("make_array", values),
        }
    }

    /// A subscript or a slice. The vectors and names of the catalogs count from 0.
    fn subscript(&mut self, parts: &[tree::Expr]) -> Result<Value> {
        let mut values = self.values(parts)?;
        if let Type::Catalog(_) = parts[0].of {
            for place in &mut values[1..] {
                *place = place.clone().with(Operator::Plus, Value::constant(1));
            }
        }
        match &parts[0].of {
            Type::Jsonb => {
                // A subscript is a step of a path, so `'1'` also finds an element and `1` a key.
                let step = values.remove(1).arrow_cast(&DataType::Utf8);
                self.kernel("jsonb_extract_path", vec![values.remove(0), step])
            }
            Type::Catalog(CatalogType::Name) => self.kernel("substring", [values, vec![Value::constant(1)]].concat()),
            _ => self.kernel(if parts.len() == 2 { "array_subscript" } else { "array_range" }, values),
        }
    }
}
