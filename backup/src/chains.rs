//! Finds the steps that lead from a backup to a later state, by their names alone (R55).

use std::collections::{BTreeMap, BTreeSet, HashMap};

use meridian_proto::archive::StepName;
use meridian_proto::sqlstate::DATA_CORRUPTED;
use meridian_proto::timeline::CatalogTimeline;
use meridian_proto::{Rejection, TimeUs};

use crate::runner::{format_time, with_hint};

/// The listed steps of a cluster. Each has one parent, and several children if the cluster was copied.
pub(crate) struct StepTree {
    /// By number and nonce.
    steps: BTreeMap<(u64, u64), StepName>,
    /// The position of each backup in its listing, by the nonce of its step.
    backups: HashMap<u64, usize>,
}

/// A backup, and the steps after it in their order.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct StepChain {
    pub backup: usize,
    pub steps: Vec<StepName>,
}

impl StepTree {
    pub fn new(steps: Vec<StepName>, backups: &[(usize, StepName)]) -> Self {
        let steps = steps.into_iter().chain(backups.iter().map(|(_, step)| *step));
        Self {
            steps: steps.map(|step| ((step.number, step.nonce), step)).collect(),
            backups: backups.iter().map(|(position, step)| (step.nonce, *position)).collect(),
        }
    }

    /// Leaves out the steps of the cluster's copies.
    pub fn keep_own(&mut self, head: Option<StepName>, timeline: &CatalogTimeline) {
        let ancestors: Vec<_> = std::iter::successors(head, |step| self.parent(step)).collect();
        let first = ancestors.last().map_or(u64::MAX, |first| first.number);
        let nonces: BTreeSet<u64> = ancestors.iter().map(|step| step.nonce).collect();
        self.steps
            .retain(|_, step| nonces.contains(&step.nonce) || (step.number < first && timeline.contains(step.origin)));
    }

    pub fn is_forked(&self) -> bool {
        !self.steps.keys().map(|(number, _)| number).is_sorted_by(|one, next| one < next)
    }

    /// The chain to the newest step up to a time that follows a backup.
    ///
    /// # Errors
    /// XX001 if a step is missing in between. No later state can be restored then.
    pub fn chain_upto(&self, mut time: TimeUs) -> Result<Option<StepChain>, Rejection> {
        while let Some(last) = self.steps.values().filter(|step| step.time <= time).max_by_key(|step| step.time) {
            let next = self.steps.range((last.number + 1, 0)..).next().map(|(_, step)| step);
            let after_gap = next.filter(|next| next.number > last.number + 1);
            // A daily backup outlives the steps between it and the next backup.
            let is_backup = |step: &StepName| self.backups.contains_key(&step.nonce);
            if is_backup(last) && after_gap.is_some_and(|next| is_backup(next) || next.parent == 0) {
                return Ok(None);
            }
            let mut steps = Vec::new();
            for step in std::iter::successors(Some(*last), |step| self.parent(step)) {
                if let Some(backup) = self.backups.get(&step.nonce) {
                    if last.time < time && after_gap.is_some_and(|next| next.parent != 0) {
                        return Err(broken_chain(&format!("step {} is missing", last.number + 1), last.time));
                    }
                    steps.reverse();
                    return Ok(Some(StepChain { backup: *backup, steps }));
                }
                steps.push(step);
            }
            let first = steps.last().unwrap_or(last);
            if let Some(good) = self.last_good_before(first).filter(|_| first.parent != 0) {
                return Err(broken_chain(&format!("step {} is missing", first.number - 1), good.time));
            }
            time = TimeUs(first.time.0 - 1);
        }
        Ok(None)
    }

    /// The chain to the step with this number among the ancestors of `later`, if a backup lies before it.
    pub fn chain_to_ancestor(&self, later: StepName, number: u64) -> Result<Option<StepChain>, Rejection> {
        let ancestor = std::iter::successors(Some(later), |step| self.parent(step)).find(|step| step.number == number);
        ancestor.map_or(Ok(None), |ancestor| self.chain_upto(ancestor.time))
    }

