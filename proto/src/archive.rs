//! The names of archived steps, and the settings in which the catalog keeps the archive's head (R54) and a standby's
//! position (R56).

use std::fmt;

use crate::ids::ClusterId;
use crate::time::TimeUs;
use crate::timeline::TimelinePoint;

/// The setting with the name of the last step.
pub const ARCHIVE_HEAD: &str = "archive.head";
/// The setting with the time of the first step of the head's chain. Without it, that chain has ended.
pub const ARCHIVE_START: &str = "archive.start";
/// The setting with the archiver's [`ArchiveFailures`].
pub const ARCHIVE_FAILURES: &str = "archive.failures";
/// The setting with a [`StandbyPosition`]. A cluster is a standby while it has one.
pub const STANDBY_POSITION: &str = "standby.position";
/// The setting with a [`StandbySource`].
pub const STANDBY_SOURCE: &str = "standby.source";
/// The setting that is present while the replay is paused.
pub const STANDBY_PAUSE: &str = "standby.pause";
/// The setting that is present once a promotion was asked for.
pub const STANDBY_PROMOTION: &str = "standby.promotion";
/// The setting with the error that stops the replay.
pub const STANDBY_ERROR: &str = "standby.error";
/// The setting with the ids of the tables of which a standby's position has stale chunks, between spaces (R80).
pub const STANDBY_STALE_TABLES: &str = "standby.stale_tables";
/// The setting with the time of the last step that a promoted standby has replayed.
pub const STANDBY_END: &str = "standby.end";

/// The time of the newest state that a standby shows, or that it showed at its promotion.
#[must_use]
pub fn last_replayed<'a>(setting: impl Fn(&str) -> Option<&'a str>) -> Option<TimeUs> {
    let position = setting(STANDBY_POSITION).and_then(StandbyPosition::parse);
    position.map(|position| position.step.time).or_else(|| setting(STANDBY_END)?.parse().ok().map(TimeUs))
}

/// A step's place in the archive. Names alone give the tree of all steps.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct StepName {
    /// One more than the parent's number.
    pub number: u64,
    /// Time of the step's cut.
    pub time: TimeUs,
    /// A random value other than 0.
    pub nonce: u64,
    /// The nonce of the step before; 0 in the first step of a chain.
    pub parent: u64,
    pub origin: TimelinePoint,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StandbyPosition {
    pub step: StepName,
    pub phase: ReplayPhase,
}

/// The cluster and the store that a standby follows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StandbySource {
    pub cluster: ClusterId,
    /// Whether the archive lies at `restore.url` and not at `backup.url`.
    pub is_at_restore_url: bool,
}

/// The part of a step that a standby has yet to apply.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReplayPhase {
    /// The catalog is ahead of the rows, so statements wait.
    Rows,
    /// Some columns may not be NOT NULL yet.
    Constraints,
    Done,
}

/// The failed attempts at steps, with the last one's time and error.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ArchiveFailures {
    pub count: u64,
    pub time: TimeUs,
    pub error: String,
}

impl StepName {
    /// Reads the text that `Display` writes.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        let [number, time, nonce, parent, origin] = text.split('_').collect::<Vec<_>>()[..] else { return None };
        let name = Self {
            number: number.parse().ok()?,
            time: TimeUs(time.parse().ok()?),
            nonce: u64::from_str_radix(nonce, 16).ok()?,
            parent: u64::from_str_radix(parent, 16).ok()?,
            origin: TimelinePoint::parse(origin)?,
        };
        (name.to_string() == text).then_some(name)
    }

    #[must_use]
    pub fn follows(&self, earlier: &Self) -> bool {
        self.parent == earlier.nonce && self.number.checked_sub(1) == Some(earlier.number)
    }
}

impl StandbyPosition {
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        let (step, phase) = text.split_once(' ')?;
        let phases = [ReplayPhase::Rows, ReplayPhase::Constraints, ReplayPhase::Done];
        Some(Self { step: StepName::parse(step)?, phase: phases.into_iter().find(|known| known.name() == phase)? })
    }
}

impl StandbySource {
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        let (cluster, is_at_restore_url) = text.split_once(' ')?;
        Some(Self { cluster: cluster.parse().ok()?, is_at_restore_url: is_at_restore_url.parse().ok()? })
    }
}

impl ReplayPhase {
    fn name(self) -> &'static str {
        match self {
            Self::Rows => "rows",
            Self::Constraints => "constraints",
            Self::Done => "done",
        }
    }
}

impl ArchiveFailures {
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        let [count, time, error] = text.splitn(3, ' ').collect::<Vec<_>>()[..] else { return None };
        Some(Self { count: count.parse().ok()?, time: TimeUs(time.parse().ok()?), error: error.to_owned() })
    }
}

impl fmt::Display for StepName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}_{}_{:016x}_{:016x}_{}", self.number, self.time.0, self.nonce, self.parent, self.origin)
    }
}

impl fmt::Display for StandbyPosition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.step, self.phase.name())
    }
}

impl fmt::Display for StandbySource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.cluster, self.is_at_restore_url)
    }
}

impl fmt::Display for ArchiveFailures {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {} {}", self.count, self.time.0, self.error)
    }
}
