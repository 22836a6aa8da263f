//! Hashes of a file's rows. They show which rows of a rewritten file were loaded, to a role that cannot read the table.

use std::fmt;
use std::num::ParseIntError;
use std::str::FromStr;

use meridian_planner_base::error::SqlError;
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use super::options::LoadOptions;
use super::rows::FileCopy;

#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub struct RowHashes {
    first: u64,
    last: u64,
    /// A hash of all rows, in their order.
    all: u64,
    row_count: u64,
}

/// The rows that a file shares with an earlier version.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum RowOverlap {
    /// It has neither the first nor the last of the earlier rows.
    Absent,
    /// It begins with all earlier rows, which are this many.
    Start(u64),
    Partial,
}

impl RowHashes {
    pub fn of(copy: &FileCopy, options: &LoadOptions) -> Result<Self, SqlError> {
        let mut hashes = Self::default();
        for_row_hashes(copy, options, |hash| hashes.push(hash))?;
        Ok(hashes)
    }

    /// Compares a file with the earlier version that has these hashes.
    pub fn find_overlap(&self, copy: &FileCopy, options: &LoadOptions) -> Result<RowOverlap, SqlError> {
        let mut seen = Self::default();
        let mut has_start = false;
        let mut has_either_end = false;
        for_row_hashes(copy, options, |hash| {
            seen.push(hash);
            has_start |= seen == *self;
            has_either_end |= hash == self.first || hash == self.last;
        })?;

        if has_start {
            return Ok(RowOverlap::Start(self.row_count));
        }
        Ok(if has_either_end { RowOverlap::Partial } else { RowOverlap::Absent })
    }

    fn push(&mut self, hash: u64) {
        if self.row_count == 0 {
            self.first = hash;
        }
        self.last = hash;
        self.all = xxh3_64_with_seed(&hash.to_le_bytes(), self.all);
        self.row_count += 1;
    }
}

impl fmt::Display for RowHashes {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{} {} {} {}", self.first, self.last, self.all, self.row_count)
    }
}

impl FromStr for RowHashes {
    type Err = ParseIntError;

    fn from_str(text: &str) -> Result<Self, ParseIntError> {
        let mut numbers = text.split(' ');
        let mut next = || numbers.next().unwrap_or_default().parse::<u64>();
        Ok(Self { first: next()?, last: next()?, all: next()?, row_count: next()? })
    }
}

/// A row's hash ignores NULLs and the order of the columns, since a later row of JSON may bring a further key.
fn for_row_hashes(copy: &FileCopy, options: &LoadOptions, mut visit: impl FnMut(u64)) -> Result<(), SqlError> {
    let seeds: Vec<_> = copy.columns().map(|column| xxh3_64(column.name.as_bytes())).collect();
    let columns: Vec<_> = (0..copy.conversions.len()).collect();
    let mut row = Vec::new();
    copy.for_records(&columns, options, |position, record| {
        row.clear();
        copy.write_row(position, record, options, &mut row)?;

        let mut hash = 0u64;
        for (value, seed) in row.split(|byte| matches!(byte, b'\t' | b'\n')).zip(&seeds) {
            if value != b"\\N" {
                hash = hash.wrapping_add(xxh3_64_with_seed(value, *seed));
            }
        }
        visit(hash);
        Ok(true)
    })
}
