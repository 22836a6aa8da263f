//! The lifecycle of a replica within one process.

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    /// Neither serves nor takes records. Every process starts like this (R3).
    Fenced,
    /// Primary by the catalog. The in-sync set does not hold the epoch's first record yet.
    TakingOffice,
    Primary,
    /// Listed under another primary, whose log it has not compared with its own yet.
    Aligning,
    Backup,
    Follower,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Event {
    /// A new epoch names this replica as its primary.
    Appointed,
    /// A new epoch names this replica as an in-sync or lagging one.
    Listed,
    /// A new epoch gives this replica no task.
    Unlisted,
    /// The epoch's first record is acknowledged.
    EpochAcknowledged,
    AlignedInSync,
    AlignedBehind,
    /// The disk refused or lost records whose positions must not be used again in this epoch.
    PositionsLost,
}

impl Role {
    /// The table of transitions; `None`: the event cannot happen in this role.
    #[must_use]
    pub fn after(self, event: Event) -> Option<Self> {
        match (self, event) {
            (_, Event::Appointed) => Some(Self::TakingOffice),
            (_, Event::Listed) => Some(Self::Aligning),
            (_, Event::Unlisted) | (Self::TakingOffice | Self::Primary, Event::PositionsLost) => Some(Self::Fenced),
            (Self::TakingOffice, Event::EpochAcknowledged) => Some(Self::Primary),
            (Self::Aligning, Event::AlignedInSync) => Some(Self::Backup),
            (Self::Aligning, Event::AlignedBehind) => Some(Self::Follower),
            _ => None,
        }
    }

    /// Whether the replica orders the records of its epoch.
    #[must_use]
    pub fn leads(self) -> bool {
        matches!(self, Self::TakingOffice | Self::Primary)
    }
}

#[cfg(test)]
mod tests {
    use super::Event::*;
    use super::Role::*;

    #[test]
    fn the_table_of_transitions_is_as_reviewed() {
        let events = [Appointed, Listed, Unlisted, EpochAcknowledged, AlignedInSync, AlignedBehind, PositionsLost];
        let table = [
            (Fenced, "TakingOffice Aligning Fenced - - - -"),
            (TakingOffice, "TakingOffice Aligning Fenced Primary - - Fenced"),
            (Primary, "TakingOffice Aligning Fenced - - - Fenced"),
            (Aligning, "TakingOffice Aligning Fenced - Backup Follower -"),
            (Backup, "TakingOffice Aligning Fenced - - - -"),
            (Follower, "TakingOffice Aligning Fenced - - - -"),
        ];
        for (role, expected) in table {
            let row = events.map(|event| role.after(event).map_or("-".to_owned(), |next| format!("{next:?}")));
            assert_eq!(row.join(" "), expected, "{role:?}");
        }
    }
}
