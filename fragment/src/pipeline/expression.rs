//! Evaluates an expression on compact columns: decimals in 64 bits, strings once for each entry of a dictionary, and
//! functions of a time once for each span in which they do not change.

use std::sync::{Arc, LazyLock, OnceLock};

use arrow::array::{Array, ArrayRef, AsArray, BooleanArray, NullArray, RecordBatch};
use arrow::buffer::{BooleanBuffer, NullBuffer};
use arrow::compute::take;
use arrow::datatypes::{DataType, Field, FieldRef, Schema, SchemaRef, TimestampMicrosecondType, UInt32Type};
use datafusion::common::Result;
use datafusion::common::cast::as_boolean_array;
use meridian_hyperfunctions::steps::Grain;
use meridian_proto::rows::bits_of;

use super::by_span::RowSpans;
use super::frame::VectorFrame;
use super::integer_list::IntegerList;
use super::integers::{IntegerExpr, as_integers};
use super::like::SubstringPattern;
use crate::join::{JoinExprRef, columns_read, is_volatile, position_of};
use crate::sorted_ranges::RangeTest;
use crate::spans::grain_of;
use crate::vector::{batch_of, expand};

/// Entries of a dictionary for each row up to which they are computed instead of the rows. Later vectors share them.
const ENTRIES_PER_ROW_MAX: usize = 2;
/// Longest computed string that stays in a dictionary. The budget of strings allows each row so much.
const ENTRY_BYTES_MAX: usize = 1 << 10;
/// Rows of a vector from which its spans are looked for. Short statements are spared the look at their expressions.
const SPANNED_ROWS_MIN: usize = 64;
/// Rows of a vector from which a list of integers gets its bits. Fewer are compared sooner than the bits are cleared.
const LISTED_ROWS_MIN: usize = 512;

pub(super) struct VectorExpr {
    pub expr: JoinExprRef,
    pub data_type: DataType,
    pub integers: Option<IntegerExpr>,
    pattern: Option<SubstringPattern>,
    ranges: Option<RangeTest>,
    /// The columns that the expression reads, and a schema in which all others are NULL.
    inputs: Option<(Vec<usize>, SchemaRef)>,
    /// The entries of the last dictionary, with their results if there are any.
    by_entry: Option<(ArrayRef, Option<ArrayRef>)>,
    /// The spans of time in which the value does not change, once they were looked for.
    grain: OnceLock<Option<Grain>>,
    /// The bits of an `IN` list, once they were looked for.
    list: OnceLock<Option<IntegerList>>,
}

impl VectorExpr {
    pub fn try_new(expr: &JoinExprRef, schema: &Schema) -> Result<Self> {
        let data_type = expr.data_type(schema)?;
        let has_integer_form = data_type.is_decimal() || data_type == DataType::Int64;
        let integers = has_integer_form.then(|| IntegerExpr::compile(expr, schema)).flatten();
        Ok(Self {
            expr: Arc::clone(expr),
            data_type,
            integers,
            pattern: SubstringPattern::of(expr),
            ranges: RangeTest::of(expr, schema),
            inputs: None,
            by_entry: None,
            grain: OnceLock::new(),
            list: OnceLock::new(),
        })
    }

    /// The values, perhaps in their compact form.
    pub fn compact(&mut self, frame: &mut VectorFrame) -> Result<ArrayRef> {
        if let Some(at) = position_of(&self.expr) {
            return frame.compact(at);
        }
        if let Some(integers) = &self.integers
            && let Some(values) = integers.evaluate(frame)?
        {
            return Ok(Arc::new(values));
        }
        if let Some(ranges) = &self.ranges
            && let Some(values) = as_integers(&frame.compact(ranges.column)?)
        {
            return Ok(Arc::new(ranges.test(&values)));
        }
        if frame.row_count >= LISTED_ROWS_MIN
            && let Some(list) = self.list.get_or_init(|| IntegerList::of(&self.expr, &frame.schema))
            && let Some(values) = as_integers(&frame.compact(list.column)?)
        {
            return Ok(Arc::new(list.test(&values)));
        }
        if let Some(values) = self.by_dictionary(frame)? {
            return Ok(values);
        }
        if let Some(values) = self.by_span(frame)? {
            return Ok(values);
        }
        if let Some(pattern) = &self.pattern
            && let Some(strings) = frame.expanded(pattern.column)?.as_string_opt()
        {
            return Ok(Arc::new(pattern.test(strings)));
        }
        let rows = self.input(frame)?;
        self.expr.evaluate(&rows)?.into_array(rows.num_rows())
    }

    pub fn expanded(&mut self, frame: &mut VectorFrame) -> Result<ArrayRef> {
        expand(self.compact(frame)?, &self.data_type)
    }

    /// The values of the wanted rows, and any for the others, on which the expression might fail.
    pub fn selected(&mut self, frame: &mut VectorFrame, wanted: &BooleanArray) -> Result<ArrayRef> {
        if self.expr.children().is_empty() {
            return self.expanded(frame);
        }
        if let Some(integers) = &self.integers
            && let Some(values) = integers.evaluate(frame)?
        {
            return expand(Arc::new(values), &self.data_type);
        }

        let rows = self.input(frame)?;
        self.expr.evaluate_selection(&rows, wanted)?.into_array(rows.num_rows())
    }

    /// The rows for which a condition is true.
    pub fn passing(&mut self, frame: &mut VectorFrame) -> Result<BooleanBuffer> {
        let answers = self.compact(frame)?;
        Ok(without_nulls(as_boolean_array(&answers)?.values().clone(), answers.nulls()))
    }

