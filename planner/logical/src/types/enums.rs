//! Enum types in plans. A value is stored and sent as its label, in a text field that carries the type's OID. Casts
//! check the labels, and everything that orders values uses the labels' positions.

use std::sync::Arc;

use arrow::array::ArrayRef;
use arrow::datatypes::{DataType, Field, FieldRef};
use datafusion::common::config::ConfigOptions;
use datafusion::common::tree_node::Transformed;
use datafusion::common::{DFSchema, Result};
use datafusion::functions_aggregate::first_last::first_value_udaf;
use datafusion::logical_expr::expr::{AggregateFunction, Case, Sort, WindowFunction};
use datafusion::logical_expr::expr_rewriter::NamePreserver;
use datafusion::logical_expr::utils::merge_schema;
use datafusion::logical_expr::{
    ColumnarValue, Distinct, Expr, ExprFunctionExt, ExprSchemable, LogicalPlan, Operator, ReturnFieldArgs,
    ScalarFunctionArgs, ScalarUDF, ScalarUDFImpl, Signature, Volatility, lit,
};
use datafusion::optimizer::AnalyzerRule;
use datafusion::scalar::ScalarValue;
use datafusion::sql::sqlparser::ast;
use meridian_fragment::{PlanWalk, TreeWalk};
use meridian_hyperfunctions::quote_identifier;
use meridian_planner_base::error::SqlError;
use meridian_planner_base::errors::external;
use meridian_planner_syntax::name::Name;
use meridian_planner_syntax::statements::columns::user_type;
use meridian_proto::SqlType;
use meridian_proto::modifier::Modifier;

#[derive(Debug, PartialEq, Eq, Hash)]
pub struct EnumType {
    pub oid: u32,
    pub namespace: String,
    pub name: String,
    /// Whether the name alone finds the type.
    pub is_visible: bool,
    pub labels: Vec<String>,
}

/// The enum types of a statement's catalog.
#[derive(Clone, Debug, Default)]
pub struct Enums(pub Vec<Arc<EnumType>>);

impl EnumType {
    pub fn shown(&self) -> String {
        let name = quote_identifier(&self.name);
        if self.is_visible { name } else { format!("{}.{name}", quote_identifier(&self.namespace)) }
    }

    /// Fails with 22P02 unless all texts are labels.
    pub fn check(&self, texts: &ArrayRef) -> Result<(), SqlError> {
        arrow::array::as_string_array(texts).iter().flatten().try_for_each(|text| self.check_label(text))
    }

    fn check_label(&self, text: &str) -> Result<(), SqlError> {
        if self.labels.iter().any(|label| label == text) {
            return Ok(());
        }
        Err(SqlError::new("22P02", format!("invalid input value for enum {}: \"{text}\"", self.shown())))
    }

    fn check_constant(&self, expr: &Expr) -> Result<()> {
        match expr {
            Expr::Literal(ScalarValue::Utf8(Some(text)), _) => self.check_label(text).map_err(external),
            _ => Ok(()),
        }
    }

    fn field(&self) -> Field {
        Modifier::Enum(self.oid).mark(SqlType::Text.field("cast", true))
    }

    /// Replaces a value by the position of its label. Data nodes evaluate that without knowing the type.
    fn rank(&self, value: &mut Expr) {
        let arms = (0_i32..).zip(&self.labels).map(|(place, label)| (Box::new(lit(label)), Box::new(lit(place))));
        if !self.labels.is_empty() {
            *value = Expr::Case(Case::new(Some(Box::new(std::mem::take(value))), arms.collect(), None));
        }
    }

    /// The label at a position.
    fn label(&self, place: Expr) -> Expr {
        let arms = (0_i32..).zip(&self.labels).map(|(place, label)| (Box::new(lit(place)), Box::new(lit(label))));
        if self.labels.is_empty() { place } else { Expr::Case(Case::new(Some(Box::new(place)), arms.collect(), None)) }
    }

