//! Scan strategies that read less than all rows, against the plain scan of all rows, on random chunks: several
//! segments, fresh rows, write intents, equal times, NULLs in the key, snapshots in between.

use std::assert_matches;
use std::collections::BTreeSet;
use std::rc::Rc;

use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;

use arrow::array::{Decimal128Array, Float64Array};
use arrow::datatypes::{DataType, Float64Type};
use meridian_proto::time::bucket_start;

use super::*;
use crate::scan::{
    BucketLimit, BucketMeasure, BucketQuery, SeriesEndSelection, SeriesEndsQuery, SortColumn, TimeGrid, ValueBound,
    ZoneValue,
};
use crate::statistics::{FactAnswer, SummaryAggregate};
use crate::strategies::{BucketSearch, GroupMemory, GroupStates, ReadStrategy, SeriesPredicate, SeriesSearch};
use crate::testing::run;

/// Columns: time, host, rack, value and a unique id.
pub(super) type ModelRow = (i64, Option<String>, Option<i64>, Option<i64>, i64);

pub(super) const TIME: usize = 0;
pub(super) const HOST: usize = 1;
pub(super) const RACK: usize = 2;
pub(super) const VALUE: usize = 3;
const ID: usize = 4;
const LOAD: usize = 5;
const PRICE: usize = 6;

fn series_schema() -> TableSchema {
    let columns = vec![
        Column { not_null: true, ..column(1, "time", SqlType::Timestamptz) },
        column(2, "host", SqlType::Text),
        column(3, "rack", SqlType::Int8),
        column(4, "value", SqlType::Int8),
        column(5, "id", SqlType::Int8),
        column(6, "load", SqlType::Float8),
        column(7, "price", SqlType::Numeric(Some((30, 3)))),
    ];
    TableSchema { version: SchemaVersion(1), columns }
}

pub(super) fn series_spec() -> ChunkSpec {
    let sort = SortKey { segment_by: vec![ColumnId(2), ColumnId(3)], time: Some(ColumnId(1)) };
    ChunkSpec { schema: series_schema(), sort, ..spec(CHUNK, EPOCH, 10) }
}

/// Half of the value, so that sums are exact; now and then a value that statistics do not cover.
fn load_of(row: &ModelRow) -> Option<f64> {
    let load = row.3? as f64 / 2.0;
    Some(match row.4 % 900 {
        0 => f64::NAN,
        300 => f64::INFINITY,
        600 => -0.0,
        _ => load,
    })
}

/// Price made of the value and the id; now and then one so great that the sum of a series block has too many digits for
/// a bigint.
fn price_of(row: &ModelRow) -> Option<i128> {
    let price = i128::from(row.3?) * 1000 + i128::from(row.4 % 1000);
    Some(if row.4 % 700 == 0 { price + 10i128.pow(25) } else { price })
}

pub(super) fn encode(rows: &[ModelRow]) -> Bytes {
    let prices = rows.iter().map(price_of).collect::<Decimal128Array>();
    let columns: Vec<ArrayRef> = vec![
        Arc::new(TimestampMicrosecondArray::from_iter_values(rows.iter().map(|row| row.0)).with_timezone("UTC")),
        Arc::new(rows.iter().map(|row| row.1.as_deref()).collect::<StringArray>()),
        Arc::new(rows.iter().map(|row| row.2).collect::<Int64Array>()),
        Arc::new(rows.iter().map(|row| row.3).collect::<Int64Array>()),
        Arc::new(rows.iter().map(|row| row.4).collect::<Int64Array>()),
        Arc::new(rows.iter().map(load_of).collect::<Float64Array>()),
        Arc::new(prices.with_data_type(DataType::Decimal128(30, 3))),
    ];
    encode_rows(&RecordBatch::try_new(series_schema().arrow(), columns).unwrap()).unwrap()
}

pub(super) fn decode(batch: &RecordBatch) -> Vec<ModelRow> {
    use arrow::array::Array;
    use arrow::datatypes::TimestampMicrosecondType;
    let int = |column: usize, row: usize| {
        let array = batch.column(column).as_primitive::<Int64Type>();
        array.is_valid(row).then(|| array.value(row))
    };
    let row = |row: usize| {
        let time = batch.column(TIME).as_primitive::<TimestampMicrosecondType>().value(row);
        let hosts = batch.column(HOST).as_string::<i32>();
        let host = hosts.is_valid(row).then(|| hosts.value(row).to_owned());
        (time, host, int(RACK, row), int(VALUE, row), int(4, row).unwrap())
    };
    (0..batch.num_rows()).map(row).collect()
}

/// Size of a random chunk.
#[derive(Clone, Copy)]
struct Scale {
    rows_max: usize,
    hosts: i64,
    racks: i64,
    times: i64,
}

const SMALL: Scale = Scale { rows_max: 40, hosts: 4, racks: 2, times: 40 };
/// Enough rows of a series for series blocks: three hours with a row every seven seconds or so.
const LARGE: Scale = Scale { rows_max: 3000, hosts: 2, racks: 1, times: 3 * 3_600_000_000 };

/// One step of a chunk's life.
#[derive(Clone, Debug)]
enum Step {
    Write(Vec<ModelRow>),
    Intent(Vec<ModelRow>, Option<bool>),
    Delete((i64, i64)),
    Reorder(Vec<u16>),
    Flush,
    Compress(CompressionOrder),
}

