//! Starts of a node's process. They decide which of two processes that claim to be the same node must not act (R3).
//!
//! A directory can be copied, and the copies count their starts alike. Each start therefore also draws a nonce. The
//! directory keeps the nonces of its starts since the last one that the cluster knows, and the catalog keeps the nonce
//! of that last one. A directory with another nonce for that start is a copy.
//!
//! An objection is final, however old the catalog is that it comes from: a start that a catalog knows has really
//! happened.

use std::cmp::Ordering;

use crate::ids::{Incarnation, NodeId, StartNonce};

/// A start of a node's process, as recorded in its directory.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ProcessStart {
    pub node: NodeId,
    pub incarnation: Incarnation,
    pub nonce: StartNonce,
    /// Earlier starts of the same directory, in order. The first is the last one that the cluster is known to have
    /// heard of.
    pub before: Vec<PastStart>,
}

/// An earlier start of a directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PastStart {
    pub incarnation: Incarnation,
    pub nonce: StartNonce,
}

/// The last start of a node that a catalog knows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct KnownStart {
    pub incarnation: Incarnation,
    pub nonce: StartNonce,
}

impl ProcessStart {
    /// A start without a nonce.
    #[must_use]
    pub fn without_nonce(node: NodeId, incarnation: Incarnation) -> Self {
        Self { node, incarnation, nonce: StartNonce::NONE, before: Vec::new() }
    }

    fn nonce_of(&self, incarnation: Incarnation) -> Option<StartNonce> {
        if incarnation == self.incarnation {
            return Some(self.nonce);
        }
        self.before.iter().find(|past| past.incarnation == incarnation).map(|past| past.nonce)
    }
}

impl KnownStart {
    /// Why the process of `start` must not act, given that `self` is the last known start of its node.
    #[must_use]
    pub fn objection(&self, start: &ProcessStart) -> Option<String> {
        let ProcessStart { node, incarnation, .. } = start;
        if incarnation.cmp(&self.incarnation) == Ordering::Less {
            return Some(format!(
                "node {node} was started elsewhere as incarnation {}; this is incarnation {incarnation}",
                self.incarnation
            ));
        }
        // If the directory no longer remembers this start, the cluster has heard of a later one, and this catalog is
        // behind. Then there is no objection.
        let own = start.nonce_of(self.incarnation)?;
        let is_other = own.is_set() && self.nonce.is_set() && own != self.nonce;
        is_other.then(|| {
            format!(
                "incarnation {} of node {node} was another process: this data directory is a copy",
                self.incarnation
            )
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn start(incarnation: u64, nonce: u64, before: &[(u64, u64)]) -> ProcessStart {
        let past = |(incarnation, nonce): &(u64, u64)| PastStart {
            incarnation: Incarnation(*incarnation),
            nonce: StartNonce(*nonce),
        };
        ProcessStart {
            node: NodeId(2),
            incarnation: Incarnation(incarnation),
            nonce: StartNonce(nonce),
            before: before.iter().map(past).collect(),
        }
    }

    fn check(heard: (u64, u64), start: &ProcessStart, expected: &str) {
        let heard = KnownStart { incarnation: Incarnation(heard.0), nonce: StartNonce(heard.1) };
        assert_eq!(heard.objection(start).unwrap_or_default(), expected, "{heard:?} {start:?}");
    }

    #[test]
    fn the_original_directory_may_start() {
        check((5, 50), &start(5, 50, &[]), "");
        check((5, 50), &start(6, 60, &[(5, 50)]), "");
        // The node was started several times while it could not reach the cluster.
        check((5, 50), &start(8, 80, &[(5, 50), (6, 60), (7, 70)]), "");
        check((7, 70), &start(8, 80, &[(5, 50), (6, 60), (7, 70)]), "");
    }

    #[test]
    fn a_copied_directory_may_not_start() {
        let copy = "incarnation 6 of node 2 was another process: this data directory is a copy";
        check((6, 61), &start(6, 60, &[(5, 50)]), copy);
        // The copy has had more starts than the original.
        check((6, 61), &start(9, 90, &[(5, 50), (6, 60), (7, 70), (8, 80)]), copy);
        check(
            (7, 70),
            &start(6, 60, &[(5, 50)]),
            "node 2 was started elsewhere as incarnation 7; this is incarnation 6",
        );
    }

    #[test]
    fn a_catalog_that_is_behind_objects_to_nothing() {
        check((3, 30), &start(8, 80, &[(7, 70)]), "");
        check((3, 30), &start(8, 80, &[]), "");
    }

    #[test]
    fn starts_without_nonces_differ_by_incarnation() {
        check((5, 0), &start(5, 50, &[]), "");
        check((5, 50), &ProcessStart::without_nonce(NodeId(2), Incarnation(5)), "");
        check(
            (6, 0),
            &ProcessStart::without_nonce(NodeId(2), Incarnation(5)),
            "node 2 was started elsewhere as incarnation 6; this is incarnation 5",
        );
    }
}