    fn marked(self: &Arc<Self>, text: Expr) -> Expr {
        let signature = Signature::exact(vec![DataType::Utf8], Volatility::Immutable);
        ScalarUDF::new_from_impl(ToEnum { of: Arc::clone(self), signature }).call(vec![text])
    }
}

impl Enums {
    pub fn by_oid(&self, oid: u32) -> Option<&Arc<EnumType>> {
        self.0.iter().find(|of| of.oid == oid)
    }

    pub fn by_name(&self, name: &Name) -> Option<&Arc<EnumType>> {
        self.0.iter().find(|of| {
            of.name == name.name && name.schema.as_ref().map_or(of.is_visible, |schema| *schema == of.namespace)
        })
    }

    /// The field that a cast to this type produces, if it is an enum type.
    pub(crate) fn cast_field(&self, data_type: &ast::DataType) -> Option<Field> {
        Some(self.by_name(&user_type(data_type)?)?.field())
    }

    fn of_field(&self, field: &Field) -> Option<&Arc<EnumType>> {
        self.by_oid(Modifier::of_field(field)?.enum_oid()?)
    }

    fn type_of(&self, expr: &Expr, schema: &DFSchema) -> Option<&Arc<EnumType>> {
        match expr {
            Expr::Cast(cast) => self.of_field(&cast.field),
            _ => self.of_field(&expr.to_field(schema).ok()?.1),
        }
    }

    fn rewrite_node(&self, plan: LogicalPlan) -> Result<Transformed<LogicalPlan>> {
        let (schema, names) = (merge_schema(&plan.inputs()), NamePreserver::new(&plan));
        let rewritten = plan.map_exprs(|expr| {
            let name = names.save(&expr);
            let rewritten = expr.transform_up(|expr| self.rewrite(expr, &schema).map(Transformed::yes))?;
            Ok(rewritten.update_data(|expr| name.restore(expr)))
        });
        let mut plan = rewritten?.data;
        match &mut plan {
            LogicalPlan::Sort(sort) => self.rank_order(&mut sort.expr, &schema),
            LogicalPlan::Distinct(Distinct::On(on)) => self.rank_distinct(on, &schema),
            _ => {}
        }
        plan.recompute_schema().map(Transformed::yes)
    }

    fn rank_distinct(&self, on: &mut datafusion::logical_expr::DistinctOn, schema: &DFSchema) {
        let order = on.sort_expr.iter_mut().flatten().map(|by| &mut by.expr);
        for expr in on.on_expr.iter_mut().chain(order) {
            if let Some(of) = self.type_of(expr, schema) {
                of.rank(expr);
            }
        }
    }

    fn rewrite(&self, mut expr: Expr, schema: &DFSchema) -> Result<Expr> {
        let mut result = None;
        match &mut expr {
            Expr::Cast(cast) => {
                if let Some(of) = self.of_field(&cast.field) {
                    of.check_constant(&cast.expr)?;
                    return Ok(of.marked(std::mem::take(&mut cast.expr)));
                }
            }
            Expr::BinaryExpr(binary) => {
                let orders = matches!(binary.op, Operator::Lt | Operator::LtEq | Operator::Gt | Operator::GtEq);
                if orders || matches!(binary.op, Operator::Eq | Operator::NotEq) {
                    self.unify(vec![&mut binary.left, &mut binary.right], orders, schema)?;
                }
            }
            Expr::Between(between) => {
                self.unify(vec![&mut between.expr, &mut between.low, &mut between.high], true, schema)?;
            }
            Expr::InList(list) => {
                self.unify(list.list.iter_mut().chain([&mut *list.expr]).collect(), false, schema)?;
            }
            Expr::Case(case) => {
                let values = case.when_then_expr.iter_mut().map(|(_, value)| &mut **value);
                result = self.unify(values.chain(case.else_expr.as_deref_mut()).collect(), false, schema)?;
            }
            Expr::ScalarFunction(call) if ["coalesce", "nullif"].contains(&call.name()) => {
                result = self.unify(call.args.iter_mut().collect(), false, schema)?
            }
            Expr::ScalarFunction(call) if ["greatest", "least"].contains(&call.name()) => {
                if let Some(of) = self.unify(call.args.iter_mut().collect(), true, schema)? {
                    return Ok(of.marked(of.label(expr)));
                }
            }
            Expr::ScalarFunction(call) if call.name() == "pg_typeof" => {
                if let Some(of) = call.args.first().and_then(|value| self.type_of(value, schema)) {
                    return Ok(lit(of.shown()));
                }
            }
            Expr::AggregateFunction(call) => {
                self.rank_order(&mut call.params.order_by, schema);
                if let Some(extreme) = self.extreme(call, schema) {
                    return extreme;
                }
            }
            Expr::WindowFunction(call) => self.rank_window(call, schema)?,
            _ => {}
        }
        Ok(match result {
            Some(of) => of.marked(expr),
            None => expr,
        })
    }

