//! Object identifiers. `'t'::regclass` and `oid::regclass` are converted by the names in the statement's catalog.
//! Results whose types only catalogs have are converted to the texts that clients expect.

use std::fmt;
use std::hash::{Hash, Hasher};
use std::sync::Arc;

use arrow::array::{Array, ArrayRef, AsArray, Int64Array, ListArray, StringArray, UInt32Array};
use arrow::compute::cast;
use arrow::datatypes::{DataType, Field, FieldRef, Int64Type, UInt32Type};
use datafusion::common::config::ConfigOptions;
use datafusion::common::tree_node::{Transformed, TransformedResult, TreeNodeRecursion};
use datafusion::common::{Column, DFSchema, Result, ScalarValue, internal_err};
use datafusion::logical_expr::expr::Cast;
use datafusion::logical_expr::expr_rewriter::NamePreserver;
use datafusion::logical_expr::utils::merge_schema;
use datafusion::logical_expr::{
    ColumnarValue, Distinct, Expr, ExprSchemable, LogicalPlan, LogicalPlanBuilder, ReturnFieldArgs, ScalarFunctionArgs,
    ScalarUDF, ScalarUDFImpl, Signature, Volatility,
};
use datafusion::optimizer::AnalyzerRule;
use meridian_fragment::{PlanWalk, TreeWalk};
use meridian_planner_base::catalog_types::CatalogType;
use meridian_planner_base::error::SqlError;
use meridian_planner_base::errors::external;
use meridian_proto::SqlType;

/// Looks up catalog objects for a statement.
pub trait Objects: fmt::Debug + Send + Sync {
    /// # Errors
    /// The error of PostgreSQL's input function for the type if there is no such object.
    fn find(&self, catalog_type: CatalogType, name: &str) -> Result<u32, SqlError>;

    /// The object's name as its type shows it; `None` if there is no such object.
    fn name(&self, catalog_type: CatalogType, oid: u32) -> Result<Option<String>, SqlError>;
}

#[derive(Debug)]
pub(crate) struct Identifiers(pub Arc<dyn Objects>);

impl AnalyzerRule for Identifiers {
    fn name(&self) -> &str {
        "object_identifiers"
    }

    fn analyze(&self, plan: LogicalPlan, _config: &ConfigOptions) -> Result<LogicalPlan> {
        if has_identifiers(&plan)? { plan.transform_up_nested(|plan| self.plan(plan)).data() } else { Ok(plan) }
    }
}

/// The type of an expression whose OIDs stand for names where texts are joined.
pub(crate) fn named_type(value: &Expr, schema: &DFSchema) -> Option<CatalogType> {
    let (_, field) = value.to_field(schema).ok()?;
    CatalogType::of_field(&field).filter(|of| of.is_named() && !field.data_type().is_string())
}

/// Whether a plan has casts or columns of catalog types. Most plans have none, and are not rewritten.
fn has_identifiers(plan: &LogicalPlan) -> Result<bool> {
    let is_one = |field: &Field| {
        CatalogType::of_field(field).is_some_and(|found| found.is_written_out() || found == CatalogType::Char)
    };
    let mut found = false;
    plan.apply_nested(|plan| {
        if let LogicalPlan::TableScan(scan) = plan {
            found |= scan.source.schema().fields().iter().any(|field| is_one(field));
        }
        plan.apply_exprs(|expr| {
            expr.apply(|expr| {
                found |= match expr {
                    Expr::Cast(cast) => is_one(&cast.field),
                    Expr::ScalarFunction(function) => function.name().starts_with("to_reg"),
                    _ => false,
                };
                Ok(if found { TreeNodeRecursion::Stop } else { TreeNodeRecursion::Continue })
            })
        })
    })?;
    Ok(found)
}

impl Identifiers {
    fn plan(&self, plan: LogicalPlan) -> Result<Transformed<LogicalPlan>> {
        let mut schema = merge_schema(&plan.inputs());
        if let LogicalPlan::TableScan(scan) = &plan {
            schema.merge(&DFSchema::try_from_qualified_schema(scan.table_name.clone(), &scan.source.schema())?);
        }
        let names = NamePreserver::new(&plan);
        let plan = plan.map_exprs(|expr| {
            let name = names.save(&expr);
            let rewritten = expr.transform_up(|expr| self.expr(expr, &schema))?;
            Ok(rewritten.update_data(|expr| name.restore(expr)))
        })?;
        if plan.transformed { plan.map_data(LogicalPlan::recompute_schema) } else { Ok(plan) }
    }

    /// Lets `array_to_string` join the names of objects, not their OIDs.
    fn joined(&self, mut expr: Expr, schema: &DFSchema) -> Transformed<Expr> {
        if let Expr::ScalarFunction(function) = &mut expr
            && function.name() == "array_to_string"
            && let Some(array) = function.args.first_mut()
            && let Ok((_, field)) = array.to_field(schema)
            && let Some(source) = CatalogType::of_field(&field).filter(|of| of.element().is_some() && !is_text(&field))
        {
            *array = call(&self.0, Direction::Write, source, std::mem::take(array));
            return Transformed::yes(expr);
        }
        Transformed::no(expr)
    }