/// One read of the chunk.
#[derive(Clone, Debug)]
pub(super) struct ModelRead {
    pub(super) snapshot: u64,
    pub(super) bounds: Vec<ValueBound>,
    series: SeriesEndsQuery,
    grid: Option<TimeGrid>,
    top: Option<BucketLimit>,
    /// Only rows of this rack, selected by a predicate.
    pub(super) rack: Option<i64>,
    pub(super) order: Vec<SortColumn>,
    /// Most memory for groups.
    group_bytes_max: usize,
}

fn some_of<T>(random: &mut ChaCha8Rng, part: f64, value: impl FnOnce(&mut ChaCha8Rng) -> T) -> Option<T> {
    random.random_bool(part).then(|| value(random))
}

fn random_rows(random: &mut ChaCha8Rng, scale: Scale) -> Vec<ModelRow> {
    let count = random.random_range(1..scale.rows_max);
    let row = |_| {
        let host = some_of(random, 0.8, |random| format!("host_{}", random.random_range(0..scale.hosts)));
        let rack = some_of(random, 0.9, |random| random.random_range(0..scale.racks));
        (random.random_range(0..scale.times), host, rack, some_of(random, 0.8, |random| random.random_range(-9..9)), 0)
    };
    (0..count).map(row).collect()
}

fn random_step(random: &mut ChaCha8Rng, scale: Scale) -> Step {
    match random.random_range(0..10) {
        0..4 => Step::Write(random_rows(random, scale)),
        4 => Step::Intent(random_rows(random, scale), some_of(random, 0.7, |random| random.random_bool(0.5))),
        7 => Step::Compress(sorted::random_compression(random)),
        8 => {
            let first = random.random_range(0..scale.times);
            Step::Delete((first, first + scale.times / 40))
        }
        9 => Step::Reorder([vec![], vec![2], vec![3, 2], vec![4]][random.random_range(0..4)].clone()),
        _ => Step::Flush,
    }
}

fn random_bound(random: &mut ChaCha8Rng, scale: Scale) -> ValueBound {
    let mut range = |column, low: i64, high: i64| ValueBound {
        column,
        min: some_of(random, 0.5, |random| ZoneValue::Int(random.random_range(low..high))),
        max: some_of(random, 0.5, |random| ZoneValue::Int(random.random_range(low..high))),
    };
    let (first, last) = (-scale.times / 8, scale.times + scale.times / 8);
    let ranges = [range(TIME, first, last), range(TIME, first, last), range(RACK, 0, 2), range(VALUE, -9, 9)];
    let host = Some(ZoneValue::Bytes(format!("host_{}", random.random_range(0..scale.hosts)).into_bytes()));
    match random.random_range(0..6) {
        4.. => ValueBound { column: HOST, min: host.clone(), max: host },
        range => ranges[range].clone(),
    }
}

/// Buckets of a few rows each. They are as wide as any series blocks, narrower or wider, and may begin beside their
/// borders.
fn random_grid(random: &mut ChaCha8Rng, scale: Scale) -> TimeGrid {
    if scale.times == SMALL.times {
        return TimeGrid { width: random.random_range(1..20), origin: random.random_range(-9..9) };
    }
    let minutes = [1, 5, 15, 45, 60, 120, 1440][random.random_range(0..7)];
    let origin = some_of(random, 0.4, |random| random.random_range(-3600..3600) * 1_000_000);
    TimeGrid { width: minutes * 60_000_000, origin: origin.unwrap_or_default() }
}

fn random_look(random: &mut ChaCha8Rng, scale: Scale) -> ModelRead {
    let keys = [vec![], vec![HOST], vec![RACK], vec![RACK, HOST], vec![VALUE]];
    let bounds = (0..random.random_range(0..3)).map(|_| random_bound(random, scale)).collect();
    let (first, last) = (random.random_bool(0.4), random.random_bool(0.6));
    let rows = if first || last { [1, 1, 2, 7, 60][random.random_range(0..5)] } else { 1 };
    let ends = SeriesEndSelection { first, last, rows };
    ModelRead {
        snapshot: random.random_range(8..40),
        bounds,
        series: SeriesEndsQuery { key: keys[random.random_range(0..keys.len())].clone(), time: TIME, ends },
        grid: some_of(random, 0.8, |random| random_grid(random, scale)),
        top: some_of(random, 0.3, |random| BucketLimit {
            count: random.random_range(1..4),
            newest: random.random_bool(0.7),
        }),
        rack: some_of(random, 0.3, |random| random.random_range(0..2)),
        order: sorted::random_order(random),
        group_bytes_max: some_of(random, 0.2, |random| random.random_range(0..10_000)).unwrap_or(usize::MAX),
    }
}

/// Grants up to `bytes_max` bytes in total.
fn memory(bytes_max: usize) -> GroupMemory {
    Box::new(move |bytes| bytes <= bytes_max)
}

pub(super) fn is_within(row: &ModelRow, bounds: &[ValueBound]) -> bool {
    let value = |column: usize| match column {
        TIME => Some(ZoneValue::Int(row.0)),
        HOST => row.1.clone().map(|host| ZoneValue::Bytes(host.into_bytes())),
        RACK => row.2.map(ZoneValue::Int),
        _ => row.3.map(ZoneValue::Int),
    };
    let order = |a: &ZoneValue, b: &ZoneValue| match (a, b) {
        (ZoneValue::Int(a), ZoneValue::Int(b)) => a.cmp(b),
        (ZoneValue::Bytes(a), ZoneValue::Bytes(b)) => a.cmp(b),
        _ => panic!("{a:?} {b:?}"),
    };
    bounds.iter().filter(|bound| bound.min.is_some() || bound.max.is_some()).all(|bound| {
        value(bound.column).is_some_and(|value| {
            bound.min.as_ref().is_none_or(|min| order(min, &value).is_le())
                && bound.max.as_ref().is_none_or(|max| order(&value, max).is_le())
        })
    })
}