    /// The enum type of operands that must have the same type. With `orders` the operands become positions.
    fn unify(&self, operands: Vec<&mut Expr>, orders: bool, schema: &DFSchema) -> Result<Option<&Arc<EnumType>>> {
        let Some(of) = operands.iter().find_map(|operand| self.type_of(operand, schema)) else { return Ok(None) };
        for operand in operands {
            of.check_constant(operand)?;
            if orders {
                of.rank(operand);
            }
        }
        Ok(Some(of))
    }

    fn rank_order(&self, order: &mut [Sort], schema: &DFSchema) {
        for by in order {
            if let Some(of) = self.type_of(&by.expr, schema) {
                of.rank(&mut by.expr);
            }
        }
    }

    fn rank_window(&self, call: &mut WindowFunction, schema: &DFSchema) -> Result<()> {
        if ["min", "max"].contains(&call.fun.name())
            && call.params.args.iter().any(|of| self.type_of(of, schema).is_some())
        {
            return Err(external(SqlError::unsupported("min and max of an enum type over a window are not supported")));
        }
        self.rank_order(&mut call.params.order_by, schema);
        Ok(())
    }

    /// `min` or `max` of an enum type, as the first value in the order of the labels.
    fn extreme(&self, call: &AggregateFunction, schema: &DFSchema) -> Option<Result<Expr>> {
        let value = call.params.args.first().filter(|_| ["min", "max"].contains(&call.func.name()))?;
        let mut place = value.clone();
        self.type_of(value, schema)?.rank(&mut place);
        let first =
            first_value_udaf().call(vec![value.clone()]).order_by(vec![place.sort(call.func.name() == "min", false)]);
        Some(match &call.params.filter {
            Some(filter) => first.filter(Expr::clone(filter)).build(),
            None => first.build(),
        })
    }
}

impl AnalyzerRule for Enums {
    fn name(&self) -> &str {
        "enums"
    }

    fn analyze(&self, plan: LogicalPlan, _config: &ConfigOptions) -> Result<LogicalPlan> {
        if self.0.is_empty() {
            return Ok(plan);
        }
        Ok(plan.transform_up_nested(|plan| self.rewrite_node(plan))?.data)
    }
}

/// The cast of a text to an enum type.
#[derive(Debug, PartialEq, Eq, Hash)]
struct ToEnum {
    of: Arc<EnumType>,
    signature: Signature,
}

impl ScalarUDFImpl for ToEnum {
    fn name(&self) -> &'static str {
        "enum_in"
    }

    fn signature(&self) -> &Signature {
        &self.signature
    }

    fn return_type(&self, _types: &[DataType]) -> Result<DataType> {
        Ok(DataType::Utf8)
    }

    fn return_field_from_args(&self, _args: ReturnFieldArgs) -> Result<FieldRef> {
        Ok(Arc::new(self.of.field()))
    }

    fn invoke_with_args(&self, mut args: ScalarFunctionArgs) -> Result<ColumnarValue> {
        let texts = args.args.swap_remove(0);
        self.of.check(&texts.to_array(1)?).map_err(external)?;
        Ok(texts)
    }
}
