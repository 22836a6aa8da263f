//! Aggregates that must see their rows in order, on one thread: those of users, and summaries with ORDER BY. A window
//! feeds such an aggregate row by row. A group's rows are gathered in an array first, which [`over_rows`] reduces.

use std::sync::Arc;

use arrow::array::{Array, ArrayRef, AsArray, ListArray, new_empty_array, new_null_array};
use arrow::buffer::OffsetBuffer;
use arrow::compute::{cast, concat};
use arrow::datatypes::{DataType, Field, Schema};
use datafusion::common::{Result, ScalarValue, internal_err};
use datafusion::logical_expr::function::AccumulatorArgs;
use datafusion::logical_expr::{
    Accumulator, AggregateUDF, AggregateUDFImpl, ColumnarValue, ScalarFunctionArgs, ScalarUDF, ScalarUDFImpl,
    Signature, Volatility,
};
use meridian_hyperfunctions::string_budget::column_of;
use meridian_proto::arrays::{escape, has_shapes};
use meridian_proto::slices::{own_bytes, single_row};

use super::closure::ClosureFunction;

/// The steps of a user's aggregate. Each is a [`ClosureFunction`] over the state and the arguments.
#[derive(Debug, PartialEq, Eq, Hash)]
pub(crate) struct FoldSteps {
    pub initial: ScalarUDF,
    pub next: ScalarUDF,
    /// For a strict step: the state after the first row without NULLs, if the initial one is NULL.
    pub seed: Option<ScalarUDF>,
    /// Whether the step only appends its argument. Row by row, that would copy the array each time.
    pub appends: bool,
    pub state_type: DataType,
    pub argument_count: usize,
}

/// The aggregate whose result is the last state.
pub(crate) fn fold(routine: &str, steps: FoldSteps) -> Arc<AggregateUDF> {
    let name = format!("{routine}[{}]", steps.next.name());
    Arc::new(Fold { name, steps: Arc::new(steps), signature: Signature::variadic_any(Volatility::Immutable) }.into())
}

/// The function that aggregates an array of records, whose fields are the arguments. NULL stands for no rows.
pub(crate) fn over_rows(function: Arc<AggregateUDF>, result: DataType) -> ScalarUDF {
    let (name, signature) = (format!("{}_of_rows", function.name()), Signature::any(1, Volatility::Immutable));
    OverRows { name, function, result, signature }.into()
}

#[derive(Debug, PartialEq, Eq, Hash)]
struct Fold {
    name: String,
    steps: Arc<FoldSteps>,
    signature: Signature,
}

impl FoldSteps {
    fn evaluate(step: &ScalarUDF, columns: &[ArrayRef]) -> Result<ArrayRef> {
        match step.inner().downcast_ref::<ClosureFunction>() {
            Some(closure) => closure.evaluate(columns),
            None => internal_err!("the step of an aggregate is not compiled"),
        }
    }

    fn first_state(&self) -> Result<ArrayRef> {
        Self::evaluate(&self.initial, &vec![new_null_array(&DataType::Null, 1); 1 + self.argument_count])
    }
}

impl AggregateUDFImpl for Fold {
    fn name(&self) -> &str {
        &self.name
    }

    fn signature(&self) -> &Signature {
        &self.signature
    }

    fn return_type(&self, _types: &[DataType]) -> Result<DataType> {
        Ok(self.steps.state_type.clone())
    }

    fn default_value(&self, _data_type: &DataType) -> Result<ScalarValue> {
        ScalarValue::try_from_array(&self.steps.first_state()?, 0)
    }

    fn accumulator(&self, _args: AccumulatorArgs) -> Result<Box<dyn Accumulator>> {
        let state = self.steps.first_state()?;
        Ok(Box::new(FoldState { steps: Arc::clone(&self.steps), has_started: state.is_valid(0), state }))
    }
}

