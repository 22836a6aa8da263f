//! Pieces that are sent after their statement was answered, so that they share a sync or become the commit (R11).
//! Every read of their chunk by their transaction waits for them here.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use meridian_proto::{ChunkId, Refusal, TransactionId, wire};
use tokio::sync::{Notify, watch};

/// Longest time for which a piece waits for its transaction's next statement. A new primary would refuse it meanwhile.
const LINGER: Duration = Duration::from_millis(5);

/// The late pieces of a gateway's transactions, as far as they are not known to be stored.
#[derive(Default)]
pub(super) struct LatePieces(Mutex<HashMap<TransactionId, Vec<Arc<LatePiece>>>>);

struct LatePiece {
    chunk: ChunkId,
    /// `None` once it is sent or withdrawn.
    request: Mutex<Option<wire::WriteRequest>>,
    due: Notify,
    /// `None` before the answer.
    is_stored: watch::Sender<Option<bool>>,
}

/// The right to send a late piece. If it is dropped without an answer, the piece counts as lost.
pub(super) struct Sending(Arc<LatePiece>);

impl LatePieces {
    pub fn add(&self, id: TransactionId, chunk: ChunkId, request: wire::WriteRequest) -> Sending {
        let (request, is_stored) = (Mutex::new(Some(request)), watch::Sender::new(None));
        let piece = Arc::new(LatePiece { chunk, request, due: Notify::new(), is_stored });
        let mut all = self.lock();
        let own = all.entry(id).or_default();
        own.retain(|piece| *piece.is_stored.borrow() != Some(true));
        own.push(Arc::clone(&piece));
        Sending(piece)
    }

    /// Has all pieces of a transaction sent now.
    pub fn hurry(&self, id: TransactionId) {
        self.of(id).iter().for_each(|piece| piece.due.notify_one());
    }

    /// Waits until a transaction's pieces in some chunks are stored.
    pub async fn wait(&self, id: TransactionId, is_needed: impl Fn(ChunkId) -> bool) -> Result<(), Refusal> {
        for piece in self.of(id).into_iter().filter(|piece| is_needed(piece.chunk)) {
            if piece.is_stored.borrow().is_none() {
                self.hurry(id);
            }
            if !piece.is_stored.subscribe().wait_for(Option::is_some).await.is_ok_and(|is| *is == Some(true)) {
                return Err(lost());
            }
        }
        Ok(())
    }

    pub fn has_lost(&self, id: TransactionId) -> bool {
        self.of(id).iter().any(|piece| *piece.is_stored.borrow() == Some(false))
    }

    /// Takes back the piece for a chunk, unless it is on its way.
    pub fn withdraw(&self, id: TransactionId, chunk: ChunkId) -> Option<wire::WriteRequest> {
        self.of(id).iter().filter(|piece| piece.chunk == chunk).find_map(|piece| piece.take())
    }

    pub fn forget(&self, id: TransactionId) {
        self.lock().remove(&id);
    }

    fn of(&self, id: TransactionId) -> Vec<Arc<LatePiece>> {
        self.lock().get(&id).cloned().unwrap_or_default()
    }

    fn lock(&self) -> MutexGuard<'_, HashMap<TransactionId, Vec<Arc<LatePiece>>>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl LatePiece {
    fn take(&self) -> Option<wire::WriteRequest> {
        self.request.lock().unwrap_or_else(PoisonError::into_inner).take()
    }
}

impl Sending {
    /// Waits until the piece is due, and returns it.
    pub async fn due(&self) -> Result<wire::WriteRequest, Refusal> {
        // The end of the wait makes the piece due, too.
        let _ = tokio::time::timeout(LINGER, self.0.due.notified()).await;
        self.0.take().ok_or_else(lost)
    }

    pub fn note_stored(&self) {
        self.0.is_stored.send_replace(Some(true));
    }
}

impl Drop for Sending {
    fn drop(&mut self) {
        self.0.is_stored.send_modify(|is_stored| *is_stored = is_stored.or(Some(false)));
    }
}

pub(super) fn lost() -> Refusal {
    Refusal::Aborted("the change of an earlier statement could not be stored".to_owned())
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;
    use meridian_proto::{ProducerId, Sequence};

    use super::*;

    const ID: TransactionId = TransactionId { producer: ProducerId(1), sequence: Sequence(1) };

    #[tokio::test]
    async fn a_piece_that_nobody_asks_for_is_due_after_its_time() {
        let (late, started) = (LatePieces::default(), tokio::time::Instant::now());
        let sending = late.add(ID, ChunkId(1), wire::WriteRequest::default());
        tokio::time::timeout(Duration::from_secs(60), sending.due()).await.unwrap().unwrap();
        assert!(started.elapsed() >= LINGER);
        assert!(late.withdraw(ID, ChunkId(1)).is_none());
    }

    #[tokio::test]
    async fn a_read_waits_for_the_piece_of_its_chunk_and_fails_with_it() {
        let late = LatePieces::default();
        let [kept, lost] = [1, 2].map(|chunk| late.add(ID, ChunkId(chunk), wire::WriteRequest::default()));
        let read = |chunk| late.wait(ID, move |of| of == ChunkId(chunk)).now_or_never().map(|read| read.is_ok());
        assert_eq!([read(1), read(2), read(3)], [None, None, Some(true)]);
        assert!(kept.due().now_or_never().is_some(), "a read makes the pieces due");
        assert!(late.withdraw(ID, ChunkId(1)).is_none());
        kept.note_stored();
        drop(kept);
        assert!(!late.has_lost(ID));
        drop(lost);
        assert_eq!([read(1), read(2)], [Some(true), Some(false)]);
        assert!(late.has_lost(ID));
    }
}