    fn by_dictionary(&mut self, frame: &mut VectorFrame) -> Result<Option<ArrayRef>> {
        let [at] = self.inputs(&frame.schema).0[..] else { return Ok(None) };
        let column = frame.compact(at)?;
        let Some(dictionary) = column.as_dictionary_opt::<UInt32Type>() else { return Ok(None) };
        let (entries, codes) = (dictionary.values(), dictionary.keys());
        if !self.by_entry.as_ref().is_some_and(|(known, _)| Arc::ptr_eq(known, entries)) {
            if entries.len() > ENTRIES_PER_ROW_MAX * codes.len() {
                return Ok(None);
            }
            self.by_entry = Some((Arc::clone(entries), self.of_entries(entries, &frame.schema)));
        }
        let Some((_, Some(results))) = &self.by_entry else { return Ok(None) };
        Ok(Some(match results.data_type() {
            DataType::Utf8 => Arc::new(dictionary.with_values(Arc::clone(results))),
            DataType::Boolean => {
                let nulls = results.nulls().map(|nulls| NullBuffer::new(bits_at(nulls.inner(), codes.values())));
                Arc::new(BooleanArray::new(bits_at(results.as_boolean().values(), codes.values()), nulls))
            }
            _ => take(results, codes, None)?,
        }))
    }

    fn by_span(&mut self, frame: &mut VectorFrame) -> Result<Option<ArrayRef>> {
        let [at] = self.inputs(&frame.schema).0[..] else { return Ok(None) };
        let column_type = frame.schema.field(at).data_type();
        if frame.row_count < SPANNED_ROWS_MIN || !matches!(column_type, DataType::Timestamp(..)) {
            return Ok(None);
        }

        // The start of a span is computed as quickly as the span is found.
        let grain = self.grain.get_or_init(|| grain_of(&self.expr, column_type));
        let Some(grain @ Grain { is_start: false, .. }) = *grain else { return Ok(None) };

        let times = frame.expanded(at)?;
        if times.null_count() > 0 {
            return Ok(None);
        }
        let Some(found) = RowSpans::find(times.as_primitive::<TimestampMicrosecondType>().values(), grain) else {
            return Ok(None);
        };

        let first_times = take(&times, &found.first_rows, None)?;
        let rows = self.batch(&frame.schema, first_times.len(), &mut |_| Ok(Arc::clone(&first_times)))?;
        let values = self.expr.evaluate(&rows)?.into_array(rows.num_rows())?;

        // Long strings must count against their budget for each row.
        let longest = values.as_string_opt::<i32>().and_then(|strings| strings.offsets().lengths().max());
        if longest > Some(ENTRY_BYTES_MAX) || values.data_type().is_nested() {
            return Ok(None);
        }
        Ok(Some(take(&values, &found.spans, None)?))
    }

    /// An error is dropped, since its entry may belong only to rows that are deleted or filtered out.
    fn of_entries(&mut self, entries: &ArrayRef, schema: &Schema) -> Option<ArrayRef> {
        let is_small = self.data_type.is_primitive() || matches!(self.data_type, DataType::Boolean | DataType::Utf8);
        if !is_small || is_volatile(&self.expr) {
            return None;
        }
        let rows = self.batch(schema, entries.len(), &mut |_| Ok(Arc::clone(entries))).ok()?;
        let results = self.expr.evaluate(&rows).ok()?.into_array(entries.len()).ok()?;
        let longest = results.as_string_opt::<i32>().and_then(|strings| strings.offsets().lengths().max());
        (longest <= Some(ENTRY_BYTES_MAX)).then_some(results)
    }

    fn input(&mut self, frame: &mut VectorFrame) -> Result<RecordBatch> {
        self.batch(&Arc::clone(&frame.schema), frame.row_count, &mut |at| frame.expanded(at))
    }

    fn batch(
        &mut self,
        schema: &Schema,
        rows: usize,
        column: &mut dyn FnMut(usize) -> Result<ArrayRef>,
    ) -> Result<RecordBatch> {
        let (read, schema) = self.inputs(schema);
        let mut columns = vec![Arc::new(NullArray::new(rows)) as ArrayRef; schema.fields().len()];
        for at in read {
            columns[*at] = column(*at)?;
        }
        batch_of(schema, columns, rows)
    }

    fn inputs(&mut self, schema: &Schema) -> &(Vec<usize>, SchemaRef) {
        static UNREAD: LazyLock<FieldRef> = LazyLock::new(|| Arc::new(Field::new("", DataType::Null, true)));
        self.inputs.get_or_insert_with(|| {
            let (read, mut fields) = (columns_read(&self.expr), vec![Arc::clone(&UNREAD); schema.fields().len()]);
            read.iter().for_each(|at| fields[*at] = Arc::clone(&schema.fields()[*at]));
            (read, Arc::new(Schema::new(fields)))
        })
    }
}

pub(super) fn without_nulls(bits: BooleanBuffer, nulls: Option<&NullBuffer>) -> BooleanBuffer {
    match nulls {
        Some(nulls) => &bits & nulls.inner(),
        None => bits,
    }
}

fn bits_at(bits: &BooleanBuffer, codes: &[u32]) -> BooleanBuffer {
    if bits.len() <= u32::BITS as usize {
        // A shift of one word serves eight rows at once.
        let word = bits.bit_chunks().remainder_bits() as u32;
        return bits_of(codes, move |code| word.wrapping_shr(code) & 1 == 1);
    }
    bits_of(codes, |code| bits.value(code as usize))
}