    fn expr(&self, expr: Expr, schema: &DFSchema) -> Result<Transformed<Expr>> {
        if let Expr::ScalarFunction(function) = &expr
            && ["concat", "concat_ws", "format"].contains(&function.name())
        {
            return expr.map_children(|value| {
                Ok(match named_type(&value, schema) {
                    Some(source) => Transformed::yes(call(&self.0, Direction::Write, source, value)),
                    None => Transformed::no(value),
                })
            });
        }
        let Expr::Cast(Cast { expr: value, field }) = expr else { return Ok(self.joined(expr, schema)) };
        let plain = |value: Box<Expr>, field: FieldRef| Ok(Transformed::no(Expr::Cast(Cast { expr: value, field })));
        // The type of a parameter is still unknown.
        let Ok((_, from)) = value.to_field(schema) else { return plain(value, field) };
        match (CatalogType::of_field(&from), CatalogType::of_field(&field)) {
            (_, Some(target)) if is_text(&from) && target.element().is_some() => {
                let names = Expr::Cast(Cast { expr: value, field: Arc::new(texts().field(field.name(), true)) });
                Ok(Transformed::yes(call(&self.0, Direction::Read, target, names)))
            }
            (_, Some(target)) if from.data_type().is_string() && (target.is_named() || target == CatalogType::Char) => {
                Ok(Transformed::yes(call(&self.0, Direction::Read, target, *value)))
            }
            (Some(source), _) if source.element().is_some() && !is_text(&from) && is_text(&field) => {
                let expr = Box::new(call(&self.0, Direction::Write, source, *value));
                Ok(Transformed::yes(Expr::Cast(Cast { expr, field })))
            }
            (Some(source), _) if source.is_written_out() && !is_text(&from) && field.data_type().is_string() => {
                Ok(Transformed::yes(call(&self.0, Direction::Write, source, *value)))
            }
            _ => plain(value, field),
        }
    }
}

/// Whether a field holds texts, or arrays of them.
fn is_text(field: &Field) -> bool {
    match field.data_type() {
        DataType::List(item) => item.data_type().is_string(),
        other => other.is_string(),
    }
}

fn call(objects: &Arc<dyn Objects>, direction: Direction, catalog_type: CatalogType, argument: Expr) -> Expr {
    let signature = Signature::any(1, Volatility::Immutable);
    let function = Identify { direction, catalog_type, objects: Arc::clone(objects), signature };
    ScalarUDF::from(function).call(vec![argument])
}

/// Converts the columns of a plan to texts if only the catalog can format their values.
pub(crate) fn write_out(plan: LogicalPlan, objects: &Arc<dyn Objects>) -> Result<LogicalPlan> {
    let wanted = |field: &Field| {
        let held = CatalogType::of_field(field).filter(|_| !is_text(field));
        held.filter(|catalog_type| catalog_type.is_written_out())
    };
    if !plan.schema().fields().iter().any(|field| wanted(field).is_some()) {
        return Ok(plan);
    }
    let schema = Arc::clone(plan.schema());
    let first = Arc::clone(first_branch(&plan).schema());
    let columns = schema.iter().zip(first.fields()).map(|((qualifier, field), first)| {
        let column = Expr::Column(Column::from((qualifier, field)));
        match wanted(field) {
            // A union of oid and regclass is an oid.
            Some(_) if CatalogType::of_field(first) == Some(CatalogType::Oid) => {
                let oid = Cast { expr: Box::new(column), field: Arc::new(CatalogType::Oid.field(field.name(), true)) };
                Expr::Cast(oid).alias_qualified(qualifier.cloned(), field.name())
            }
            Some(catalog_type) => {
                let shown = call(objects, Direction::Show, catalog_type, column);
                shown.alias_qualified(qualifier.cloned(), field.name())
            }
            None => column,
        }
    });
    LogicalPlanBuilder::from(plan).project(columns)?.build()
}

