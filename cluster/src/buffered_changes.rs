//! Buffered changes of single rows, which are sent after their statement was answered, mostly with the commit (R49).
//! A read by their transaction takes its row from here, passes them, or waits until they are stored.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use arrow::array::RecordBatch;
use arrow::compute::kernels::cmp::eq;
use meridian_proto::catalog::Table;
use meridian_proto::constraint::Constraint;
use meridian_proto::{ChunkId, Rejection, TransactionId, wire};
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::{Notify, watch};

use super::coordinator::BatchHeader;
use super::local::{PointRead, SendableFragment};

/// Longest time for which a change waits for its transaction's commit. A new primary would reject it meanwhile.
const LINGER: Duration = Duration::from_millis(100);
/// Changes and bytes that a transaction buffers. Each of its reads compares them all, and one call must hold them.
const CHANGES_MAX: usize = 32;
const BYTES_MAX: usize = 256 << 10;

/// The buffered changes of a gateway's transactions, as far as they are not known to be stored.
#[derive(Default)]
pub(super) struct BufferedChanges(Mutex<HashMap<TransactionId, OwnChanges>>);

#[derive(Default)]
struct OwnChanges {
    changes: Vec<Arc<BufferedChange>>,
    /// All changes so far, the stored ones too.
    counts: HashMap<ChunkId, usize>,
}

struct BufferedChange {
    batch: BatchHeader,
    row: ChangedRow,
    /// Whether an earlier write batch of the transaction in this chunk was no buffered change.
    follows_other_writes: bool,
    /// `None` once it is sent or withdrawn.
    request: Mutex<Option<wire::WriteRequest>>,
    due: Notify,
    /// `None` before the answer.
    is_stored: watch::Sender<Option<bool>>,
}

pub(super) struct ChangedRow {
    /// Hash of the row's key, which all its versions share.
    pub key: u64,
    /// Positions of the columns of each plain unique key.
    pub unique_keys: Vec<Vec<usize>>,
    pub old: RecordBatch,
    /// Without a row after a DELETE.
    pub new: RecordBatch,
}

/// The right to send a buffered change. If it is dropped without an answer, the change counts as lost.
pub(super) struct SendPermit(Arc<BufferedChange>);

impl ChangedRow {
    pub fn new(table: &Table, key: u64, old: &RecordBatch, new: &RecordBatch) -> Self {
        let positions = |constraint: &Constraint| {
            constraint.key().filter(|key| key.is_plain())?;
            constraint.columns.iter().map(|id| table.schema.position_of(*id)).collect()
        };
        Self {
            key,
            unique_keys: table.constraints.iter().filter_map(positions).collect(),
            old: old.clone(),
            new: new.clone(),
        }
    }

    /// The key columns whose values the change keeps bit for bit.
    pub fn kept_columns(&self) -> Vec<u32> {
        let kept = self.unique_keys.iter().flatten().filter(|at| self.old.column(**at) == self.new.column(**at));
        kept.map(|at| *at as u32).collect()
    }

    fn may_affect(&self, read: &PointRead<'_>) -> bool {
        is_selected(&self.old, read) != Some(false) || is_selected(&self.new, read) != Some(false)
    }

    /// The new row, if the read names a whole key of it.
    fn answer(&self, read: &PointRead<'_>) -> Option<RecordBatch> {
        let is_named = |position: &usize| read.values.iter().any(|(named, _)| named == position);
        let is_found = self.unique_keys.iter().any(|key| key.iter().all(is_named)) && is_selected(&self.new, read)?;
        is_found.then(|| self.new.project(read.projection).ok())?
    }
}

/// `None` if the row cannot be compared with the read's values.
fn is_selected(row: &RecordBatch, read: &PointRead<'_>) -> Option<bool> {
    for (position, value) in &read.values {
        if eq(row.columns().get(*position)?, value).ok()?.true_count() == 0 {
            return Some(false);
        }
    }
    Some(true)
}

