//! Long messages travel in slices, one at a time. A slice occupies its link only for a part of a heartbeat interval, so
//! heartbeats pass between slices, however slow the link and however long the message.

use std::time::Duration;

use meridian_cluster::channel::CATALOG_BYTES_MAX;
use meridian_proto::Rejection;
use parking_lot::Mutex;

use super::messages::SliceMessage;

/// Size of a transfer's first slice, and so of the longest message that goes whole. Most entries are far shorter.
const FIRST_SLICE_BYTES: usize = 8 << 10;
/// Smallest slice. A smaller one would consist mainly of its envelope.
const SLICE_BYTES_MIN: usize = 1 << 10;
/// Largest slice. 4 MiB in each round trip of 1 ms exceed what a member can write.
const SLICE_BYTES_MAX: usize = 4 << 20;
/// A slice may use this fraction of the time that a heartbeat has to spare. Other members may share the link.
const SPARE_TIME_DIVISOR: u32 = 4;
/// Slices in a row, each longer than a heartbeat interval, that show a slower link. A busy member delays single ones.
const LATE_SLICES_MAX: u32 = 4;

/// Sizes the slices of one transfer by the round trips of the earlier slices.
pub(super) struct SlicePacer {
    heartbeat: Duration,
    slice_bytes: usize,
    /// The shortest round trip so far, which stands for the link's latency.
    latency: Duration,
    /// The bytes that the link surely carries in a slice's time, by the best rate of a whole round trip. A busy member
    /// answers late whatever the size, and would otherwise shrink the slices until the transfer takes minutes.
    proven_bytes: usize,
    late_count: u32,
}

impl SlicePacer {
    pub(super) fn new(heartbeat: Duration) -> Self {
        Self { heartbeat, slice_bytes: FIRST_SLICE_BYTES, latency: Duration::MAX, proven_bytes: 0, late_count: 0 }
    }

    pub(super) fn slice_bytes(&self) -> usize {
        self.slice_bytes
    }

    /// Notes the round trip of a full slice. The next slice is at most twice as long.
    pub(super) fn note_round_trip(&mut self, round_trip: Duration) {
        self.note_rate(round_trip);

        self.latency = self.latency.min(round_trip);
        let occupied = round_trip - self.latency;
        let allowed = self.heartbeat.saturating_sub(self.latency) / SPARE_TIME_DIVISOR;

        let factor = if occupied * 2 < allowed {
            2.0
        } else if occupied.is_zero() {
            // The quickest slice so far took longer than a heartbeat interval.
            0.5
        } else {
            allowed.div_duration_f64(occupied)
        };
        let bytes = (self.slice_bytes as f64 * factor) as usize;
        self.slice_bytes = bytes.max(self.proven_bytes).clamp(SLICE_BYTES_MIN, SLICE_BYTES_MAX);
    }

    fn note_rate(&mut self, round_trip: Duration) {
        self.late_count = if round_trip > self.heartbeat { self.late_count + 1 } else { 0 };
        if self.late_count >= LATE_SLICES_MAX {
            self.proven_bytes = 0;
        }

        let factor = (self.heartbeat / SPARE_TIME_DIVISOR).div_duration_f64(round_trip).min(2.0);
        let carried_bytes = (self.slice_bytes as f64 * factor) as usize;
        self.proven_bytes = self.proven_bytes.max(carried_bytes);
    }
}

/// The message whose slices are arriving. Only a leader sends slices, so a new transfer replaces the last one.
#[derive(Default)]
pub(super) struct IncomingSlices(Mutex<Option<IncomingTransfer>>);

struct IncomingTransfer {
    sender: u64,
    number: u64,
    body: Vec<u8>,
}