fn key_of(row: &ModelRow, key: &[usize]) -> Vec<Option<String>> {
    let part = |column: &usize| match *column {
        HOST => row.1.clone(),
        RACK => row.2.map(|rack| rack.to_string()),
        _ => row.3.map(|value| value.to_string()),
    };
    key.iter().map(part).collect()
}

/// The rows that decide: for each key the earliest and the latest rows with their ties, or only the keys.
fn ends_of(rows: &BTreeSet<ModelRow>, series: &SeriesEndsQuery) -> BTreeMap<Vec<Option<String>>, BTreeSet<ModelRow>> {
    let mut by_key: BTreeMap<_, BTreeSet<ModelRow>> = BTreeMap::new();
    for row in rows {
        by_key.entry(key_of(row, &series.key)).or_default().insert(row.clone());
    }
    for rows in by_key.values_mut() {
        let times: Vec<_> = rows.iter().map(|row| row.0).collect();
        let count = series.ends.rows.min(times.len());
        let (first, last) = (times[count - 1], times[times.len() - count]);
        rows.retain(|row| series.ends.first && row.0 <= first || series.ends.last && row.0 >= last);
    }
    by_key
}

async fn read(
    shard: &Shard<SimulatedDisk>,
    look: &ModelRead,
    bounds: &[ValueBound],
    strategy: ReadStrategy,
) -> (Vec<ModelRow>, Option<crate::statistics::FactAnswers>) {
    let scan = ScanSpec { columns: vec![0, 1, 2, 3, 4], bounds: bounds.to_vec(), ..scan_at(look.snapshot) };
    let mut stream = shard.scan_for(scan, strategy).unwrap();
    let mut rows = Vec::new();
    while let Some(batch) = stream.next().await {
        rows.extend(decode(&batch.unwrap()));
    }
    (rows, stream.take_facts())
}

/// The rows as a set; no row may occur twice.
pub(super) fn once(rows: Vec<ModelRow>) -> BTreeSet<ModelRow> {
    let count = rows.len();
    let set: BTreeSet<ModelRow> = rows.into_iter().collect();
    assert_eq!(set.len(), count, "a row was returned twice");
    set
}

/// True where a bigint column has this value.
pub(super) fn of_column(column: usize, wanted: i64) -> SeriesPredicate {
    let test = move |columns: &[ArrayRef]| {
        let values = columns[0].as_primitive::<Int64Type>();
        Some(values.iter().map(|known| known == Some(wanted)).collect::<Vec<_>>().into())
    };
    SeriesPredicate::new(vec![column], Box::new(test))
}

async fn check_look(seed: u64, shard: &Shard<SimulatedDisk>, look: &ModelRead) {
    shard.begin_read(CHUNK, EPOCH, Ts(look.snapshot)).await.unwrap();
    let all = once(read(shard, look, &[], ReadStrategy::default()).await.0);
    let expected: BTreeSet<ModelRow> = all.iter().filter(|row| is_within(row, &look.bounds)).cloned().collect();
    // Does the work of the filter above a leaf.
    let filtered = |rows: Vec<ModelRow>| -> BTreeSet<ModelRow> {
        let rows = once(rows);
        assert!(rows.is_subset(&all), "a row came from nowhere");
        rows.into_iter().filter(|row| is_within(row, &look.bounds)).collect()
    };
    let rows = filtered(read(shard, look, &look.bounds, ReadStrategy::default()).await.0);
    assert_eq!(rows, expected, "seed {seed}: {look:?}");
    if let Some(rack) = look.rack {
        // The series directory answers the first predicate, and the rows the second one.
        let value = expected.iter().find_map(|row| row.3.filter(|_| row.2 == Some(rack))).unwrap_or(-1);
        let predicates = Rc::new(vec![of_column(RACK, rack), of_column(VALUE, value)]);
        let rows = filtered(read(shard, look, &look.bounds, ReadStrategy::Rows(predicates)).await.0);
        let of_rack = |rows: &BTreeSet<ModelRow>| -> BTreeSet<ModelRow> {
            rows.iter().filter(|row| (row.2, row.3) == (Some(rack), Some(value))).cloned().collect()
        };
        assert_eq!(of_rack(&rows), of_rack(&expected), "seed {seed}: {look:?}");
    }

    // Twice: from the file, then from the cache.
    for _ in 0..2 {
        let search = SeriesSearch::new(look.series.clone(), Vec::new());
        let ends = filtered(read(shard, look, &look.bounds, ReadStrategy::Series(search)).await.0);
        assert_eq!(ends_of(&ends, &look.series), ends_of(&expected, &look.series), "seed {seed}: {look:?}");
    }

    let extremes = [
        SummaryAggregate::Min(VALUE),
        SummaryAggregate::Max(TIME),
        SummaryAggregate::Max(HOST),
        SummaryAggregate::Min(PRICE),
    ];
    let questions = [SummaryAggregate::Rows, SummaryAggregate::Count(VALUE)].into_iter().chain(extremes).collect();
    let (rows, facts) = read(shard, look, &look.bounds, ReadStrategy::Facts(questions)).await;
    check_facts(&filtered(rows), facts.unwrap().answers(), &expected, look);
    check_buckets(seed, shard, look, &filtered, &expected).await;
    sorted::check(seed, shard, look, &expected).await;
    let top = look.top.unwrap_or(BucketLimit { count: 700, newest: true });
    assert_eq!(
        first_rows(&filtered(read_top(shard, look, top).await), top),
        first_rows(&expected, top),
        "seed {seed}: {look:?}"
    );
}