#[derive(Debug)]
struct FoldState {
    steps: Arc<FoldSteps>,
    /// One value.
    state: ArrayRef,
    /// Whether there has been a state. A strict step keeps a later NULL for good.
    has_started: bool,
}

impl FoldState {
    fn append(&mut self, values: &ArrayRef) -> Result<()> {
        let DataType::List(item) = &self.steps.state_type else { return internal_err!("state is not an array") };
        let lists = self.state.as_list::<i32>();
        let known = if lists.is_null(0) { new_empty_array(item.data_type()) } else { lists.value(0) };
        let all = concat(&[&known, &cast(values, item.data_type())?])?;
        let list = ListArray::try_new(Arc::clone(item), OffsetBuffer::from_lengths([all.len()]), all, None)?;
        self.state = Arc::new(escape(list)?);
        Ok(())
    }
}

impl Accumulator for FoldState {
    fn update_batch(&mut self, columns: &[ArrayRef]) -> Result<()> {
        // An aggregate without arguments gets a constant, which tells the number of rows.
        let (row_count, arguments) = (columns[0].len(), &columns[..self.steps.argument_count]);
        if self.steps.appends && row_count > 0 && !has_shapes(&self.state) {
            return self.append(&arguments[0]);
        }
        for row in 0..row_count {
            let step = match &self.steps.seed {
                Some(_) if arguments.iter().any(|values| values.is_null(row)) => continue,
                Some(seed) if !self.has_started => seed,
                Some(_) if self.state.is_null(0) => break,
                _ => &self.steps.next,
            };
            let values = arguments.iter().map(|values| single_row(values, row));
            let inputs: Vec<ArrayRef> = [Arc::clone(&self.state)].into_iter().chain(values).collect();
            (self.state, self.has_started) = (FoldSteps::evaluate(step, &inputs)?, true);
        }
        Ok(())
    }

    fn evaluate(&mut self) -> Result<ScalarValue> {
        ScalarValue::try_from_array(&self.state, 0)
    }

    fn size(&self) -> usize {
        size_of_val(self) + own_bytes(&self.state)
    }

    fn state(&mut self) -> Result<Vec<ScalarValue>> {
        internal_err!("a user's aggregate has no partial form")
    }

    fn merge_batch(&mut self, _states: &[ArrayRef]) -> Result<()> {
        internal_err!("a user's aggregate has no partial form")
    }
}

#[derive(Debug, PartialEq, Eq, Hash)]
struct OverRows {
    name: String,
    function: Arc<AggregateUDF>,
    result: DataType,
    signature: Signature,
}

impl OverRows {
    fn reduce(&self, rows: Option<ArrayRef>) -> Result<ArrayRef> {
        let mut accumulator = self.function.accumulator(AccumulatorArgs {
            return_field: Arc::new(Field::new("", self.result.clone(), true)),
            schema: &Schema::empty(),
            ignore_nulls: false,
            order_bys: &[],
            is_reversed: false,
            name: &self.name,
            is_distinct: false,
            exprs: &[],
            expr_fields: &[],
        })?;
        rows.iter().try_for_each(|rows| accumulator.update_batch(rows.as_struct().columns()))?;
        Ok(cast(&accumulator.evaluate()?.to_array()?, &self.result)?)
    }
}

impl ScalarUDFImpl for OverRows {
    fn name(&self) -> &str {
        &self.name
    }

    fn signature(&self) -> &Signature {
        &self.signature
    }

    fn return_type(&self, _types: &[DataType]) -> Result<DataType> {
        Ok(self.result.clone())
    }

    fn invoke_with_args(&self, args: ScalarFunctionArgs) -> Result<ColumnarValue> {
        let groups = column_of(&args.args[0], args.number_rows)?;
        let mut results = vec![new_empty_array(&self.result)];
        for rows in groups.as_list::<i32>().iter() {
            results.push(self.reduce(rows)?);
        }
        Ok(ColumnarValue::Array(concat(&results.iter().map(AsRef::as_ref).collect::<Vec<_>>())?))
    }
}
