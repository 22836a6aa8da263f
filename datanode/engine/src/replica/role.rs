//! The lifecycle of a replica within one process.

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReplicaRole {
    /// Neither serves nor takes records. Every process starts like this (R3).
    Fenced,
    /// Primary by the catalog. The in-sync set does not hold the epoch's first record yet.
    Promoting,
    Primary,
    /// Listed under another primary, whose log it has not compared with its own yet.
    Aligning,
    InSync,
    Lagging,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RoleEvent {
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

impl ReplicaRole {
    /// The table of transitions; `None`: the event cannot happen in this role.
    #[must_use]
    pub fn after(self, event: RoleEvent) -> Option<Self> {
        match (self, event) {
            (_, RoleEvent::Appointed) => Some(Self::Promoting),
            (_, RoleEvent::Listed) => Some(Self::Aligning),
            (_, RoleEvent::Unlisted) | (Self::Promoting | Self::Primary, RoleEvent::PositionsLost) => {
                Some(Self::Fenced)
            }
            (Self::Promoting, RoleEvent::EpochAcknowledged) => Some(Self::Primary),
            (Self::Aligning, RoleEvent::AlignedInSync) => Some(Self::InSync),
            (Self::Aligning, RoleEvent::AlignedBehind) => Some(Self::Lagging),
            _ => None,
        }
    }

    /// Whether the replica orders the records of its epoch.
    #[must_use]
    pub fn leads(self) -> bool {
        matches!(self, Self::Promoting | Self::Primary)
    }
}

#[cfg(test)]
mod tests {
    use super::ReplicaRole::*;
    use super::RoleEvent::*;

    #[test]
    fn the_table_of_transitions_is_as_reviewed() {
        let events = [Appointed, Listed, Unlisted, EpochAcknowledged, AlignedInSync, AlignedBehind, PositionsLost];
        let table = [
            (Fenced, "Promoting Aligning Fenced - - - -"),
            (Promoting, "Promoting Aligning Fenced Primary - - Fenced"),
            (Primary, "Promoting Aligning Fenced - - - Fenced"),
            (Aligning, "Promoting Aligning Fenced - InSync Lagging -"),
            (InSync, "Promoting Aligning Fenced - - - -"),
            (Lagging, "Promoting Aligning Fenced - - - -"),
        ];
        for (role, expected) in table {
            let row = events.map(|event| role.after(event).map_or("-".to_owned(), |next| format!("{next:?}")));
            assert_eq!(row.join(" "), expected, "{role:?}");
        }
    }
}