fn first_branch(plan: &LogicalPlan) -> &LogicalPlan {
    match plan {
        LogicalPlan::Union(_)
        | LogicalPlan::Sort(_)
        | LogicalPlan::Limit(_)
        | LogicalPlan::Distinct(Distinct::All(_)) => first_branch(plan.inputs()[0]),
        _ => plan,
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Direction {
    Read,
    Write,
    /// Converts to text, but keeps the catalog type for the client.
    Show,
}

#[derive(Debug)]
struct Identify {
    direction: Direction,
    catalog_type: CatalogType,
    objects: Arc<dyn Objects>,
    signature: Signature,
}

impl PartialEq for Identify {
    fn eq(&self, other: &Self) -> bool {
        (self.direction, self.catalog_type) == (other.direction, other.catalog_type)
            && Arc::ptr_eq(&self.objects, &other.objects)
    }
}

impl Eq for Identify {}

impl Hash for Identify {
    fn hash<H: Hasher>(&self, state: &mut H) {
        (self.direction, self.catalog_type).hash(state);
    }
}

impl ScalarUDFImpl for Identify {
    fn name(&self) -> &'static str {
        match self.direction {
            Direction::Read => "identifier_in",
            Direction::Write | Direction::Show => "identifier_out",
        }
    }

    fn signature(&self) -> &Signature {
        &self.signature
    }

    fn return_type(&self, _types: &[DataType]) -> Result<DataType> {
        Ok(if self.direction == Direction::Read { self.catalog_type.arrow() } else { self.catalog_type.written() })
    }

    fn return_field_from_args(&self, args: ReturnFieldArgs) -> Result<FieldRef> {
        let nullable = args.arg_fields.iter().any(|field| field.is_nullable());
        Ok(Arc::new(match self.direction {
            Direction::Read => self.catalog_type.field(self.name(), nullable),
            Direction::Write if self.catalog_type.element().is_some() => texts().field(self.name(), nullable),
            Direction::Write => SqlType::Text.field(self.name(), nullable),
            Direction::Show => {
                let field = self.catalog_type.field(self.name(), nullable);
                Field::new(self.name(), self.catalog_type.written(), nullable).with_metadata(field.metadata().clone())
            }
        }))
    }

    fn invoke_with_args(&self, args: ScalarFunctionArgs) -> Result<ColumnarValue> {
        let [argument] = args.args.as_slice() else { return internal_err!("{} takes one value", self.name()) };
        let whole = matches!(argument, ColumnarValue::Scalar(_));
        let values = argument.to_array(if whole { 1 } else { args.number_rows })?;
        let result =
            if self.catalog_type.element().is_some() { self.of_arrays(values)? } else { self.of_values(&values)? };
        if whole {
            return Ok(ColumnarValue::Scalar(ScalarValue::try_from_array(&result, 0)?));
        }
        Ok(ColumnarValue::Array(result))
    }
}

impl Identify {
    fn of_values(&self, values: &ArrayRef) -> Result<ArrayRef> {
        match self.direction {
            Direction::Read => self.read(&cast(values, &DataType::Utf8)?),
            Direction::Write | Direction::Show => self.write(values),
        }
    }

    fn of_arrays(&self, values: ArrayRef) -> Result<ArrayRef> {
        let Some(lists) = values.as_list_opt::<i32>() else { return internal_err!("{} takes arrays", self.name()) };
        let elements = self.of_values(lists.values())?;
        let item = Arc::new(Field::new_list_field(elements.data_type().clone(), true));
        Ok(Arc::new(ListArray::try_new(item, lists.offsets().clone(), elements, lists.nulls().cloned())?))
    }

    fn kind_of_object(&self) -> CatalogType {
        self.catalog_type.element().unwrap_or(self.catalog_type)
    }

    fn read(&self, texts: &ArrayRef) -> Result<ArrayRef> {
        let texts = texts.as_string::<i32>();
        if self.catalog_type == CatalogType::Char {
            let first = |text: &str| text.chars().next().map(String::from).unwrap_or_default();
            return Ok(Arc::new(texts.iter().map(|text| text.map(first)).collect::<StringArray>()));
        }
        let find = |text: Option<&str>| text.map(|text| self.objects.find(self.kind_of_object(), text)).transpose();
        let oids = texts.iter().map(find).collect::<Result<UInt32Array, SqlError>>().map_err(external)?;
        Ok(Arc::new(oids))
    }

    fn write(&self, values: &ArrayRef) -> Result<ArrayRef> {
        if self.catalog_type.is_vector() {
            return write_vectors(values);
        }
        let oids = cast(values, &DataType::UInt32)?;
        let write = |oid: u32| -> Result<String, SqlError> {
            if oid == 0 {
                return Ok("-".to_owned());
            }
            Ok(self.objects.name(self.kind_of_object(), oid)?.unwrap_or_else(|| oid.to_string()))
        };
        let texts = oids.as_primitive::<UInt32Type>().iter().map(|oid| oid.map(write).transpose());
        Ok(Arc::new(texts.collect::<Result<StringArray, SqlError>>().map_err(external)?))
    }
}

fn texts() -> SqlType {
    SqlType::Array(Box::new(SqlType::Text))
}

/// Writes vectors with blanks between their elements.
fn write_vectors(values: &ArrayRef) -> Result<ArrayRef> {
    let Some(lists) = values.as_list_opt::<i32>() else { return internal_err!("a vector is a list") };
    let text = |elements: Option<ArrayRef>| -> Result<Option<String>> {
        let Some(elements) = elements else { return Ok(None) };
        let numbers: Int64Array = cast(&elements, &DataType::Int64)?.as_primitive::<Int64Type>().clone();
        let numbers: Vec<_> = numbers.iter().flatten().map(|number| number.to_string()).collect();
        Ok(Some(numbers.join(" ")))
    };
    Ok(Arc::new(lists.iter().map(text).collect::<Result<StringArray>>()?))
}
