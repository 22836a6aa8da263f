//! The statistics of pairs of doubles: `corr`, the covariances and the linear regression. Each takes `y` before `x`.
//!
//! The state is that of [`super::deviations`] for both values, and the sum of the products of their distances from the
//! means. It has sums in place of means, so a whole number that never changes has no variance after any merge.

use std::collections::BTreeSet;
use std::sync::Arc;

use arrow::array::{Array, ArrayRef, AsArray, BooleanArray, Float64Array, Int64Array};
use arrow::datatypes::{DataType, Field, FieldRef, Float64Type};
use datafusion::common::{Result, ScalarValue, internal_err};
use datafusion::logical_expr::function::{AccumulatorArgs, StateFieldsArgs};
use datafusion::logical_expr::utils::{AggregateOrderSensitivity, format_state_name};
use datafusion::logical_expr::{
    Accumulator, AggregateUDF, AggregateUDFImpl, EmitTo, GroupsAccumulator, Signature, Volatility,
};
use meridian_types::nan::CanonicalNan;

use super::deviations::overflow;
use super::frame_queue::{FrameSummary, LANES};
use crate::failures::no_such_function;

const STATISTICS: [(&str, PairStatistic); 12] = [
    ("corr", PairStatistic::Correlation),
    ("covar_pop", PairStatistic::PopulationCovariance),
    ("covar_samp", PairStatistic::SampleCovariance),
    ("regr_avgx", PairStatistic::MeanOfX),
    ("regr_avgy", PairStatistic::MeanOfY),
    ("regr_count", PairStatistic::Count),
    ("regr_intercept", PairStatistic::Intercept),
    ("regr_r2", PairStatistic::Determination),
    ("regr_slope", PairStatistic::Slope),
    ("regr_sxx", PairStatistic::SquaresOfX),
    ("regr_sxy", PairStatistic::Products),
    ("regr_syy", PairStatistic::SquaresOfY),
];

/// The columns of a partial state, in the order of [`PairMoments::parts`].
const PART_NAMES: [&str; 6] = ["count", "sum_x", "sum_y", "squares_x", "squares_y", "products"];

#[derive(Debug, PartialEq, Eq, Hash)]
struct PairAggregate {
    name: &'static str,
    statistic: PairStatistic,
    signature: Signature,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum PairStatistic {
    Correlation,
    PopulationCovariance,
    SampleCovariance,
    MeanOfX,
    MeanOfY,
    Count,
    Intercept,
    Determination,
    Slope,
    SquaresOfX,
    Products,
    SquaresOfY,
}

/// The state after some pairs. Squares and products are those of the distances from the means.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct PairMoments {
    count: f64,
    sum_x: f64,
    sum_y: f64,
    squares_x: f64,
    squares_y: f64,
    products: f64,
}

pub(crate) fn functions() -> Vec<Arc<AggregateUDF>> {
    let function = |(name, statistic): (&'static str, PairStatistic)| {
        let signature = Signature::user_defined(Volatility::Immutable);
        Arc::new(AggregateUDF::from(PairAggregate { name, statistic, signature }))
    };
    STATISTICS.into_iter().map(function).collect()
}

impl PairStatistic {
    pub(super) fn named(name: &str) -> Option<Self> {
        STATISTICS.into_iter().find(|(known, _)| *known == name).map(|(_, statistic)| statistic)
    }

    fn compute(self, moments: PairMoments) -> Option<f64> {
        let PairMoments { count, sum_x, sum_y, squares_x, squares_y, products } = moments;
        let result = match self {
            Self::Count => count,
            _ if count == 0.0 => return None,
            Self::SampleCovariance if count == 1.0 => return None,
            Self::Correlation | Self::Determination | Self::Intercept | Self::Slope if squares_x == 0.0 => return None,
            Self::Correlation if squares_y == 0.0 => return None,
            // A horizontal line fits perfectly.
            Self::Determination if squares_y == 0.0 => 1.0,
            Self::Correlation => products / (squares_x * squares_y).sqrt(),
            Self::PopulationCovariance => products / count,
            Self::SampleCovariance => products / (count - 1.0),
            Self::MeanOfX => sum_x / count,
            Self::MeanOfY => sum_y / count,
            Self::Intercept => (sum_y - sum_x * products / squares_x) / count,
            Self::Determination => products * products / (squares_x * squares_y),
            Self::Slope => products / squares_x,
            Self::SquaresOfX => squares_x,
            Self::Products => products,
            Self::SquaresOfY => squares_y,
        };
        Some(result.with_one_nan())
    }

