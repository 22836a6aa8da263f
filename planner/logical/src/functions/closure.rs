//! A compiled expression as a function. Its first input is a value, or each element of an array. The others are the
//! values that it takes from its surroundings.

use std::hash::{DefaultHasher, Hash, Hasher};
use std::iter::repeat_n;
use std::sync::Arc;

use arrow::array::{Array, ArrayRef, AsArray, ListArray, RecordBatch, UInt64Array, new_empty_array, new_null_array};
use arrow::buffer::OffsetBuffer;
use arrow::compute::{cast, concat, take};
use arrow::datatypes::{DataType, Field, FieldRef, Schema, SchemaRef};
use datafusion::common::tree_node::{Transformed, TransformedResult, TreeNodeRecursion};
use datafusion::common::{Column, DFSchema, Result, ScalarValue};
use datafusion::logical_expr::expr::ScalarFunction;
use datafusion::logical_expr::{
    ColumnarValue, Expr, ExprSchemable, ScalarFunctionArgs, ScalarUDFImpl, Signature, Volatility,
};
use datafusion::physical_expr::PhysicalExpr;
use meridian_fragment::TreeWalk;
use meridian_hyperfunctions::properties::Properties;
use meridian_hyperfunctions::string_budget::column_of;
use meridian_planner_base::errors::external;
use meridian_planner_base::supervision::block_on;
use meridian_planner_binder::deeper;
use meridian_proto::arrays::{ArrayLayout, has_shapes, with_shapes};
use meridian_proto::slices::single_row;
use tokio::sync::Mutex;

/// Longest body that a name shows. The names of nested closures would otherwise grow with each level.
const SHOWN_BYTES_MAX: usize = 256;
/// Most terms of a body that may take the place of its call. A longer one may be too costly for DataFusion.
const INLINED_TERMS_MAX: usize = 32;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum ClosureMode {
    Value,
    /// Like `Value`, but the whole body is evaluated for one row before the next.
    Rows,
    /// Like `Value`, but the operator of the call is to get one row at a time.
    SingleRows,
    /// The elements of an array, which keeps its shape.
    Elements,
}

#[derive(Debug)]
pub(crate) struct ClosureFunction {
    over: ClosureMode,
    body: Expr,
    compiled: Arc<dyn PhysicalExpr>,
    inputs: SchemaRef,
    body_type: DataType,
    /// Shows the body, since DataFusion tells the columns of a plan apart by the names of their expressions.
    name: String,
    signature: Signature,
    /// Lock that keeps the rows of parallel partitions from running at the same time.
    serial: Mutex<()>,
    /// Size of the body, with the bodies of the closures in it.
    pub terms: usize,
    needs_single_rows: bool,
    pub is_partial: bool,
    pub is_lasting: bool,
}

impl ClosureFunction {
    pub(crate) fn new(
        over: ClosureMode,
        body: Expr,
        compiled: Arc<dyn PhysicalExpr>,
        inputs: SchemaRef,
        body_type: DataType,
    ) -> Self {
        let mut shown = body.to_string();
        if shown.len() > SHOWN_BYTES_MAX {
            let mut hasher = DefaultHasher::new();
            shown.hash(&mut hasher);
            shown = format!("{:016x}", hasher.finish());
        }
        let name = format!("{}[{shown}]", if over == ClosureMode::Elements { "each" } else { "once" });
        let is_volatile = over == ClosureMode::SingleRows || body.is_volatile();
        let volatility = if is_volatile { Volatility::Volatile } else { Volatility::Immutable };
        Self {
            terms: terms_of(&body),
            needs_single_rows: over == ClosureMode::SingleRows || needs_single_rows(&body),
            is_partial: true,
            is_lasting: false,
            over,
            body,
            compiled,
            inputs,
            body_type,
            name,
            serial: Mutex::new(()),
            signature: Signature::variadic_any(volatility),
        }
    }

    pub(crate) fn called_by(expr: &Expr) -> Option<&Self> {
        if let Expr::ScalarFunction(call) = expr { call.func.inner().downcast_ref() } else { None }
    }