fn first_rows(rows: &BTreeSet<ModelRow>, top: BucketLimit) -> Vec<ModelRow> {
    if top.newest {
        rows.iter().rev().take(top.count).cloned().collect()
    } else {
        rows.iter().take(top.count).cloned().collect()
    }
}

/// Reads as a top-N does, whose cutoff follows the rows so far.
async fn read_top(shard: &Shard<SimulatedDisk>, look: &ModelRead, top: BucketLimit) -> Vec<ModelRow> {
    let scan = ScanSpec { columns: vec![0, 1, 2, 3, 4], bounds: look.bounds.clone(), ..scan_at(look.snapshot) };
    let (mut stream, mut rows) = (shard.scan(scan).unwrap().for_top(TIME, top.newest), Vec::new());
    while let Some(batch) = stream.next().await {
        rows.extend(decode(&batch.unwrap()).into_iter().filter(|row| is_within(row, &look.bounds)));
        let end = first_rows(&once(rows.clone()), top).get(top.count - 1).map(|row| ZoneValue::Int(row.0));
        let (min, max) = if top.newest { (end, None) } else { (None, end) };
        stream.set_cutoff(Some(ValueBound { column: TIME, min, max }));
    }
    rows
}

/// A double by SQL's order: NaN equals NaN and is the greatest.
#[derive(Clone, Copy, Debug)]
struct Load(f64);

impl PartialEq for Load {
    fn eq(&self, other: &Self) -> bool {
        self.0 == other.0 || (self.0.is_nan() && other.0.is_nan())
    }
}

impl Load {
    fn greater(self, other: Self) -> Self {
        if other.0 > self.0 || other.0.is_nan() { other } else { self }
    }

    fn lesser(self, other: Self) -> Self {
        if self.0 > other.0 || self.0.is_nan() { other } else { self }
    }
}

/// Rows, values, the least and the greatest value, the first and the last time; sum and ends of the loads.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
struct Sums {
    rows: i64,
    values: i64,
    sum: Option<i128>,
    min: Option<i64>,
    max: Option<i64>,
    first: Option<i64>,
    last: Option<i64>,
    load: Option<Load>,
    load_min: Option<Load>,
    load_max: Option<Load>,
    /// Sum, least and greatest.
    prices: [Option<i128>; 3],
}

const MEASURES: [BucketMeasure; 15] = [
    BucketMeasure::Rows,
    BucketMeasure::Count(VALUE),
    BucketMeasure::Min(VALUE),
    BucketMeasure::Max(VALUE),
    BucketMeasure::FirstTime,
    BucketMeasure::LastTime,
    BucketMeasure::First(ID),
    BucketMeasure::Last(ID),
    BucketMeasure::Sum(LOAD),
    BucketMeasure::Min(LOAD),
    BucketMeasure::Max(LOAD),
    BucketMeasure::Sum(VALUE),
    BucketMeasure::Sum(PRICE),
    BucketMeasure::Min(PRICE),
    BucketMeasure::Max(PRICE),
];

type Group = (Vec<Option<String>>, i64);

impl Sums {
    fn of(row: &ModelRow) -> Self {
        let (time, value, load) = (Some(row.0), row.3, load_of(row).map(Load));
        let values = value.is_some().into();
        let loads = Self { load, load_min: load, load_max: load, ..Self::default() };
        let sum = value.map(i128::from);
        let prices = [price_of(row); 3];
        Self { rows: 1, values, sum, min: value, max: value, first: time, last: time, prices, ..loads }
    }

    fn add(&mut self, more: Self) {
        let least = |a: Option<i64>, b: Option<i64>| a.into_iter().chain(b).min();
        let most = |a: Option<i64>, b: Option<i64>| a.into_iter().chain(b).max();
        self.rows += more.rows;
        self.values += more.values;
        self.sum = self.sum.into_iter().chain(more.sum).reduce(|a, b| a + b);
        self.min = least(self.min, more.min);
        self.max = most(self.max, more.max);
        self.first = least(self.first, more.first);
        self.last = most(self.last, more.last);
        let merge =
            |a: Option<Load>, b: Option<Load>, both: fn(Load, Load) -> Load| a.into_iter().chain(b).reduce(both);
        self.load = merge(self.load, more.load, |a, b| Load(a.0 + b.0));
        self.load_min = merge(self.load_min, more.load_min, Load::lesser);
        self.load_max = merge(self.load_max, more.load_max, Load::greater);
        let both: [fn(i128, i128) -> i128; 3] = [|a, b| a + b, i128::min, i128::max];
        for ((price, more), both) in self.prices.iter_mut().zip(more.prices).zip(both) {
            *price = (*price).into_iter().chain(more).reduce(both);
        }
    }
}

