//! Scans build narrow pages as they go, and get the same rows before, during and after that.

use std::sync::Arc;

use arrow::array::{Array, ArrayRef, Int64Array, RecordBatch, UInt32Array};
use arrow::compute::cast;
use futures::executor::block_on;
use meridian_proto::schema::TableSchema;
use meridian_proto::types::SqlType;
use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;

use super::super::{PageCache, ROW_GROUP_ROWS_MAX, SegmentReader, SegmentRows, SharedPage};
use super::rows::{self, SHAPES};
use super::{OneFile, file_of, limits, no_pause, open, schema};
use crate::strategies::EncodedRows;

/// A row group with copies of one column.
struct CachedRowGroup(TableSchema, SegmentReader<OneFile>);

impl CachedRowGroup {
    fn new(sql_type: &SqlType, values: &ArrayRef, copies: usize) -> Self {
        let table = schema(&vec![sql_type.clone(); copies]);
        let batch = RecordBatch::try_new(table.arrow(), vec![Arc::clone(values); copies]).unwrap();
        let file = OneFile::new(file_of(&table, vec![SegmentRows { batch, commits: None }], limits(values.len())));
        Self(table, open(&file).cached(PageCache::new(64 << 20).file()))
    }

    fn pages(&self) -> Vec<SharedPage> {
        block_on(self.1.share_pages(0, &self.0.columns, &no_pause)).unwrap().0
    }

    fn scan(&self) -> EncodedRows {
        EncodedRows::new(self.pages(), std::iter::once(0..self.1.row_group(0).rows).collect())
    }

    fn narrow_count(&self) -> usize {
        self.pages().iter().filter_map(SharedPage::narrow).count()
    }
}

fn noise() -> ArrayRef {
    let mut random = ChaCha8Rng::seed_from_u64(1);
    Arc::new(Int64Array::from_iter_values((0..ROW_GROUP_ROWS_MAX).map(|_| random.random_range(0..1000))))
}

#[test]
fn every_scan_gives_the_stored_values() {
    let mut random = ChaCha8Rng::seed_from_u64(2);
    for sql_type in [SqlType::Float4, SqlType::Float8, SqlType::Int4, SqlType::Timestamptz, SqlType::Text] {
        let mut narrow_count = 0;
        for (shape, null_percent) in SHAPES.into_iter().flat_map(|shape| [(shape, 0), (shape, 10)]) {
            let values = rows::column(&mut random, &sql_type, shape, null_percent, 2500);
            let group = CachedRowGroup::new(&sql_type, &values, 1);
            for _ in 0..3 {
                let found = cast(&group.scan().decode(0, 3..2500, None).unwrap(), values.data_type()).unwrap();
                assert!(found.to_data() == values.slice(3, 2497).to_data(), "{sql_type}, {shape:?}");
            }
            narrow_count += group.narrow_count();
        }
        assert!(narrow_count > 0, "{sql_type}");
    }
}

#[test]
fn a_first_scan_builds_a_few_pages_with_each_vector() {
    let values = noise();
    let group = CachedRowGroup::new(&SqlType::Int8, &values, 5);
    let scan = group.scan();
    let counts = [0, 1000, 2000].map(|start| {
        for column in 0..5 {
            assert_eq!(&scan.decode(column, start..start + 1000, None).unwrap(), &values.slice(start, 1000));
        }
        group.narrow_count()
    });
    assert_eq!(counts, [2, 4, 5]);
}

#[test]
fn few_rows_build_a_page_only_when_it_is_scanned_again() {
    let group = CachedRowGroup::new(&SqlType::Int8, &noise(), 1);
    for expected in [0, 1] {
        group.scan().decode(0, 0..1000, Some(&UInt32Array::from(vec![7]))).unwrap();
        assert_eq!(group.narrow_count(), expected);
    }
}