    /// The end of the chain before the one to which `later` belongs.
    pub fn chain_before(&self, later: StepName) -> Result<Option<StepChain>, Rejection> {
        let first =
            std::iter::successors(Some(later), |step| self.parent(step)).last().filter(|first| first.parent == 0);
        first.map_or(Ok(None), |first| self.chain_upto(TimeUs(first.time.0 - 1)))
    }

    fn parent(&self, step: &StepName) -> Option<StepName> {
        self.steps.get(&(step.number.checked_sub(1)?, step.parent)).copied()
    }

    /// The end of the unbroken steps after the last backup before a gap. `None` if the gap is only that of an expiry.
    fn last_good_before(&self, after_gap: &StepName) -> Option<StepName> {
        let earlier = || self.steps.range(..(after_gap.number, 0)).map(|(_, step)| step);
        let mut good = *earlier().rfind(|step| self.backups.contains_key(&step.nonce))?;
        for step in earlier() {
            if step.follows(&good) {
                good = *step;
            }
        }
        Some(good)
    }
}

/// The error of a replay that cannot go on. No step is ever skipped.
pub(crate) fn broken_chain(flaw: &str, last_good: TimeUs) -> Rejection {
    let time = format_time(last_good);
    let hint = format!("as_of => '{time}', or --as-of, restores that state.");
    with_hint(DATA_CORRUPTED, format!("the archive is damaged: {flaw}; its last good time is {time}"), hint)
}

#[cfg(test)]
mod tests {
    use meridian_proto::timeline::TimelinePoint;

    use super::*;

    fn step(number: u64, parent: u64) -> StepName {
        StepName { number, time: TimeUs(number as i64 * 10), nonce: number, parent, origin: TimelinePoint::default() }
    }

    /// The backup's step and the later ones. Step 1 and those of `firsts` begin a chain.
    fn chain(listed: &[u64], firsts: &[u64], backups: &[u64], time: i64) -> Result<Vec<u64>, String> {
        let named = |number: &u64| step(*number, if firsts.contains(number) { 0 } else { number - 1 });
        let bases: Vec<_> = backups.iter().map(named).enumerate().collect();
        let chain = StepTree::new(listed.iter().map(named).collect(), &bases).chain_upto(TimeUs(time));
        let numbers = |chain: StepChain| {
            [backups[chain.backup]].into_iter().chain(chain.steps.into_iter().map(|step| step.number))
        };
        chain.map(|chain| chain.into_iter().flat_map(numbers).collect()).map_err(|error| error.to_string())
    }

    #[test]
    fn a_chain_begins_at_the_last_backup_before_its_time() {
        let all = [1, 2, 3, 4, 5];
        assert_eq!(chain(&all, &[], &[1, 3], 99), Ok(vec![3, 4, 5]));
        assert_eq!(chain(&all, &[], &[1, 3], 29), Ok(vec![1, 2]));
        assert_eq!(chain(&all, &[], &[3], 29), Ok(vec![]));
        assert_eq!(chain(&all, &[4], &[1], 99), Ok(vec![1, 2, 3]), "the backup of the new chain has failed");
        assert_eq!(chain(&[4, 5], &[], &[1, 4], 35), Ok(vec![]), "the steps after a daily backup have expired");
    }

    #[test]
    fn no_step_is_skipped() {
        let error = chain(&[1, 2, 4, 5], &[], &[1], 99).unwrap_err();
        assert!(error.contains("step 3 is missing") && error.contains("00:00:00.000020"), "{error}");
        assert!(chain(&[1, 2, 4, 5], &[], &[1], 35).unwrap_err().contains("step 3 is missing"));
        assert!(chain(&[1, 4, 5], &[], &[1], 35).unwrap_err().contains("step 2 is missing"));
        assert_eq!(chain(&[1, 2, 4, 5], &[], &[1], 20), Ok(vec![1, 2]));
        assert_eq!(chain(&[1, 2, 4, 5], &[], &[1, 4], 99), Ok(vec![4, 5]));
    }
}