async fn check_buckets(
    seed: u64,
    shard: &Shard<SimulatedDisk>,
    look: &ModelRead,
    filtered: &impl Fn(Vec<ModelRow>) -> BTreeSet<ModelRow>,
    expected: &BTreeSet<ModelRow>,
) {
    let key = look.series.key.clone();
    let top = look.top.filter(|_| look.grid.is_some());
    let buckets = BucketQuery {
        key: key.clone(),
        time: TIME,
        times: (i64::MIN, i64::MAX),
        grid: look.grid,
        measures: MEASURES.to_vec(),
        top,
    };
    let is_wanted = |row: &&ModelRow| look.rack.is_none_or(|rack| row.2 == Some(rack));
    let search = BucketSearch::new(buckets, look.rack.map(|rack| of_column(RACK, rack)), memory(look.group_bytes_max));
    let rest = filtered(read(shard, look, &look.bounds, ReadStrategy::Buckets(Rc::clone(&search))).await.0);
    let group = |row: &ModelRow| {
        let start = look.grid.map_or(0, |grid| bucket_start(row.0, grid.width, grid.origin).unwrap());
        (key_of(row, &key), start)
    };
    let mut found: BTreeMap<Group, Sums> = BTreeMap::new();
    rest.iter().filter(is_wanted).for_each(|row| found.entry(group(row)).or_default().add(Sums::of(row)));
    if let Some(states) = search.take_states(&types()).unwrap() {
        check_ends(&states, expected);
        groups_of(&states).into_iter().for_each(|(group, sums)| found.entry(group).or_default().add(sums));
    }
    let mut wanted: BTreeMap<Group, Sums> = BTreeMap::new();
    expected.iter().filter(is_wanted).for_each(|row| wanted.entry(group(row)).or_default().add(Sums::of(row)));
    if let Some(top) = top {
        let mut starts: Vec<i64> =
            wanted.keys().map(|(_, start)| *start).collect::<BTreeSet<_>>().into_iter().collect();
        if top.newest {
            starts.reverse();
        }
        starts.truncate(top.count);
        // Of further buckets only some rows may have been read.
        found.retain(|(_, start), _| starts.contains(start));
        wanted.retain(|(_, start), _| starts.contains(start));
    }
    assert_eq!(found, wanted, "seed {seed}: {look:?}");
}

fn types() -> Vec<DataType> {
    series_schema().columns.iter().map(|column| column.sql_type.arrow()).collect()
}

fn groups_of(states: &GroupStates) -> Vec<(Group, Sums)> {
    use arrow::array::Array;
    use arrow::datatypes::{Decimal128Type, Decimal256Type, TimestampMicrosecondType};
    let key = |row: usize| {
        let part = |column: &ArrayRef| match column.as_string_opt::<i32>() {
            Some(texts) => texts.is_valid(row).then(|| texts.value(row).to_owned()),
            None => {
                let ints = column.as_primitive::<Int64Type>();
                ints.is_valid(row).then(|| ints.value(row).to_string())
            }
        };
        states.keys.iter().map(part).collect::<Vec<_>>()
    };
    let int = |at: usize, row: usize| {
        let column = &states.measures[at];
        column.is_valid(row).then(|| match column.as_primitive_opt::<Int64Type>() {
            Some(ints) => ints.value(row),
            None => column.as_primitive::<TimestampMicrosecondType>().value(row),
        })
    };
    let numeric = |at: usize, row: usize| {
        let column = &states.measures[at];
        column.is_valid(row).then(|| match column.as_primitive_opt::<Decimal128Type>() {
            Some(numerics) => numerics.value(row),
            None => column.as_primitive::<Decimal256Type>().value(row).to_i128().unwrap(),
        })
    };
    let load = |at: usize, row: usize| {
        let loads = states.measures[at].as_primitive::<Float64Type>();
        loads.is_valid(row).then(|| Load(loads.value(row)))
    };
    let sums = |row: usize| Sums {
        rows: int(0, row).unwrap(),
        values: int(1, row).unwrap(),
        sum: numeric(11, row),
        min: int(2, row),
        max: int(3, row),
        first: int(4, row),
        last: int(5, row),
        load: load(8, row),
        load_min: load(9, row),
        load_max: load(10, row),
        prices: [12, 13, 14].map(|at| numeric(at, row)),
    };
    (0..states.buckets.len()).map(|row| ((key(row), states.buckets.value(row)), sums(row))).collect()
}

/// The first and the last value come from rows that have the first and the last time.
fn check_ends(states: &GroupStates, expected: &BTreeSet<ModelRow>) {
    let time_of = |id: i64| expected.iter().find(|row| row.4 == id).map(|row| row.0);
    let groups = groups_of(states);
    for (row, (_, sums)) in groups.iter().enumerate() {
        let id = |at: usize| states.measures[at].as_primitive::<Int64Type>().value(row);
        assert_eq!((time_of(id(6)), time_of(id(7))), (sums.first, sums.last));
    }
}

fn check_facts(rest: &BTreeSet<ModelRow>, facts: &[FactAnswer], expected: &BTreeSet<ModelRow>, look: &ModelRead) {
    let count = |answered: &FactAnswer| if let FactAnswer::Count(count) = answered { *count } else { panic!() };
    let int = |answered: &FactAnswer| match answered {
        FactAnswer::Value(None) => None,
        FactAnswer::Value(Some(ZoneValue::Int(value))) => Some(*value),
        other => panic!("{other:?}"),
    };
    let host = match &facts[4] {
        FactAnswer::Value(None) => None,
        FactAnswer::Value(Some(ZoneValue::Bytes(host))) => Some(String::from_utf8(host.clone()).unwrap()),
        other => panic!("{other:?}"),
    };
    let price = match &facts[5] {
        FactAnswer::Value(None) => None,
        FactAnswer::Value(Some(ZoneValue::Decimal(price))) => Some(*price),
        other => panic!("{other:?}"),
    };
    let values = |rows: &BTreeSet<ModelRow>| rows.iter().filter_map(|row| row.3).collect::<Vec<_>>();
    assert_eq!(rest.len() as u64 + count(&facts[0]), expected.len() as u64, "{look:?}");
    assert_eq!(values(rest).len() as u64 + count(&facts[1]), values(expected).len() as u64, "{look:?}");
    let min = values(rest).into_iter().chain(int(&facts[2])).min();
    assert_eq!(min, values(expected).into_iter().min(), "{look:?}");
    let max = rest.iter().map(|row| row.0).chain(int(&facts[3])).max();
    assert_eq!(max, expected.iter().map(|row| row.0).max(), "{look:?}");
    let max = rest.iter().filter_map(|row| row.1.clone()).chain(host).max();
    assert_eq!(max, expected.iter().filter_map(|row| row.1.clone()).max(), "{look:?}");
    let min = rest.iter().filter_map(price_of).chain(price).min();
    assert_eq!(min, expected.iter().filter_map(price_of).min(), "{look:?}");
}

