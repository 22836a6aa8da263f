//! The batches that a gateway is still receiving or decoding. A paced round waits for them (R65). A busy gateway takes
//! longer to decode its senders' batches than to commit them, so its rounds would otherwise stay small.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

/// Later batches have higher numbers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct IncomingNumber(u64);

#[derive(Default)]
pub struct IncomingBatches {
    began_at: BTreeMap<IncomingNumber, Instant>,
    last_number: IncomingNumber,
}

impl IncomingBatches {
    pub fn begin(&mut self, now: Instant) -> IncomingNumber {
        self.last_number.0 += 1;
        self.began_at.insert(self.last_number, now);
        self.last_number
    }

    /// Returns false if the batch has ended before.
    pub fn end(&mut self, number: IncomingNumber) -> bool {
        self.began_at.remove(&number).is_some()
    }

    #[must_use]
    pub fn last_number(&self) -> IncomingNumber {
        self.last_number
    }

    /// The time until which a round waits for the batches up to `upto`; `None` if it waits for none. A batch that is
    /// older than `age_max` is not awaited, since its sender may take any time.
    #[must_use]
    pub fn wait_until(&self, upto: IncomingNumber, age_max: Duration, now: Instant) -> Option<Instant> {
        let (_, began_at) = self.began_at.range(..=upto).next_back()?;
        Some(*began_at + age_max).filter(|until| now < *until)
    }

    /// Whether a round would wait for two batches beside `own`. Two writers gain nothing by waiting for one another.
    #[must_use]
    pub fn has_followers(&self, own: Option<IncomingNumber>, age_max: Duration, now: Instant) -> bool {
        let mut others = self.began_at.iter().rev().filter(|(number, _)| Some(**number) != own);
        others.nth(1).is_some_and(|(_, began_at)| now < *began_at + age_max)
    }
}