impl BufferedChanges {
    pub fn add(
        &self,
        id: TransactionId,
        batch: BatchHeader,
        row: ChangedRow,
        request: wire::WriteRequest,
    ) -> SendPermit {
        let mut all = self.lock();
        let own = all.entry(id).or_default();
        let count = own.counts.entry(batch.chunk).or_default();
        let follows_other_writes = batch.number as usize != *count;
        *count += 1;

        let change = Arc::new(BufferedChange {
            batch,
            row,
            follows_other_writes,
            request: Mutex::new(Some(request)),
            due: Notify::new(),
            is_stored: watch::Sender::new(None),
        });
        own.changes.retain(|earlier| *earlier.is_stored.borrow() != Some(true));
        own.changes.push(Arc::clone(&change));
        SendPermit(change)
    }

    pub fn is_full(&self, id: TransactionId) -> bool {
        let own = self.of(id);
        let bytes = own.iter().filter_map(|late| Some(late.request().as_ref()?.rows.len()));
        own.len() >= CHANGES_MAX || bytes.sum::<usize>() >= BYTES_MAX
    }

    /// Returns the result of a scan if it is a buffered row. Otherwise waits for the changes that the scan must see.
    pub async fn before_scan(
        &self,
        request: &wire::ScanRequest,
        fragment: &dyn SendableFragment,
    ) -> Result<Option<RecordBatch>, Rejection> {
        let Some(id) = request.transaction.and_then(|own| own.try_into().ok()) else { return Ok(None) };
        let mut needed = self.of(id);
        needed.retain(|late| request.chunks.iter().any(|read| read.chunk == late.batch.chunk.0));
        if let Some(last) = needed.last()
            && request.change.is_none()
            && let Some(read) = fragment.point_read()
        {
            // After an INSERT of its own, an old snapshot may see two rows with one key. No buffered change adds a key.
            let has_other_writes = last.follows_other_writes;
            needed.retain(|late| late.row.may_affect(&read));
            // Any later write of the row would have had this one sent.
            if let [late] = &needed[..]
                && !has_other_writes
                && late.request().as_ref().is_some_and(|unsent| unsent.command < request.command)
                && let Some(row) = late.row.answer(&read)
            {
                return Ok(Some(row));
            }
        }
        self.wait_for(id, needed).await.map(|()| None)
    }

    /// Sends all buffered changes of a transaction now.
    pub fn hurry(&self, id: TransactionId) {
        self.of(id).iter().for_each(|change| change.due.notify_one());
    }

    /// Waits until a transaction's changes in some chunks are stored.
    pub async fn wait(&self, id: TransactionId, is_needed: impl Fn(ChunkId) -> bool) -> Result<(), Rejection> {
        let mut needed = self.of(id);
        needed.retain(|late| is_needed(late.batch.chunk));
        self.wait_for(id, needed).await
    }

    /// Waits until the earlier changes of a row are stored. Changes of different rows may be logged in any order.
    pub async fn wait_for_row(&self, id: TransactionId, chunk: ChunkId, key: u64) -> Result<(), Rejection> {
        let mut needed = self.of(id);
        needed.retain(|late| (late.batch.chunk, late.row.key) == (chunk, key));
        self.wait_for(id, needed).await
    }

    async fn wait_for(&self, id: TransactionId, needed: Vec<Arc<BufferedChange>>) -> Result<(), Rejection> {
        for change in needed {
            if change.is_stored.borrow().is_none() {
                self.hurry(id);
            }
            if !change.is_stored.subscribe().wait_for(Option::is_some).await.is_ok_and(|is| *is == Some(true)) {
                return Err(lost());
            }
        }
        Ok(())
    }

    pub fn has_lost(&self, id: TransactionId) -> bool {
        self.of(id).iter().any(|change| *change.is_stored.borrow() == Some(false))
    }

    /// Takes back the changes that are not on their way.
    pub fn withdraw(&self, id: TransactionId) -> Vec<(BatchHeader, wire::WriteRequest)> {
        let mut withdrawn = Vec::new();
        if let Some(own) = self.lock().get_mut(&id) {
            own.changes.retain(|late| {
                let Some(request) = late.request().take() else { return true };
                withdrawn.push((late.batch, request));
                late.due.notify_one();
                false
            });
        }
        withdrawn
    }