/// Runs the steps, with one read after each.
async fn check_life(seed: u64, steps: Vec<Step>, looks: Vec<ModelRead>) {
    let disk = SimulatedDisk::new(seed);
    let (shard, _) = Shard::open_on(disk, options(&simulated())).await.unwrap();
    shard.create_chunk(series_spec()).await.unwrap();
    let mut ids = 0;
    let mut looks = looks.iter().cycle();
    for (number, step) in steps.into_iter().enumerate() {
        let sequence = number as u64 + 1;
        let mut number_rows = |mut rows: Vec<ModelRow>| {
            for row in &mut rows {
                ids += 1;
                row.4 = ids;
            }
            encode(&rows)
        };
        match step {
            Step::Write(rows) => {
                let rows = number_rows(rows);
                shard.write(ReplicaWrite { rows, ..write(sequence, []) }).await.unwrap();
            }
            Step::Intent(rows, outcome) => {
                let rows = number_rows(rows);
                shard.write(ReplicaWrite { rows, ..write_intent(sequence, 0, CHUNK, []) }).await.unwrap();
                if number % 2 == 0 {
                    shard.flush().await.unwrap();
                }
                if let Some(commit) = outcome {
                    shard.decide(decide(sequence, commit, 1)).await.unwrap();
                }
            }
            Step::Flush => shard.flush().await.unwrap(),
            Step::Delete(times) => {
                let deleted = tombstones::delete(sequence, 10 + sequence, times);
                let written = shard.write(ReplicaWrite { rows: encode(&[]), ..deleted }).await;
                assert_matches!(written, Ok(_) | Err(Rejection::Conflict(_)));
            }
            Step::Reorder(columns) => {
                let series = Some(crate::SeriesColumns {
                    columns: columns.into_iter().map(ColumnId).collect(),
                    since: i64::MAX,
                });
                shard.set_indexes(
                    &[(series_spec().table, crate::IndexedColumns { series, ..Default::default() })].into(),
                );
            }
            Step::Compress(order) => drop(shard.compress(CHUNK, EPOCH, order).await.unwrap()),
        }
        check_look(seed, &shard, looks.next().unwrap()).await;
    }
}

fn check_lives(seeds: std::ops::Range<u64>, scale: Scale) {
    for seed in seeds {
        let mut random = ChaCha8Rng::seed_from_u64(seed);
        let steps = (0..random.random_range(1..10)).map(|_| random_step(&mut random, scale)).collect();
        let looks = (0..random.random_range(1..6)).map(|_| random_look(&mut random, scale)).collect();
        run(check_life(seed, steps, looks));
    }
}

#[test]
fn scan_strategies_match_the_plain_scan() {
    check_lives(0..300, SMALL);
}

#[test]
fn scan_strategies_match_the_plain_scan_with_series_blocks() {
    check_lives(1000..1040, LARGE);
}

/// Four hosts with hourly rows, in two segments; nothing is in memory.
async fn two_segments() -> Shard<SimulatedDisk> {
    let (shard, _) = Shard::open_on(SimulatedDisk::new(1), options(&simulated())).await.unwrap();
    shard.create_chunk(series_spec()).await.unwrap();
    for half in 0..2 {
        let row = |n: i64| {
            let time = half * 1000 + n / 4;
            (time, Some(format!("host_{}", n % 4)), Some(0), (n % 3 != 0).then_some(n), half * 1000 + n)
        };
        let rows: Vec<ModelRow> = (0..400).map(row).collect();
        shard.write(ReplicaWrite { rows: encode(&rows), ..write(1 + half as u64, []) }).await.unwrap();
        shard.flush().await.unwrap();
    }
    shard.begin_read(CHUNK, EPOCH, Ts(99)).await.unwrap();
    shard
}

#[test]
fn facts_of_whole_segments_cost_no_reading() {
    run(async {
        let shard = two_segments().await;
        let ask = |bounds| async {
            let scan = ScanSpec { columns: vec![], bounds, ..scan_at(99) };
            let mut stream = shard
                .scan_for(scan, ReadStrategy::Facts(vec![SummaryAggregate::Rows, SummaryAggregate::Max(VALUE)]))
                .unwrap();
            let mut rows = 0;
            while let Some(batch) = stream.next().await {
                rows += batch.unwrap().num_rows();
            }
            let answers = stream.take_facts().unwrap().answers().to_vec();
            (rows, answers, stream.statistics().bytes_read > 0)
        };
        let max = || FactAnswer::Value(Some(ZoneValue::Int(398)));
        assert_eq!(ask(vec![]).await, (0, vec![FactAnswer::Count(800), max()], false));
        // One segment lies within the bound, and so do some rows of the other one.
        let bound = ValueBound { column: TIME, min: Some(ZoneValue::Int(90)), max: None };
        assert_eq!(ask(vec![bound]).await, (40, vec![FactAnswer::Count(400), max()], true));
    });
}

