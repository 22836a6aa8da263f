//! An expression of a plan with its Arrow type, which DataFusion would recompute from all operands each time.

use std::sync::Arc;

use arrow::datatypes::{DataType, Field, FieldRef};
use datafusion::common::ScalarValue;
use datafusion::logical_expr::expr::{Case, Cast};
use datafusion::logical_expr::{Expr, Operator, binary_expr};
use meridian_planner_base::error::SqlError;
use meridian_planner_binder::tree;
use meridian_planner_binder::types::{self, ExprType, Typmod};
use meridian_proto::SqlType;

use super::Result;
pub(super) use crate::rules::long_chains::joined;

#[derive(Clone, Debug, PartialEq)]
pub(crate) struct LoweredExpr {
    pub expr: Expr,
    pub data_type: DataType,
}

/// The SQL type of a value.
#[derive(Clone, Copy)]
pub(super) struct DeclaredType<'a> {
    pub value_type: &'a ExprType,
    pub typmod: Option<Typmod>,
}

impl LoweredExpr {
    pub(super) fn new(expr: Expr, data_type: DataType) -> Self {
        Self { expr, data_type }
    }

    pub(super) fn constant(value: impl Into<ScalarValue>) -> Self {
        let value = value.into();
        Self { data_type: value.data_type(), expr: Expr::Literal(value, None) }
    }

    pub(super) fn null(data_type: &DataType) -> Result<Self> {
        Ok(Self::constant(ScalarValue::try_from(data_type)?))
    }

    pub(super) fn flag(expr: Expr) -> Self {
        Self::new(expr, DataType::Boolean)
    }

    pub(super) fn text(expr: Expr) -> Self {
        Self::new(expr, DataType::Utf8)
    }

    pub(super) fn literal(&self) -> Option<&ScalarValue> {
        self.expr.as_literal()
    }

    pub(super) fn is_null(&self) -> bool {
        self.literal().is_some_and(ScalarValue::is_null)
    }

    pub(super) fn field(&self) -> FieldRef {
        Arc::new(Field::new("value", self.data_type.clone(), true))
    }

    /// The Arrow type of an array's elements.
    pub(super) fn element(&self) -> &DataType {
        if let DataType::List(item) = &self.data_type { item.data_type() } else { &DataType::Null }
    }

    /// Converts by Arrow's cast, which fails for a value that does not fit.
    pub(super) fn arrow_cast(self, to: &DataType) -> Self {
        if self.data_type == *to {
            return self;
        }
        match self.literal().and_then(|value| value.cast_to(to).ok()) {
            Some(value) => Self::constant(value),
            None => Self::new(Expr::Cast(Cast::new(Box::new(self.expr), to.clone())), to.clone()),
        }
    }

    /// An operator whose result has the type of its operands.
    pub(super) fn with(self, op: Operator, other: Self) -> Self {
        Self::new(binary_expr(self.expr, op, other.expr), self.data_type)
    }

    /// `CASE WHEN condition THEN self ELSE otherwise END`
    pub(super) fn when(self, condition: Expr, otherwise: Option<Self>) -> Self {
        let branch = (Box::new(condition), Box::new(self.expr));
        Self::new(flat_case(None, vec![branch], otherwise.map(|value| value.expr)), self.data_type)
    }
}

impl<'a> DeclaredType<'a> {
    pub(super) const TEXT: Self = Self::plain(&ExprType::Text);

    pub(super) const fn plain(value_type: &'a ExprType) -> Self {
        Self { value_type, typmod: None }
    }

    pub(super) fn arrow(self) -> DataType {
        self.value_type.arrow(self.typmod)
    }

    pub(super) fn element(self) -> Option<Self> {
        self.value_type.element().map(|element| Self { value_type: element, ..self })
    }

    /// Whether `pgtypes` reads and writes such values.
    pub(super) fn is_plain(self) -> bool {
        !matches!(self.value_type, ExprType::Catalog(_))
            && !matches!(self.value_type.innermost(), ExprType::Catalog(_) | ExprType::Record(_) | ExprType::Foreign(_))
    }

    /// The type by which `pgtypes` reads and writes values that are held as `data_type`.
    pub(super) fn held_as(self, data_type: &DataType) -> SqlType {
        let declared = self.value_type.sql_type(self.typmod);
        match (self.element(), data_type) {
            _ if declared.arrow() == *data_type => declared,
            (Some(element), DataType::List(item)) => SqlType::Array(Box::new(element.held_as(item.data_type()))),
            _ => SqlType::of_arrow(data_type).unwrap_or(declared),
        }
    }
}

impl<'a> From<&'a tree::BoundExpr> for DeclaredType<'a> {
    fn from(expr: &'a tree::BoundExpr) -> Self {
        Self { value_type: &expr.value_type, typmod: expr.typmod }
    }
}

impl<'a> From<&'a types::BoundField> for DeclaredType<'a> {
    fn from(field: &'a types::BoundField) -> Self {
        Self { value_type: &field.value_type, typmod: field.typmod }
    }
}

/// Rejects a use of citexts that would compare their spellings.
pub(super) fn reject_citext<'t>(types: impl IntoIterator<Item = &'t ExprType>, usage: &str) -> Result<()> {
    if types.into_iter().any(ExprType::has_citext) {
        return Err(SqlError::unsupported(format!("{usage} is not supported for type citext"))
            .with_hint("Convert the values by lower()."));
    }
    Ok(())
}

/// A CASE that takes over the branches of a CASE in its ELSE, since each level is costly in DataFusion.
pub(super) fn flat_case(
    operand: Option<Box<Expr>>,
    mut branches: Vec<(Box<Expr>, Box<Expr>)>,
    otherwise: Option<Expr>,
) -> Expr {
    // DataFusion turns a searched CASE of booleans into AND and OR, which repeat its conditions.
    let is_volatile = || branches.iter().any(|(when, _)| when.is_volatile());
    let operand = operand.or_else(|| is_volatile().then(|| Box::new(LoweredExpr::constant(true).expr)));
    let otherwise = match otherwise {
        Some(Expr::Case(Case { expr: None, when_then_expr, else_expr })) if operand.is_none() => {
            branches.extend(when_then_expr);
            else_expr
        }
        other => other.map(Box::new),
    };
    Expr::Case(Case::new(operand, branches, otherwise))
}