impl IncomingSlices {
    /// Adds a slice, and returns the message's body after its last one. After an error the sender starts again.
    pub(super) fn add(&self, sender: u64, slice: SliceMessage) -> Result<Option<Vec<u8>>, Rejection> {
        let mut incoming = self.0.lock();
        if slice.offset == 0 {
            *incoming = Some(IncomingTransfer { sender, number: slice.transfer, body: Vec::new() });
        }

        let continued = incoming.as_mut().filter(|transfer| {
            transfer.sender == sender && transfer.number == slice.transfer && transfer.body.len() as u64 == slice.offset
        });
        let Some(transfer) = continued else {
            return Err(Rejection::Unavailable("the earlier slices of this Raft message are gone".to_owned()));
        };
        if transfer.body.len() + slice.bytes.len() > CATALOG_BYTES_MAX {
            *incoming = None;
            return Err(Rejection::Protocol("the Raft message is too long".to_owned()));
        }
        transfer.body.extend(slice.bytes);

        if !slice.is_last {
            return Ok(None);
        }
        Ok(incoming.take().map(|transfer| transfer.body))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HEARTBEAT: Duration = Duration::from_millis(250);

    #[test]
    fn slices_fill_a_link_and_leave_time_for_heartbeats() {
        for bytes_per_second in [10_000, 125_000, 1_250_000, 1_250_000_000] {
            for latency in [0, 1, 50, 120].map(Duration::from_millis) {
                let mut pacer = SlicePacer::new(HEARTBEAT);
                let mut round_trip = Duration::ZERO;
                for _ in 0..20 {
                    round_trip = latency + Duration::from_secs(pacer.slice_bytes() as u64) / bytes_per_second;
                    pacer.note_round_trip(round_trip);
                }

                assert!(round_trip < HEARTBEAT, "{bytes_per_second} B/s, {latency:?}: {round_trip:?}");
                let is_used = round_trip - latency > (HEARTBEAT - latency) / 10;
                assert!(is_used || pacer.slice_bytes() == SLICE_BYTES_MAX, "{bytes_per_second} B/s, {latency:?}");
            }
        }
    }

    #[test]
    fn a_busy_member_does_not_shrink_the_slices() {
        let mut pacer = SlicePacer::new(HEARTBEAT);
        let mut sent_bytes = 0;
        for wait_ms in [150, 30, 200, 400, 120, 180, 900, 300, 140, 220].repeat(4) {
            sent_bytes += pacer.slice_bytes();
            pacer.note_round_trip(Duration::from_millis(wait_ms));
        }
        assert!(sent_bytes > 1 << 20, "{sent_bytes} bytes in 40 slices");
    }

    #[test]
    fn slices_shrink_when_the_link_becomes_slow() {
        let mut pacer = SlicePacer::new(HEARTBEAT);
        for (bytes_per_second, count) in [(1_250_000, 20), (125_000, LATE_SLICES_MAX)] {
            for _ in 0..count {
                pacer.note_round_trip(Duration::from_secs(pacer.slice_bytes() as u64) / bytes_per_second);
            }

            let next = Duration::from_secs(pacer.slice_bytes() as u64) / bytes_per_second;
            assert!(next < HEARTBEAT / 2, "{bytes_per_second} B/s: {next:?}");
        }
    }

    fn slice(transfer: u64, offset: u64, bytes: &[u8], is_last: bool) -> SliceMessage {
        SliceMessage { envelope: None, transfer, offset, bytes: bytes.to_vec(), is_last, kind: 1 }
    }

    #[test]
    fn only_consecutive_slices_of_one_transfer_make_a_message() {
        let incoming = IncomingSlices::default();
        assert_eq!(incoming.add(1, slice(7, 0, b"ab", false)).unwrap(), None);
        assert!(incoming.add(2, slice(7, 2, b"xx", true)).is_err(), "another sender");
        assert!(incoming.add(1, slice(8, 2, b"xx", true)).is_err(), "another transfer");
        assert!(incoming.add(1, slice(7, 3, b"xx", true)).is_err(), "a gap");
        assert_eq!(incoming.add(1, slice(7, 2, b"cd", true)).unwrap(), Some(b"abcd".to_vec()));
        assert!(incoming.add(1, slice(7, 4, b"ef", true)).is_err(), "the message has ended");
    }
}