    fn compute_scalar(self, moments: PairMoments) -> ScalarValue {
        match self {
            Self::Count => ScalarValue::Int64(Some(moments.count as i64)),
            _ => ScalarValue::Float64(self.compute(moments)),
        }
    }

    pub(super) fn compute_column(self, groups: &[PairMoments]) -> ArrayRef {
        if self == Self::Count {
            return Arc::new(Int64Array::from_iter_values(groups.iter().map(|moments| moments.count as i64)));
        }
        Arc::new(groups.iter().map(|moments| self.compute(*moments)).collect::<Float64Array>())
    }
}

impl PairMoments {
    fn of_pair((y, x): (f64, f64)) -> Self {
        // Only a finite value has a distance from itself.
        let distance = |value: f64| if value.is_finite() { 0.0 } else { f64::NAN };
        let (squares_x, squares_y) = (distance(x), distance(y));
        Self { count: 1.0, sum_x: x, sum_y: y, squares_x, squares_y, products: squares_x + squares_y }
    }

    fn parts(self) -> [f64; 6] {
        [self.count, self.sum_x, self.sum_y, self.squares_x, self.squares_y, self.products]
    }

    /// Rounds as PostgreSQL does, which a merge with one pair would not.
    fn add(&mut self, (y, x): (f64, f64)) -> Result<()> {
        let pair = Self::of_pair((y, x));
        let count = self.count + 1.0;
        let distance_x = x * count - (self.sum_x + x);
        let distance_y = y * count - (self.sum_y + y);
        self.extend(pair, (distance_y, distance_x), 1.0 / (count * self.count))
    }

    fn merge(&mut self, other: Self) -> Result<()> {
        if other.count == 0.0 {
            return Ok(());
        }

        let distance_x = self.sum_x / self.count - other.sum_x / other.count;
        let distance_y = self.sum_y / self.count - other.sum_y / other.count;
        self.extend(other, (distance_y, distance_x), self.count * other.count / (self.count + other.count))
    }

    /// Takes in further pairs. The squares and products also grow by the weighted distances between the two parts.
    fn extend(&mut self, other: Self, (distance_y, distance_x): (f64, f64), weight: f64) -> Result<()> {
        if self.count == 0.0 {
            *self = other;
            return Ok(());
        }

        let whole = Self {
            count: self.count + other.count,
            sum_x: self.sum_x + other.sum_x,
            sum_y: self.sum_y + other.sum_y,
            squares_x: self.squares_x + other.squares_x + distance_x * distance_x * weight,
            squares_y: self.squares_y + other.squares_y + distance_y * distance_y * weight,
            products: self.products + other.products + distance_x * distance_y * weight,
        };

        // An infinite value leaves NaN in its squares, so an infinite number here comes from finite values.
        let has_overflown = |sum: f64, one: f64, other: f64| sum.is_infinite() && one.is_finite() && other.is_finite();
        if has_overflown(whole.sum_x, self.sum_x, other.sum_x)
            || has_overflown(whole.sum_y, self.sum_y, other.sum_y)
            || [whole.squares_x, whole.squares_y, whole.products].into_iter().any(f64::is_infinite)
        {
            return Err(overflow());
        }

        *self = whole;
        Ok(())
    }
}

impl FrameSummary for PairMoments {
    type Value = (f64, f64);

    fn add(&mut self, pair: (f64, f64)) -> Result<()> {
        PairMoments::add(self, pair)
    }

    fn merge(&mut self, later: Self) -> Result<()> {
        PairMoments::merge(self, later)
    }

    fn of_lanes(pairs: &[(f64, f64)]) -> Option<[Self; LANES]> {
        let mut lanes = pairs.first_chunk::<LANES>()?.map(Self::of_pair);
        let mut count: f64 = 1.0;
        for step in pairs.windows(LANES).skip(1) {
            let weight = 1.0 / ((count + 1.0) * count);
            count += 1.0;
            for (lane, (y, x)) in lanes.iter_mut().zip(step) {
                lane.count = count;
                lane.sum_x += x;
                lane.sum_y += y;
                let distance_x = x * count - lane.sum_x;
                let distance_y = y * count - lane.sum_y;
                lane.squares_x += distance_x * distance_x * weight;
                lane.squares_y += distance_y * distance_y * weight;
                lane.products += distance_x * distance_y * weight;
            }
        }

        // Only single steps tell an overflow from an infinite value.
        lanes.iter().flat_map(|lane| lane.parts()).all(f64::is_finite).then_some(lanes)
    }
}