    pub fn forget(&self, id: TransactionId) {
        self.lock().remove(&id);
    }

    fn of(&self, id: TransactionId) -> Vec<Arc<BufferedChange>> {
        self.lock().get(&id).map(|own| own.changes.clone()).unwrap_or_default()
    }

    fn lock(&self) -> MutexGuard<'_, HashMap<TransactionId, OwnChanges>> {
        self.0.lock()
    }
}

impl BufferedChange {
    fn request(&self) -> MutexGuard<'_, Option<wire::WriteRequest>> {
        self.request.lock()
    }
}

impl SendPermit {
    /// Waits until the change is due, and returns it; `None` if it was withdrawn.
    pub async fn due(&self) -> Option<wire::WriteRequest> {
        // The end of the wait makes the change due, too.
        let _ = tokio::time::timeout(LINGER, self.0.due.notified()).await;
        self.0.request().take()
    }

    pub fn note_stored(&self) {
        self.0.is_stored.send_replace(Some(true));
    }
}

impl Drop for SendPermit {
    fn drop(&mut self) {
        self.0.is_stored.send_modify(|is_stored| *is_stored = is_stored.or(Some(false)));
    }
}

pub(super) fn lost() -> Rejection {
    Rejection::Aborted("the change of an earlier statement could not be stored".to_owned())
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;
    use meridian_proto::{ProducerId, Sequence};

    use super::*;

    const ID: TransactionId = TransactionId { producer: ProducerId(1), sequence: Sequence(1) };

    fn add(late: &BufferedChanges, chunk: u64) -> SendPermit {
        add_numbered(late, chunk, 0)
    }

    fn add_numbered(late: &BufferedChanges, chunk: u64, number: u32) -> SendPermit {
        let nothing = RecordBatch::new_empty(arrow::datatypes::Schema::empty().into());
        let row = ChangedRow { key: 0, unique_keys: Vec::new(), old: nothing.clone(), new: nothing };
        late.add(
            ID,
            BatchHeader { chunk: ChunkId(chunk), number, record_chunk: None },
            row,
            wire::WriteRequest::default(),
        )
    }

    #[test]
    fn stored_changes_do_not_count_as_other_writes() {
        let late = BufferedChanges::default();
        for number in 0..3 {
            for chunk in [1, 2] {
                let sending = add_numbered(&late, chunk, number);
                assert!(!sending.0.follows_other_writes);
                sending.note_stored();
            }
        }

        // Batch 3 was an INSERT.
        assert!(add_numbered(&late, 1, 4).0.follows_other_writes);
        assert!(add_numbered(&late, 1, 5).0.follows_other_writes);
        assert!(!add_numbered(&late, 2, 3).0.follows_other_writes);
    }

    #[tokio::test]
    async fn a_buffered_change_is_due_after_the_linger_time() {
        let (late, started) = (BufferedChanges::default(), tokio::time::Instant::now());
        let sending = add(&late, 1);
        tokio::time::timeout(Duration::from_secs(60), sending.due()).await.unwrap().unwrap();
        assert!(started.elapsed() >= LINGER);
        assert!(late.withdraw(ID).is_empty());
    }

    #[tokio::test]
    async fn a_read_waits_for_buffered_changes_and_fails_with_them() {
        let late = BufferedChanges::default();
        let [kept, lost] = [1, 2].map(|chunk| add(&late, chunk));
        let read = |chunk| late.wait(ID, move |id| id == ChunkId(chunk)).now_or_never().map(|read| read.is_ok());
        assert_eq!([read(1), read(2), read(3)], [None, None, Some(true)]);
        assert!(kept.due().now_or_never().is_some(), "a read makes the changes due");
        kept.note_stored();
        drop(kept);
        assert!(!late.has_lost(ID));
        drop(lost);
        assert_eq!([read(1), read(2)], [Some(true), Some(false)]);
        assert!(late.has_lost(ID));
    }
}
