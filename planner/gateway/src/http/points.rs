//! The decoded body of a request: groups of rows with the same columns, and the points that were skipped.

use std::collections::BTreeMap;

use arrow::array::{RecordBatch, UInt32Array};
use arrow::compute::take_record_batch;
use bytes::Bytes;
use meridian_planner_base::error::SqlError;
use meridian_proto::sqlstate::PROGRAM_LIMIT_EXCEEDED;

/// The time column of all points.
pub const TIME: &str = "time";
/// Columns of all groups of a request together. Each takes some 300 bytes, however short its line is.
const COLUMNS_MAX: usize = 100_000;
/// Skipped points whose errors are kept.
const ERRORS_MAX: usize = 1000;

pub struct DecodedPoints {
    pub protocol: IngestProtocol,
    /// Groups in the order of their first lines.
    pub groups: Vec<PointGroup>,
    pub skipped: SkippedPoints,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum IngestProtocol {
    Lines,
    RemoteWrite,
}

/// Points of one table that have the same columns.
#[derive(Clone)]
pub struct PointGroup {
    pub table: String,
    /// The time, the tags, then the fields.
    pub rows: RecordBatch,
    /// The number of columns before the fields.
    pub identity_count: usize,
    /// The identity of each row's point; empty for remote write, whose only group needs none.
    pub ids: Vec<PointId>,
    /// The number of each row's line or series in the request, from 1.
    pub origins: Vec<usize>,
    /// The body of a remote write, for tables that keep the order of labels; empty for line protocol.
    pub request: Bytes,
}

/// The lines of a measurement that have the same id are one point.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub struct PointId {
    /// The hash of all tags.
    pub series: [u8; 16],
    pub time_ns: i64,
}

/// The number of skipped points, and the errors of the first ones by their origins.
#[derive(Clone, Default)]
pub struct SkippedPoints {
    pub count: usize,
    pub errors: BTreeMap<usize, SqlError>,
}

impl IngestProtocol {
    /// The protocol's word for the origin of a point.
    pub fn unit(self) -> &'static str {
        match self {
            Self::Lines => "line",
            Self::RemoteWrite => "series",
        }
    }
}

impl PointGroup {
    /// The group of the rows at these positions.
    pub fn select(&self, rows: &[u32]) -> Result<Self, SqlError> {
        Ok(Self {
            table: self.table.clone(),
            rows: take_record_batch(&self.rows, &UInt32Array::from(rows.to_vec()))?,
            identity_count: self.identity_count,
            ids: rows.iter().map(|row| self.ids[*row as usize]).collect(),
            origins: rows.iter().map(|row| self.origins[*row as usize]).collect(),
            request: self.request.clone(),
        })
    }

    /// The names of the columns before the fields, and those of the fields.
    pub fn names(&self) -> (Vec<&str>, Vec<&str>) {
        let mut identity: Vec<_> = self.rows.schema_ref().fields().iter().map(|field| field.name().as_str()).collect();
        let fields = identity.split_off(self.identity_count);
        (identity, fields)
    }
}

impl SkippedPoints {
    pub fn add(&mut self, origin: usize, count: usize, error: SqlError) {
        self.count += count;
        self.errors.entry(origin).or_insert(error);
        if self.errors.len() > ERRORS_MAX {
            self.errors.pop_last();
        }
    }
}

/// Rejects a request whose groups have too many columns in all.
pub fn check_column_count(count: usize) -> Result<(), SqlError> {
    if count > COLUMNS_MAX {
        return Err(SqlError::new(PROGRAM_LIMIT_EXCEEDED, "a request has too many different sets of tags and fields"));
    }
    Ok(())
}