    pub(crate) fn body(&self) -> &Expr {
        &self.body
    }

    fn row_by_row(&self, columns: &[ArrayRef]) -> Result<ArrayRef> {
        let _serial = self.serial.try_lock().or_else(|_| block_on(self.serial.lock())).map_err(external)?;
        let mut results = vec![new_empty_array(&self.body_type)];
        for row in 0..columns[0].len() {
            results.push(self.evaluate(&columns.iter().map(|column| single_row(column, row)).collect::<Vec<_>>())?);
        }
        Ok(concat(&results.iter().map(AsRef::as_ref).collect::<Vec<_>>())?)
    }

    pub(super) fn evaluate(&self, columns: &[ArrayRef]) -> Result<ArrayRef> {
        if columns[0].is_empty() {
            return Ok(new_empty_array(&self.body_type));
        }
        // Equal SQL types may differ in the names and the nullability of their nested fields.
        let held = |(column, field): (&ArrayRef, &FieldRef)| cast(column, field.data_type());
        let columns = columns.iter().zip(self.inputs.fields()).map(held).collect::<Result<_, _>>()?;
        let batch = RecordBatch::try_new(Arc::clone(&self.inputs), columns)?;
        Ok(cast(&column_of(&deeper(|| self.compiled.evaluate(&batch))?, batch.num_rows())?, &self.body_type)?)
    }

    fn of_elements(&self, arrays: &ArrayRef, others: &[ColumnarValue]) -> Result<ArrayRef> {
        let item = Arc::new(Field::new_list_field(self.body_type.clone(), true));
        let Some(lists) = arrays.as_list_opt::<i32>() else {
            return Ok(new_null_array(&DataType::List(item), arrays.len()));
        };
        // The body must not fail on a trailer, nor on what Arrow stores below a NULL list or outside of a slice.
        let spans: Vec<_> = (0..lists.len()).map(|row| ArrayLayout::elements_of(lists, row)).collect();
        let lengths: Vec<usize> = spans.iter().map(ExactSizeIterator::len).collect();
        let places = UInt64Array::from_iter_values(spans.into_iter().flatten().map(|slot| slot as u64));
        let mut columns = vec![take(lists.values(), &places, None)?];
        for other in others {
            columns.push(match other {
                ColumnarValue::Scalar(_) => column_of(other, places.len())?,
                ColumnarValue::Array(values) => {
                    let rows = (0_u64..).zip(&lengths).flat_map(|(row, length)| repeat_n(row, *length));
                    take(values, &UInt64Array::from_iter_values(rows), None)?
                }
            });
        }
        let (offsets, elements) = (OffsetBuffer::from_lengths(lengths), self.evaluate(&columns)?);
        let results = ListArray::try_new(item, offsets, elements, lists.nulls().cloned())?;
        if !has_shapes(lists) {
            return Ok(Arc::new(results));
        }
        Ok(Arc::new(with_shapes(&results, |row| ArrayLayout::of_row(lists, row).shape)?))
    }
}

impl PartialEq for ClosureFunction {
    fn eq(&self, other: &Self) -> bool {
        std::ptr::eq(self, other)
            || (self.over, &self.name, &self.inputs, &self.body)
                == (other.over, &other.name, &other.inputs, &other.body)
    }
}

impl Eq for ClosureFunction {}

impl Hash for ClosureFunction {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.name.hash(state);
    }
}

impl ScalarUDFImpl for ClosureFunction {
    fn name(&self) -> &str {
        &self.name
    }

    fn signature(&self) -> &Signature {
        &self.signature
    }

    fn return_type(&self, _types: &[DataType]) -> Result<DataType> {
        Ok(match self.over {
            ClosureMode::Value | ClosureMode::Rows | ClosureMode::SingleRows => self.body_type.clone(),
            ClosureMode::Elements => DataType::new_list(self.body_type.clone(), true),
        })
    }