impl AggregateUDFImpl for PairAggregate {
    fn name(&self) -> &str {
        self.name
    }

    fn signature(&self) -> &Signature {
        &self.signature
    }

    fn coerce_types(&self, types: &[DataType]) -> Result<Vec<DataType>> {
        if types.len() == 2 && types.iter().all(|argument| argument.is_numeric() || argument.is_null()) {
            return Ok(vec![DataType::Float64; 2]);
        }
        Err(no_such_function(self.name, types))
    }

    fn return_type(&self, _types: &[DataType]) -> Result<DataType> {
        Ok(self.statistic.compute_scalar(PairMoments::default()).data_type())
    }

    fn default_value(&self, _data_type: &DataType) -> Result<ScalarValue> {
        Ok(self.statistic.compute_scalar(PairMoments::default()))
    }

    fn state_fields(&self, args: StateFieldsArgs) -> Result<Vec<FieldRef>> {
        let field =
            |part: &str, data_type: DataType| Arc::new(Field::new(format_state_name(args.name, part), data_type, true));
        if args.is_distinct {
            return Ok(vec![field("distinct", DataType::new_list(DataType::Float64, true))]);
        }
        Ok(PART_NAMES.into_iter().map(|part| field(part, DataType::Float64)).collect())
    }

    fn accumulator(&self, args: AccumulatorArgs) -> Result<Box<dyn Accumulator>> {
        if args.is_distinct {
            return Ok(Box::new(DistinctPairs { statistic: self.statistic, pairs: BTreeSet::new() }));
        }
        Ok(Box::new(PairAccumulator { statistic: self.statistic, moments: PairMoments::default() }))
    }

    fn groups_accumulator_supported(&self, args: AccumulatorArgs) -> bool {
        !args.is_distinct
    }

    fn create_groups_accumulator(&self, _args: AccumulatorArgs) -> Result<Box<dyn GroupsAccumulator>> {
        Ok(Box::new(GroupedPairs { statistic: self.statistic, groups: Vec::new() }))
    }

    fn order_sensitivity(&self) -> AggregateOrderSensitivity {
        AggregateOrderSensitivity::Insensitive
    }
}

/// The accumulator for all rows.
#[derive(Debug)]
struct PairAccumulator {
    statistic: PairStatistic,
    moments: PairMoments,
}

impl Accumulator for PairAccumulator {
    fn update_batch(&mut self, values: &[ArrayRef]) -> Result<()> {
        pairs_of(values, None).flatten().try_for_each(|pair| self.moments.add(pair))
    }

    fn merge_batch(&mut self, states: &[ArrayRef]) -> Result<()> {
        moments_of(states)?.into_iter().try_for_each(|moments| self.moments.merge(moments))
    }

    fn state(&mut self) -> Result<Vec<ScalarValue>> {
        Ok(self.moments.parts().into_iter().map(|part| ScalarValue::Float64(Some(part))).collect())
    }

    fn evaluate(&mut self) -> Result<ScalarValue> {
        Ok(self.statistic.compute_scalar(self.moments))
    }

    fn size(&self) -> usize {
        size_of::<Self>()
    }
}

/// The accumulator for distinct pairs. Its state is a list in which `y` and `x` alternate.
#[derive(Debug)]
struct DistinctPairs {
    statistic: PairStatistic,
    /// Bit patterns of the values.
    pairs: BTreeSet<[u64; 2]>,
}

impl Accumulator for DistinctPairs {
    fn update_batch(&mut self, values: &[ArrayRef]) -> Result<()> {
        self.pairs.extend(pairs_of(values, None).flatten().map(|(y, x)| [y.to_bits(), x.to_bits()]));
        Ok(())
    }

    fn merge_batch(&mut self, states: &[ArrayRef]) -> Result<()> {
        let [lists] = states else { return internal_err!("distinct pairs have one state") };
        for list in lists.as_list::<i32>().iter().flatten() {
            let values: &[f64] = list.as_primitive::<Float64Type>().values();
            let (pairs, _) = values.as_chunks::<2>();
            self.pairs.extend(pairs.iter().map(|pair| pair.map(f64::to_bits)));
        }
        Ok(())
    }

