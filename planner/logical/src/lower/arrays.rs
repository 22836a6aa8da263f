//! Arrays with several dimensions. A plan gathers arrays in a list, as it does other values, and then stacks them into
//! one array. SQL never sees such a list.

use arrow::datatypes::DataType;
use datafusion::common::ScalarValue;
use datafusion::logical_expr::{Expr, Operator};
use meridian_planner_binder::casts::CastContext;
use meridian_planner_binder::tree;
use meridian_planner_binder::types::ExprType;
use meridian_proto::arrays::TRAILER_SLOTS_MIN;

use super::value::DeclaredType;
use super::{LoweredExpr, QueryLowering, Result};

/// The kernels that stack a list of arrays, by the rules of `ARRAY[a, b]` and of `array_agg`.
const CONSTRUCTED: &str = "array_stack";
const ACCUMULATED: &str = "array_accumulate";

impl QueryLowering<'_> {
    /// `ARRAY[...]`
    pub(super) fn array(&mut self, members: &[tree::BoundExpr], declared: DeclaredType<'_>) -> Result<LoweredExpr> {
        let may_need_escape = members.len() > TRAILER_SLOTS_MIN;
        let values = self.values(members)?;
        let values = self.align(values)?;
        let element = values.first().map_or_else(
            || declared.element().map_or(DataType::Null, DeclaredType::arrow),
            |first| first.data_type.clone(),
        );
        let mut list = match values.iter().map(|value| value.literal().cloned()).collect::<Option<Vec<_>>>() {
            Some(constants) => {
                LoweredExpr::constant(ScalarValue::List(ScalarValue::new_list(&constants, &element, true)))
            }
            None => self.kernel("make_array", values)?,
        };
        if may_need_escape {
            list = self.escaped(list)?;
        }

        if !needs_stacking(&list, declared.value_type) {
            return Ok(list);
        }
        let array = self.kernel(CONSTRUCTED, vec![list])?;
        Ok(self.folded_if_known(array))
    }

    /// The value, with one array in the place of a list of arrays unless its type is such a list.
    pub(super) fn stacked(&mut self, mut value: LoweredExpr, value_type: &ExprType) -> Result<LoweredExpr> {
        while needs_stacking(&value, value_type) {
            value = self.kernel(ACCUMULATED, vec![value])?;
        }
        Ok(value)
    }

    /// The elements of an array of any dimensions, in one.
    pub(super) fn flattened(&mut self, array: LoweredExpr) -> Result<LoweredExpr> {
        let vectors = self.kernel("array_elements", vec![array])?;
        self.without_vectors(vectors)
    }

    /// The numbers in an array of the catalogs' vectors, or else the array.
    pub(super) fn without_vectors(&mut self, array: LoweredExpr) -> Result<LoweredExpr> {
        if matches!(array.element(), DataType::List(_)) { self.kernel("flatten", vec![array]) } else { Ok(array) }
    }

    /// The elements of one of the catalogs' vectors, as an array that begins at 0. A vector is held as a plain array.
    pub(super) fn numbered_from_zero(&mut self, vector: LoweredExpr) -> Result<LoweredExpr> {
        self.once(vector, |lowering, vector| {
            let (zero, one) = (LoweredExpr::constant(0), LoweredExpr::constant(1));
            let empty = lowering.kernel("array_range", vec![vector.clone(), one.clone(), zero.clone()])?;
            let last = lowering.kernel("cardinality", vec![vector.clone()])?.with(Operator::Minus, one);
            let last = last.when(vector.expr.clone().is_not_null(), Some(zero.clone()));
            lowering.kernel("array_assign_slice", vec![empty, vector, zero, last])
        })
    }

    /// A call of one of DataFusion's functions that PostgreSQL lacks. They would take a trailer for elements.
    pub(super) fn extension_call(&mut self, name: &str, mut values: Vec<LoweredExpr>) -> Result<LoweredExpr> {
        if let ("flatten", [array @ LoweredExpr { data_type: DataType::List(_), .. }]) = (name, values.as_slice()) {
            return self.flatten_call(array.clone());
        }
        for value in &mut values {
            *value = self.plain(value.clone())?;
        }
        self.kernel(name, values)
    }

    /// The value, which fails if it is an array with several dimensions, or with another lower bound than 1.
    pub(super) fn plain(&mut self, value: LoweredExpr) -> Result<LoweredExpr> {
        if !matches!(value.data_type, DataType::List(_)) {
            return Ok(value);
        }
        let checked = self.kernel("array_plain", vec![value])?;
        Ok(self.folded_if_known(checked))
    }

    /// The plain array of all slots of a list that DataFusion has made.
    fn escaped(&mut self, list: LoweredExpr) -> Result<LoweredExpr> {
        let array = self.kernel("array_escape", vec![list])?;
        Ok(self.folded_if_known(array))
    }

    /// Released versions flatten arrays of different lengths, as in `flatten(array_agg(tags))`. So none are stacked.
    fn flatten_call(&mut self, array: LoweredExpr) -> Result<LoweredExpr> {
        let members = match &array.expr {
            Expr::ScalarFunction(call) if [CONSTRUCTED, ACCUMULATED].contains(&call.name()) => call.args[0].clone(),
            _ => return self.flattened(array),
        };
        let members = LoweredExpr::new(members, DataType::new_list(array.data_type, true));
        let members = self.each(members, |lowering, member| lowering.flattened(member))?;
        self.kernel("flatten", vec![members])
    }
}

/// Whether an expression converts one of the catalogs' vectors to an array, in this context.
pub(super) fn is_cast_of_vector(value: &tree::BoundExpr, context: CastContext) -> bool {
    let tree::ExprKind::Cast(inner, own_context) = &value.node else { return false };
    *own_context == context
        && matches!(value.value_type, ExprType::Array(_))
        && matches!(inner.value_type, ExprType::Catalog(vector) if vector.is_vector())
}

fn needs_stacking(value: &LoweredExpr, value_type: &ExprType) -> bool {
    matches!(value.element(), DataType::List(_))
        && matches!(value_type, ExprType::Array(element) if element.element().is_none())
}