    fn invoke_with_args(&self, args: ScalarFunctionArgs) -> Result<ColumnarValue> {
        let is_constant = self.signature.volatility != Volatility::Volatile
            && args.args.iter().all(|arg| matches!(arg, ColumnarValue::Scalar(_)));
        let rows = if is_constant { 1 } else { args.number_rows };
        let column = |arg: &ColumnarValue| column_of(arg, rows);
        let result = match self.over {
            ClosureMode::Value | ClosureMode::SingleRows => {
                self.evaluate(&args.args.iter().map(column).collect::<Result<Vec<_>>>()?)?
            }
            ClosureMode::Rows => self.row_by_row(&args.args.iter().map(column).collect::<Result<Vec<_>>>()?)?,
            ClosureMode::Elements => self.of_elements(&column(&args.args[0])?, &args.args[1..])?,
        };
        if is_constant {
            return Ok(ColumnarValue::Scalar(ScalarValue::try_from_array(&result, 0)?));
        }
        Ok(ColumnarValue::Array(result))
    }
}

impl Properties for ClosureFunction {
    fn is_lasting(&self) -> bool {
        self.is_lasting
    }
}

/// The body of a short closure over the arguments of its call, with `first` in place of the one that it repeats.
pub(crate) fn inlined_call(call: &ScalarFunction, first: &Expr) -> Option<Expr> {
    let closure = call.func.inner().downcast_ref::<ClosureFunction>()?;
    let argument = |place: usize| if place == 0 { first } else { &call.args[place] };
    if closure.over != ClosureMode::Value || closure.terms > INLINED_TERMS_MAX {
        return None;
    }
    let inlined = closure.body.clone().transform_up(|part| match part.try_as_col() {
        Some(input) => Ok(Transformed::yes(argument(closure.inputs.index_of(&input.name)?).clone())),
        None => Ok(Transformed::no(part)),
    });
    inlined.data().ok()
}

pub(crate) fn needs_single_rows(expr: &Expr) -> bool {
    expr.exists(|part| Ok(ClosureFunction::called_by(part).is_some_and(|closure| closure.needs_single_rows)))
        .unwrap_or(false)
}

/// The size of an expression. A closure counts with its body, which each copy of its call would evaluate.
pub(crate) fn terms_of(expr: &Expr) -> usize {
    let mut terms = 0;
    // The walk never fails.
    let _ = expr.apply(|part| {
        terms += 1 + ClosureFunction::called_by(part).map_or(0, |closure| closure.terms);
        Ok(TreeNodeRecursion::Continue)
    });
    terms
}

/// An argument of a closure, with its type.
pub(crate) type ClosureInput = (Expr, DataType);

/// Replaces everything that comes from outside of an expression by a column, and adds it to `inputs`.
pub(crate) fn capture_inputs(
    body: Expr,
    inputs: &mut Vec<ClosureInput>,
    type_of: &dyn Fn(&Column) -> Result<DataType>,
) -> Result<Expr> {
    let replaced = body.transform_down(|expr| {
        let data_type = match &expr {
            Expr::Column(column) => type_of(column)?,
            Expr::Exists(_) | Expr::InSubquery(_) | Expr::SetComparison(_) => DataType::Boolean,
            Expr::OuterReferenceColumn(..) | Expr::Placeholder(_) | Expr::ScalarSubquery(_) => {
                expr.get_type(&DFSchema::empty())?
            }
            _ => return Ok(Transformed::no(expr)),
        };
        let place = inputs.iter().position(|(input, _)| *input == expr).unwrap_or(inputs.len());
        inputs.extend((place == inputs.len()).then_some((expr, data_type)));
        Ok(Transformed::new(Expr::Column(Column::new_unqualified(input_name(place))), true, TreeNodeRecursion::Jump))
    });
    replaced.data()
}

/// The columns that a result of [`capture_inputs`] reads.
pub(crate) fn input_schema(inputs: &[ClosureInput]) -> SchemaRef {
    let field =
        |(place, (_, data_type)): (usize, &ClosureInput)| Field::new(input_name(place), data_type.clone(), true);
    Arc::new(Schema::new(inputs.iter().enumerate().map(field).collect::<Vec<_>>()))
}

fn input_name(place: usize) -> String {
    format!("input{place}")
}