#[test]
fn last_points_come_from_the_newest_rows_and_then_from_the_cache() {
    run(async {
        let shard = two_segments().await;
        let look = |key| async {
            let series =
                SeriesEndsQuery { key, time: TIME, ends: SeriesEndSelection { first: false, last: true, rows: 1 } };
            let scan = ScanSpec { columns: vec![0, 1, 2, 3, 4], ..scan_at(99) };
            let mut stream = shard.scan_for(scan, ReadStrategy::Series(SeriesSearch::new(series, Vec::new()))).unwrap();
            let mut rows = Vec::new();
            while let Some(batch) = stream.next().await {
                rows.extend(decode(&batch.unwrap()));
            }
            (rows.iter().map(|row| row.0).collect::<Vec<_>>(), rows.len(), stream.statistics())
        };
        let (times, count, first) = look(vec![HOST]).await;
        assert_eq!((times, count), (vec![1099; 4], 4), "the older segment has no later row of any series");
        let (_, _, second) = look(vec![HOST]).await;
        assert!(first.bytes_read > 0);
        assert_eq!((second.bytes_read, second.rows_scanned), (0, 4));
    });
}

#[test]
fn the_newest_rows_of_all_series_are_right_with_cold_and_warm_caches() {
    run(async {
        let shard = two_segments().await;
        for since in [1095, 1097, 1090] {
            let bounds = vec![ValueBound { column: TIME, min: Some(ZoneValue::Int(since)), max: None }];
            let (ids, _) = scanned(&shard, ScanSpec { columns: vec![ID, HOST], bounds, ..scan_at(99) }).await.unwrap();
            assert_eq!(ids, (1000 + 4 * (since - 1000)..1400).collect::<Vec<_>>());
        }
    });
}

#[test]
fn a_short_range_before_the_newest_rows_is_cached_beside_the_tail() {
    run(async {
        let shard = two_segments().await;
        let reads_pages = async |low: i64, high: i64| {
            let (min, max) = (Some(ZoneValue::Int(low)), Some(ZoneValue::Int(high)));
            let scan =
                ScanSpec { columns: vec![ID], bounds: vec![ValueBound { column: TIME, min, max }], ..scan_at(99) };
            let before = shard.status().page_cache;
            let (ids, _) = scanned(&shard, scan).await.unwrap();
            assert_eq!(ids, (4 * low..4 * (high + 1)).collect::<Vec<_>>());
            shard.status().page_cache != before
        };
        assert!(reads_pages(95, 99).await);
        assert!(reads_pages(40, 49).await);
        for (low, high) in [(40, 49), (42, 42), (96, 98)] {
            assert!(!reads_pages(low, high).await, "{low} to {high}");
        }
        for (low, high) in [(41, 50), (40, 45), (0, 3)] {
            assert!(reads_pages(low, high).await, "{low} to {high}");
        }
    });
}

#[test]
fn distinct_series_are_cached() {
    run(async {
        let shard = two_segments().await;
        let series = || SeriesEndsQuery { key: vec![HOST, RACK], time: TIME, ends: SeriesEndSelection::ANY };
        for bytes_are_read in [true, false] {
            let scan = ScanSpec { columns: vec![HOST], ..scan_at(99) };
            let mut stream =
                shard.scan_for(scan, ReadStrategy::Series(SeriesSearch::new(series(), Vec::new()))).unwrap();
            let mut rows = 0;
            while let Some(batch) = stream.next().await {
                rows += batch.unwrap().num_rows();
            }
            assert_eq!(rows, 8, "each host once per segment");
            assert_eq!(stream.statistics().bytes_read > 0, bytes_are_read);
        }
    });
}

#[test]
fn a_series_is_read_without_the_others() {
    run(async {
        let shard = two_segments().await;
        let host = Some(ZoneValue::Bytes(b"host_2".to_vec()));
        let bounds = vec![
            ValueBound { column: HOST, min: host.clone(), max: host },
            ValueBound { column: TIME, min: Some(ZoneValue::Int(5)), max: Some(ZoneValue::Int(8)) },
        ];
        let scan = ScanSpec { columns: vec![HOST, VALUE], bounds, ..scan_at(99) };
        let mut stream = shard.scan(scan).unwrap();
        let mut rows = 0;
        while let Some(batch) = stream.next().await {
            let batch = batch.unwrap();
            assert!(batch.column(0).as_string::<i32>().iter().all(|host| host == Some("host_2")));
            rows += batch.num_rows();
        }
        assert_eq!((rows, stream.statistics().rows_returned), (4, 4));
    });
}

#[test]
fn series_that_a_predicate_leaves_out_are_not_read() {
    run(async {
        let shard = two_segments().await;
        let test = |columns: &[ArrayRef]| {
            let hosts = columns[0].as_string::<i32>();
            Some(hosts.iter().map(|host| matches!(host, Some("host_0" | "host_2"))).collect::<Vec<_>>().into())
        };
        let predicates = Rc::new(vec![SeriesPredicate::new(vec![HOST], Box::new(test))]);
        let scan = ScanSpec { columns: vec![HOST, VALUE], ..scan_at(99) };
        let mut stream = shard.scan_for(scan, ReadStrategy::Rows(predicates)).unwrap();
        let mut hosts = BTreeSet::new();
        while let Some(batch) = stream.next().await {
            hosts.extend(batch.unwrap().column(0).as_string::<i32>().iter().map(|host| host.unwrap().to_owned()));
        }
        assert_eq!(hosts, ["host_0", "host_2"].map(str::to_owned).into());
    });
}

