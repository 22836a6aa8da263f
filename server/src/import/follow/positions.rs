//! The source's transactions, its snapshots and the places in its WAL.

use std::fmt;

/// The id of a source transaction, with its epoch.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct SourceXid(pub u64);

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct SourceLsn(pub u64);

/// The transactions that had ended at one moment: those before `next`, except the running ones.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SourceSnapshot {
    pub next: SourceXid,
    pub running: Vec<SourceXid>,
}

impl SourceSnapshot {
    /// Reads the text of `txid_current_snapshot()`, such as `10:20:10,14`.
    pub fn parse(text: &str) -> Option<Self> {
        let (_, rest) = text.split_once(':')?;
        let (next, running) = rest.split_once(':')?;
        let parse_xid = |text: &str| text.parse().ok().map(SourceXid);
        let running = running.split_terminator(',').map(parse_xid).collect::<Option<_>>()?;
        Some(Self { next: parse_xid(next)?, running })
    }

    pub fn sees(&self, xid: SourceXid) -> bool {
        xid < self.next && !self.running.contains(&xid)
    }

    /// Adds the epoch to an id of the stream. PostgreSQL keeps all ids in use within 2^31 of one another.
    pub fn widen(&self, xid: u32) -> SourceXid {
        let distance = xid.wrapping_sub(self.next.0 as u32).cast_signed();
        SourceXid(self.next.0.saturating_add_signed(distance.into()))
    }
}

impl fmt::Display for SourceSnapshot {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let oldest = self.running.iter().min().unwrap_or(&self.next);
        let running: Vec<String> = self.running.iter().map(|xid| xid.0.to_string()).collect();
        write!(f, "{}:{}:{}", oldest.0, self.next.0, running.join(","))
    }
}

impl SourceLsn {
    pub fn parse(text: &str) -> Option<Self> {
        let (high, low) = text.split_once('/')?;
        let parse_half = |text: &str| u32::from_str_radix(text, 16).ok().map(u64::from);
        Some(Self(parse_half(high)? << 32 | parse_half(low)?))
    }
}

impl fmt::Display for SourceLsn {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:X}/{:X}", self.0 >> 32, self.0 as u32)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ids_get_the_epoch_of_a_snapshot_on_both_sides_of_a_wraparound() {
        let before = SourceSnapshot { next: SourceXid((2 << 32) - 5), running: Vec::new() };
        let after = SourceSnapshot { next: SourceXid((2 << 32) + 5), running: Vec::new() };
        for snapshot in [before, after] {
            assert_eq!(snapshot.widen(u32::MAX - 9), SourceXid((2 << 32) - 10));
            assert_eq!(snapshot.widen(10), SourceXid((2 << 32) + 10));
        }
    }

    #[test]
    fn texts_are_read_as_they_are_written() {
        for text in ["10:20:10,14", "7:7:"] {
            assert_eq!(SourceSnapshot::parse(text).unwrap().to_string(), text);
        }
        assert_eq!(SourceLsn::parse("1A/B0"), Some(SourceLsn(0x1A_0000_00B0)));
        assert_eq!(SourceLsn(0x1A_0000_00B0).to_string(), "1A/B0");
        assert_eq!(SourceSnapshot::parse("10:x:"), None);
    }
}