    fn state(&mut self) -> Result<Vec<ScalarValue>> {
        let values: Vec<_> = self.pairs.iter().flatten().map(|bits| ScalarValue::from(f64::from_bits(*bits))).collect();
        Ok(vec![ScalarValue::List(ScalarValue::new_list(&values, &DataType::Float64, true))])
    }

    fn evaluate(&mut self) -> Result<ScalarValue> {
        let mut moments = PairMoments::default();
        for [y, x] in &self.pairs {
            moments.add((f64::from_bits(*y), f64::from_bits(*x)))?;
        }
        Ok(self.statistic.compute_scalar(moments))
    }

    fn size(&self) -> usize {
        size_of::<Self>() + self.pairs.len() * size_of::<[u64; 2]>() * 2
    }
}

/// The accumulator for groups.
struct GroupedPairs {
    statistic: PairStatistic,
    groups: Vec<PairMoments>,
}

impl GroupsAccumulator for GroupedPairs {
    fn update_batch(
        &mut self,
        values: &[ArrayRef],
        group_indices: &[usize],
        filter: Option<&BooleanArray>,
        total_num_groups: usize,
    ) -> Result<()> {
        self.groups.resize(total_num_groups, PairMoments::default());
        for (pair, group) in pairs_of(values, filter).zip(group_indices) {
            if let Some(pair) = pair {
                self.groups[*group].add(pair)?;
            }
        }
        Ok(())
    }

    fn merge_batch(&mut self, states: &[ArrayRef], group_indices: &[usize], total_num_groups: usize) -> Result<()> {
        self.groups.resize(total_num_groups, PairMoments::default());
        for (moments, group) in moments_of(states)?.into_iter().zip(group_indices) {
            self.groups[*group].merge(moments)?;
        }
        Ok(())
    }

    fn evaluate(&mut self, emit_to: EmitTo) -> Result<ArrayRef> {
        Ok(self.statistic.compute_column(&emit_to.take_needed(&mut self.groups)))
    }

    fn state(&mut self, emit_to: EmitTo) -> Result<Vec<ArrayRef>> {
        Ok(states_of(&emit_to.take_needed(&mut self.groups)))
    }

    fn convert_to_state(&self, values: &[ArrayRef], filter: Option<&BooleanArray>) -> Result<Vec<ArrayRef>> {
        let rows: Vec<PairMoments> =
            pairs_of(values, filter).map(|pair| pair.map(PairMoments::of_pair).unwrap_or_default()).collect();
        Ok(states_of(&rows))
    }

    fn size(&self) -> usize {
        self.groups.capacity() * size_of::<PairMoments>()
    }
}

/// The pair of each row; `None` if it has a NULL, or if the filter rejects the row.
fn pairs_of<'a>(
    values: &'a [ArrayRef],
    filter: Option<&'a BooleanArray>,
) -> impl Iterator<Item = Option<(f64, f64)>> + 'a {
    let all_y = values[0].as_primitive::<Float64Type>();
    let all_x = values[1].as_primitive::<Float64Type>();
    all_y.iter().zip(all_x.iter()).enumerate().map(move |(row, (y, x))| {
        let is_wanted = filter.is_none_or(|filter| filter.is_valid(row) && filter.value(row));
        if is_wanted { y.zip(x) } else { None }
    })
}

/// The moments in each row of a partial state.
fn moments_of(states: &[ArrayRef]) -> Result<Vec<PairMoments>> {
    let Ok(columns) = <&[ArrayRef; 6]>::try_from(states) else {
        return internal_err!("the statistics of pairs have six states");
    };
    let columns = columns.each_ref().map(|column| column.as_primitive::<Float64Type>());

    let moments_in = |row: usize| {
        let [count, sum_x, sum_y, squares_x, squares_y, products] = columns.map(|column| column.value(row));
        PairMoments { count, sum_x, sum_y, squares_x, squares_y, products }
    };
    Ok((0..columns[0].len()).map(moments_in).collect())
}

fn states_of(groups: &[PairMoments]) -> Vec<ArrayRef> {
    let column = |part: usize| -> ArrayRef {
        Arc::new(Float64Array::from_iter_values(groups.iter().map(|moments| moments.parts()[part])))
    };
    (0..PART_NAMES.len()).map(column).collect()
}
