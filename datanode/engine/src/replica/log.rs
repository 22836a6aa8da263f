//! The end of a chunk's log in memory. Always `appended >= durable >= acknowledged`.
//!
//! ```text
//!   retained for peers | pending: invisible, and may still be cut
//! base           acknowledged           durable           appended
//! ```

use std::collections::{BTreeSet, VecDeque};

use meridian_proto::replicas::LogPosition;
use meridian_proto::{Lsn, TransactionId};

use crate::record::{LogRecord, RecordBody};

pub struct ChunkLog {
    /// Position before the first record in memory.
    base: LogPosition,
    records: VecDeque<LogRecord>,
    acknowledged: Lsn,
    durable: Lsn,
    /// Last LSN that the whole in-sync set is known to hold. A lagging replica's own log may end below it.
    confirmed: Lsn,
    /// For each record on its way to the disk: `durable` and `confirmed` once it is synced.
    writing: VecDeque<(Lsn, Lsn)>,
    /// Index of the pending records by their transaction.
    by_transaction: BTreeSet<(TransactionId, Lsn)>,
    retained_bytes: usize,
}

impl ChunkLog {
    pub fn new(base: LogPosition) -> Self {
        Self {
            base,
            records: VecDeque::new(),
            acknowledged: base.lsn,
            durable: base.lsn,
            confirmed: base.lsn,
            writing: VecDeque::new(),
            by_transaction: BTreeSet::new(),
            retained_bytes: 0,
        }
    }

    pub fn end(&self) -> LogPosition {
        self.records.back().map_or(self.base, LogRecord::position)
    }

    pub fn appended(&self) -> Lsn {
        self.end().lsn
    }

    pub fn durable(&self) -> Lsn {
        self.durable
    }

    pub fn durable_end(&self) -> LogPosition {
        self.records.range(..self.index_after(self.durable)).next_back().map_or(self.base, LogRecord::position)
    }

    pub fn confirmed(&self) -> Lsn {
        self.confirmed
    }

    pub fn retained_bytes(&self) -> usize {
        self.retained_bytes
    }

    /// Whether all records after this LSN are in memory.
    pub fn reaches_back_to(&self, lsn: Lsn) -> bool {
        self.base.lsn <= lsn
    }

    pub fn after(&self, lsn: Lsn) -> impl DoubleEndedIterator<Item = &LogRecord> {
        self.records.range(self.index_after(lsn)..)
    }

    pub fn pending(&self) -> impl DoubleEndedIterator<Item = &LogRecord> {
        self.after(self.acknowledged)
    }

    /// The transaction's pending write batches and outcome, in order.
    pub fn pending_of(&self, transaction: TransactionId) -> impl DoubleEndedIterator<Item = &LogRecord> {
        let found = self.by_transaction.range((transaction, Lsn(0))..=(transaction, Lsn(u64::MAX)));
        found.map(|(_, lsn)| &self.records[self.index_after(*lsn) - 1])
    }

    /// The last position of each epoch, as far back as memory reaches.
    pub fn epoch_ends(&self) -> Vec<LogPosition> {
        let all = self.records.iter().rev().map(LogRecord::position).chain([self.base]);
        let mut ends: Vec<LogPosition> = all.collect();
        ends.dedup_by_key(|position| position.epoch);
        ends
    }

    /// The last LSN that this log shares with a log whose epochs end as given (R8).
    pub fn common_with(&self, ends: &[LogPosition]) -> Lsn {
        let is_shared = |record: &&LogRecord| ends.iter().any(|end| end.epoch == record.epoch && record.lsn <= end.lsn);
        let sure = self.confirmed.min(self.appended());
        self.after(sure).rfind(is_shared).map_or(sure, |record| record.lsn)
    }

    /// Whether the record continues this log.
    pub fn is_next(&self, record: &LogRecord) -> bool {
        let end = self.end();
        let is_local = matches!(record.body, RecordBody::Local(_));
        !is_local && end.lsn.0.checked_add(1) == Some(record.lsn.0) && record.epoch >= end.epoch
    }

    pub fn push(&mut self, record: LogRecord) {
        assert!(self.is_next(&record), "{:?} does not follow {:?}", record.position(), self.end());
        self.by_transaction.extend(key_of(&record));
        self.records.push_back(record);
    }

    /// Notes that a record is on its way to the disk.
    pub fn start_write(&mut self, record: &LogRecord) {
        self.writing.push_back((record.lsn, record.acknowledged));
    }

    /// Notes that the oldest write is synced.
    pub fn finish_write(&mut self) {
        let (durable, confirmed) = self.writing.pop_front().expect("a synced record was being written");
        self.durable = self.durable.max(durable);
        self.confirm(confirmed);
    }

    /// Drops the records that are not durable: the disk has taken none of them.
    pub fn abandon_writes(&mut self) {
        self.writing.clear();
        self.cut(self.durable);
    }

    pub fn confirm(&mut self, upto: Lsn) {
        self.confirmed = self.confirmed.max(upto);
        self.assert_order();
    }

    /// Drops the records after `upto`.
    pub fn cut(&mut self, upto: Lsn) {
        assert!(upto >= self.acknowledged, "a cut at {upto} would take acknowledged records");
        for key in self.records.drain(self.index_after(upto)..).filter_map(|record| key_of(&record)) {
            self.by_transaction.remove(&key);
        }
        // A write of a cut record says nothing about the record that takes its LSN.
        self.writing.iter_mut().for_each(|write| *write = (write.0.min(upto), write.1.min(upto)));
        self.durable = self.durable.min(upto);
        self.assert_order();
    }

    /// The first pending record, if this replica and the whole in-sync set hold it.
    pub fn next_replicated(&self) -> Option<&LogRecord> {
        self.pending().next().filter(|record| record.lsn <= self.confirmed.min(self.durable))
    }

    /// Takes the next replicated record out of the pending ones.
    pub fn acknowledge(&mut self) -> Option<LogRecord> {
        let record = self.next_replicated()?.clone();
        if let Some(key) = key_of(&record) {
            self.by_transaction.remove(&key);
        }
        self.acknowledged = record.lsn;
        self.retained_bytes += record.bytes();
        self.assert_order();
        Some(record)
    }

    /// Forgets acknowledged records up to `unneeded`, and further ones until the rest fits the budget (R8).
    pub fn trim(&mut self, unneeded: Lsn, bytes_max: usize) {
        while self.base.lsn < self.acknowledged && (self.base.lsn < unneeded || self.retained_bytes > bytes_max) {
            let record = self.records.pop_front().expect("acknowledged records follow the base");
            self.retained_bytes -= record.bytes();
            self.base = record.position();
        }
        if self.records.is_empty() {
            // Most chunks of a shard are idle, and must not keep the memory of their busiest moment.
            self.records.shrink_to(1);
        }
    }

    fn index_after(&self, lsn: Lsn) -> usize {
        (lsn.0.saturating_sub(self.base.lsn.0) as usize).min(self.records.len())
    }

    fn assert_order(&self) {
        let positions = [self.base.lsn, self.acknowledged, self.durable, self.appended()];
        assert!(positions.is_sorted(), "base, acknowledged, durable, appended: {positions:?}");
        assert!(self.acknowledged <= self.confirmed, "{} is acknowledged unconfirmed", self.acknowledged);
    }
}

fn key_of(record: &LogRecord) -> Option<(TransactionId, Lsn)> {
    match &record.body {
        RecordBody::Rows(rows) => Some((rows.transaction, record.lsn)),
        body => body.outcome().map(|(transaction, _)| (transaction, record.lsn)),
    }
}
