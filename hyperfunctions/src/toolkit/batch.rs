//! The columns of a batch for the aggregates whose summaries grow in place. A range of rows is added without a slice of
//! the columns, and without a summary of its own.

use std::borrow::Cow;
use std::ops::Range;

use arrow::array::{Array, ArrayRef, AsArray, StringArray};
use arrow::buffer::NullBuffer;
use arrow::datatypes::{Float64Type, Int64Type, TimestampMicrosecondType};
use datafusion::common::{Result, internal_err};

use super::candle::CandlestickSummary;
use super::points::TimePoint;
use super::summary::ToolkitSummary;

pub(super) struct SummaryBatch<'a> {
    columns: Columns<'a>,
    /// The rows that count; `None` if all do.
    counted: Option<NullBuffer>,
}

enum Columns<'a> {
    Values(&'a [f64]),
    Pairs { ys: &'a [f64], xs: &'a [f64] },
    Points { times: &'a [i64], values: &'a [f64] },
    Trades { times: &'a [i64], prices: &'a [f64], volumes: &'a [f64], known_volumes: Option<&'a NullBuffer> },
    TextStates { times: &'a [i64], states: &'a StringArray },
    IntegerStates { times: &'a [i64], states: &'a [i64] },
}

impl<'a> SummaryBatch<'a> {
    pub(super) fn of_values(values: &'a ArrayRef) -> Self {
        Self { columns: Columns::Values(doubles_in(values)), counted: values.nulls().cloned() }
    }

    pub(super) fn of_pairs(ys: &'a ArrayRef, xs: &'a ArrayRef) -> Self {
        Self::new(Columns::Pairs { ys: doubles_in(ys), xs: doubles_in(xs) }, ys, xs)
    }

    pub(super) fn of_points(times: &'a ArrayRef, values: &'a ArrayRef) -> Self {
        Self::new(Columns::Points { times: times_in(times), values: doubles_in(values) }, times, values)
    }

    pub(super) fn of_trades(times: &'a ArrayRef, prices: &'a ArrayRef, volumes: &'a ArrayRef) -> Self {
        let columns = Columns::Trades {
            times: times_in(times),
            prices: doubles_in(prices),
            volumes: doubles_in(volumes),
            known_volumes: volumes.nulls(),
        };
        Self::new(columns, times, prices)
    }

    pub(super) fn of_states(times: &'a ArrayRef, states: &'a ArrayRef) -> Self {
        let columns = match states.as_primitive_opt::<Int64Type>() {
            Some(integers) => Columns::IntegerStates { times: times_in(times), states: integers.values() },
            None => Columns::TextStates { times: times_in(times), states: states.as_string() },
        };
        Self::new(columns, times, states)
    }

    fn new(columns: Columns<'a>, one: &ArrayRef, other: &ArrayRef) -> Self {
        Self { columns, counted: NullBuffer::union(one.nulls(), other.nulls()) }
    }

    /// The first of these rows without a NULL that makes the aggregate skip it.
    pub(super) fn find_counted(&self, rows: Range<usize>) -> Option<usize> {
        self.counted_rows(rows).next()
    }

    /// The candlestick of one counted row; `None` unless these are trades.
    #[inline(always)]
    pub(super) fn trade(&self, row: usize) -> Option<CandlestickSummary> {
        let Columns::Trades { times, prices, volumes, known_volumes } = self.columns else { return None };
        let volume = known_volumes.is_none_or(|known| known.is_valid(row)).then_some(volumes[row]);
        Some(CandlestickSummary::of(TimePoint { time: times[row], value: prices[row] }, volume))
    }

    pub(super) fn add_to(&self, summary: &mut ToolkitSummary, rows: Range<usize>) -> Result<()> {
        match (summary, &self.columns) {
            (ToolkitSummary::Statistics(stats), Columns::Values(values)) => {
                *stats = stats.with_values(&self.pick(values, rows))?;
            }
            (ToolkitSummary::Sketch(sketch), Columns::Values(values)) => sketch.add(&self.pick(values, rows)),
            (ToolkitSummary::Pairs(stats), Columns::Pairs { ys, xs }) => {
                *stats = stats.with_values(&self.pick(ys, rows.clone()), &self.pick(xs, rows))?;
            }
            (ToolkitSummary::Points(series), Columns::Points { times, values }) => {
                series.points.reserve(rows.len());
                series
                    .points
                    .extend(self.counted_rows(rows).map(|row| TimePoint { time: times[row], value: values[row] }));
            }
            (ToolkitSummary::Candle(candle), Columns::Trades { .. }) => {
                let trades = self.counted_rows(rows).filter_map(|row| self.trade(row));
                *candle = trades.fold(*candle, CandlestickSummary::merged);
            }
            (ToolkitSummary::StateRows(known), Columns::TextStates { times, states }) => {
                self.counted_rows(rows).for_each(|row| known.push(times[row], states.value(row), None));
            }
            (ToolkitSummary::StateRows(known), Columns::IntegerStates { times, states }) => {
                self.counted_rows(rows).for_each(|row| known.push(times[row], "", Some(states[row])));
            }
            (summary, _) => return internal_err!("rows of another aggregate for a {}", summary.type_name()),
        }
        Ok(())
    }

    #[inline(always)]
    fn counted_rows(&self, rows: Range<usize>) -> impl Iterator<Item = usize> {
        let counted = self.counted.as_ref();
        rows.filter(move |row| counted.is_none_or(|counted| counted.is_valid(*row)))
    }

    /// The values of the counted rows.
    fn pick<'v>(&self, values: &'v [f64], rows: Range<usize>) -> Cow<'v, [f64]> {
        if self.counted.as_ref().is_none_or(|counted| rows.clone().all(|row| counted.is_valid(row))) {
            return Cow::Borrowed(&values[rows]);
        }
        self.counted_rows(rows).map(|row| values[row]).collect()
    }
}

fn doubles_in(column: &ArrayRef) -> &[f64] {
    column.as_primitive::<Float64Type>().values()
}

fn times_in(column: &ArrayRef) -> &[i64] {
    column.as_primitive::<TimestampMicrosecondType>().values()
}