/// One host with a row every ten seconds for six hours.
async fn six_hours() -> Shard<SimulatedDisk> {
    let (shard, _) = Shard::open_on(SimulatedDisk::new(1), options(&simulated())).await.unwrap();
    shard.create_chunk(series_spec()).await.unwrap();
    let row = |n: i64| (n * 10_000_000, Some("host_0".to_owned()), Some(0), Some(n % 7), n / 4 + 1);
    let rows: Vec<ModelRow> = (0..6 * 360).map(row).collect();
    shard.write(ReplicaWrite { rows: encode(&rows), ..write(1, []) }).await.unwrap();
    shard.flush().await.unwrap();
    shard.begin_read(CHUNK, EPOCH, Ts(99)).await.unwrap();
    shard
}

#[test]
fn series_block_statistics_avoid_decoding() {
    const HOUR: i64 = 3_600_000_000;
    run(async {
        let shard = six_hours().await;
        let decoded = async |measure, grid: TimeGrid, first_hour: Option<i64>| {
            let measures = vec![BucketMeasure::Rows, measure];
            let buckets = BucketQuery {
                key: vec![HOST],
                time: TIME,
                times: (i64::MIN, i64::MAX),
                grid: Some(grid),
                measures,
                top: None,
            };
            let search = BucketSearch::new(buckets, None, memory(usize::MAX));
            let first = first_hour.map(|hour| ValueBound { column: TIME, min: Some(ZoneValue::Int(hour)), max: None });
            let scan = ScanSpec { columns: vec![], bounds: first.into_iter().collect(), ..scan_at(999) };
            let mut stream = shard.scan_for(scan, ReadStrategy::Buckets(search)).unwrap();
            assert!(stream.next().await.is_none());
            stream.statistics().rows_scanned
        };
        let grid = |width, origin| TimeGrid { width, origin };
        assert_eq!(decoded(BucketMeasure::Sum(LOAD), grid(HOUR, 0), None).await, 360, "the hour with an infinite load");
        assert_eq!(decoded(BucketMeasure::Last(LOAD), grid(2 * HOUR, HOUR), None).await, 0);
        assert_eq!(decoded(BucketMeasure::Sum(PRICE), grid(HOUR, 0), None).await, 0);
        assert_eq!(decoded(BucketMeasure::Last(PRICE), grid(HOUR, 0), None).await, 0);
        assert_eq!(
            decoded(BucketMeasure::Min(VALUE), grid(HOUR, 0), Some(HOUR / 2)).await,
            360,
            "the hour that is cut"
        );
        assert_eq!(decoded(BucketMeasure::Min(VALUE), grid(HOUR, HOUR / 2), None).await, 6 * 360);
        assert_eq!(
            decoded(BucketMeasure::Min(VALUE), grid(HOUR / 60, 0), Some(5 * HOUR)).await,
            360,
            "the other hours lie outside"
        );
        shard.write(ReplicaWrite { rows: encode(&[]), ..tombstones::delete(2, 99, (HOUR, HOUR)) }).await.unwrap();
        assert_eq!(decoded(BucketMeasure::Min(VALUE), grid(HOUR, 0), None).await, 359, "the hour with a deleted row");
    });
}

#[test]
fn buckets_read_statistics_or_columns_ahead() {
    const HOUR: i64 = 3_600_000_000;
    run(async {
        let uncached = ShardOptions { page_cache_bytes_max: 0, ..options(&simulated()) };
        let (shard, _) = Shard::open_on(SimulatedDisk::new(1), uncached).await.unwrap();
        shard.create_chunk(series_spec()).await.unwrap();
        let row = |n: i64| (n / 30 * 10_000_000, Some(format!("host_{}", n % 30)), Some(0), Some(n % 7), 1);
        let rows: Vec<ModelRow> = (0..300_000).map(row).collect();
        for (number, rows) in rows.chunks(10_000).enumerate() {
            shard.write(ReplicaWrite { rows: encode(rows), ..write(number as u64 + 1, []) }).await.unwrap();
        }
        shard.flush().await.unwrap();
        shard.begin_read(CHUNK, EPOCH, Ts(99)).await.unwrap();
        let maxima_by = async |width: i64| {
            let (grid, measures) = (Some(TimeGrid { width, origin: 0 }), vec![BucketMeasure::Max(VALUE)]);
            let buckets =
                BucketQuery { key: vec![HOST], time: TIME, times: (i64::MIN, i64::MAX), grid, measures, top: None };
            let search = BucketSearch::new(buckets, None, memory(usize::MAX));
            let before = shard.status().page_cache;
            let scan = ScanSpec { columns: vec![], ..scan_at(99) };
            let mut stream = shard.scan_for(scan, ReadStrategy::Buckets(Rc::clone(&search))).unwrap();
            while let Some(batch) = stream.next().await {
                assert_eq!(batch.unwrap().num_rows(), 0);
            }
            let groups = search.take_states(&types()).unwrap().unwrap().buckets.len();
            (groups, shard.status().page_cache.read_ahead - before.read_ahead, stream.statistics())
        };
        // The first scan also reads the series directories, which then stay in the scan cache.
        let (_, first_ahead, _) = maxima_by(HOUR).await;
        let (groups, ahead, read) = maxima_by(HOUR).await;
        let later_row_groups = read.row_groups_scanned + read.row_groups_pruned - read.segments_scanned;
        assert!(later_row_groups >= 3 && read.rows_scanned == 0, "{read:?}");
        assert_eq!((groups, ahead), (30 * 28, 3 * later_row_groups), "a directory and two columns' statistics");
        assert_eq!(first_ahead - ahead, series_spec().sort.segment_by.len() as u64 * later_row_groups);
        let (groups, ahead, _) = maxima_by(HOUR / 60).await;
        assert_eq!((groups, ahead), (30 * 1667, 2 * later_row_groups), "two columns");
    });
}
