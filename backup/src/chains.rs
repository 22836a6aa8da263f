//! Finds the steps that lead from a sound backup to a later state, by their names and their known flaws (R55, R82).
//! Restores, `backup verify` and the audit all choose here.

use std::collections::{BTreeMap, HashMap, HashSet};

use meridian_proto::archive::StepName;
use meridian_proto::sqlstate::DATA_CORRUPTED;
use meridian_proto::timeline::CatalogTimeline;
use meridian_proto::{Rejection, TimeUs};
use meridian_store::Backup;

use crate::flaws::StoreFlaws;
use crate::runner::{format_time, with_hint};

/// The listed steps of a cluster. Each has one parent, and several children if the cluster was copied.
pub(crate) struct StepTree {
    /// By number and nonce.
    steps: BTreeMap<(u64, u64), StepName>,
    /// The position of each sound backup in its listing, by the nonce of its step.
    bases: HashMap<u64, usize>,
    /// The flaw of each other backup, by the same.
    damaged_bases: HashMap<u64, String>,
    flaws: StoreFlaws,
}

/// A backup, and the steps after it in their order.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct StepChain {
    pub backup: usize,
    pub steps: Vec<StepName>,
}

/// The reason why a time cannot be restored.
#[derive(Debug)]
pub(crate) struct BrokenChain {
    pub flaw: String,
    /// The newest step before that time that can be restored.
    pub last_good: Option<StepName>,
}

impl StepTree {
    /// `backups` come with their positions in a listing.
    pub fn new<'a>(
        steps: Vec<StepName>,
        backups: impl IntoIterator<Item = (usize, &'a Backup)>,
        flaws: StoreFlaws,
    ) -> Self {
        let steps = steps.into_iter().map(|step| ((step.number, step.nonce), step)).collect();
        let mut tree = Self { steps, bases: HashMap::new(), damaged_bases: HashMap::new(), flaws };
        for (position, backup) in backups {
            let Some(step) = backup.step() else { continue };
            tree.steps.insert((step.number, step.nonce), step);
            if let Some(flaw) = tree.flaws.of_backup(backup) {
                tree.damaged_bases.insert(step.nonce, flaw.clone());
            } else {
                tree.bases.insert(step.nonce, position);
            }
        }
        tree
    }

    /// Leaves out the steps of the cluster's copies.
    pub fn keep_own(&mut self, head: Option<StepName>, timeline: &CatalogTimeline) {
        let ancestors: Vec<_> = head.into_iter().flat_map(|head| self.ancestors(head)).collect();
        let first = ancestors.last().map_or(u64::MAX, |first| first.number);
        let nonces: HashSet<u64> = ancestors.iter().map(|step| step.nonce).collect();
        self.steps
            .retain(|_, step| nonces.contains(&step.nonce) || (step.number < first && timeline.contains(step.origin)));
    }

    /// Leaves out the steps up to the time of `last` that lie on other timelines than its own.
    pub fn keep_timeline_of(&mut self, last: StepName, timeline: &CatalogTimeline) {
        let ancestors: HashSet<u64> = self.ancestors(last).map(|step| step.nonce).collect();
        self.steps.retain(|_, step| {
            step.time > last.time
                || ancestors.contains(&step.nonce)
                || timeline.point_at(step.origin.version) == step.origin
        });
    }

    /// Leaves out the steps that do not descend from a backup.
    pub fn keep_descendants(&mut self) {
        let mut kept: HashSet<u64> = self.bases.keys().chain(self.damaged_bases.keys()).copied().collect();
        self.steps
            .retain(|_, step| kept.contains(&step.nonce) || (kept.contains(&step.parent) && kept.insert(step.nonce)));
    }

    pub fn is_forked(&self) -> bool {
        !self.steps.keys().map(|(number, _)| number).is_sorted_by(|one, next| one < next)
    }

    pub fn first(&self) -> Option<StepName> {
        self.steps.values().next().copied()
    }

    pub fn newest_upto(&self, time: TimeUs) -> Option<StepName> {
        self.steps.values().filter(|step| step.time <= time).max_by_key(|step| step.time).copied()
    }

    /// The position of the sound backup whose cut ends this step.
    pub fn backup_at(&self, step: &StepName) -> Option<usize> {
        self.bases.get(&step.nonce).copied()
    }

    /// The steps at which a restore can end, in the order of their numbers.
    pub fn restorable(&self) -> Vec<StepName> {
        let mut reached = HashSet::new();
        let mut restorable = Vec::new();
        for step in self.steps.values() {
            let is_base = self.bases.contains_key(&step.nonce);
            if is_base || (reached.contains(&step.parent) && self.flaws.of_step(step).is_none()) {
                reached.insert(step.nonce);
                if is_base || self.flaws.of_catalog(step).is_none() {
                    restorable.push(*step);
                }
            }
        }
        restorable
    }

    /// The newest step that can be restored, among those that are meant.
    pub fn newest_restorable(&self, is_meant: impl Fn(&StepName) -> bool) -> Option<StepName> {
        self.restorable().into_iter().filter(is_meant).max_by_key(|step| step.time)
    }

    /// The chain from the last sound backup before a step, whatever the flaws of the steps between them.
    pub fn chain_to(&self, last: StepName) -> Option<StepChain> {
        let mut steps = Vec::new();
        for step in self.ancestors(last) {
            if let Some(backup) = self.backup_at(&step) {
                steps.reverse();
                return Some(StepChain { backup, steps });
            }
            steps.push(step);
        }
        None
    }

    /// The chain to the newest step up to a time that follows a backup. No step is ever skipped.
    pub fn chain_upto(&self, mut time: TimeUs) -> Result<Option<StepChain>, BrokenChain> {
        while let Some(last) = self.newest_upto(time) {
            let next = self.steps.range((last.number + 1, 0)..).next().map(|(_, step)| step);
            let after_gap = next.filter(|next| next.number > last.number + 1);
            // A daily backup outlives the steps between it and the next backup.
            if self.has_backup(&last) && after_gap.is_some_and(|next| self.has_backup(next) || next.parent == 0) {
                return Ok(None);
            }

            let broken =
                |flaw: String| BrokenChain { flaw, last_good: self.newest_restorable(|step| step.time <= time) };
            if let Some(chain) = self.chain_to(last) {
                if let Some(flaw) = self.flaw_of(&chain) {
                    return Err(broken(flaw.clone()));
                }
                if last.time < time && after_gap.is_some_and(|next| next.parent != 0) {
                    return Err(broken(format!("step {} is missing", last.number + 1)));
                }
                return Ok(Some(chain));
            }

            if let Some(flaw) = self.ancestors(last).find_map(|step| self.damaged_bases.get(&step.nonce)) {
                return Err(broken(flaw.clone()));
            }
            let first = self.first_ancestor(last);
            // Without a backup before it, a gap is only that of an expiry.
            if first.parent != 0 && self.steps.range(..(first.number, 0)).any(|(_, step)| self.has_backup(step)) {
                return Err(broken(format!("step {} is missing", first.number - 1)));
            }
            time = TimeUs(first.time.0 - 1);
        }
        Ok(None)
    }

    /// Says why the steps after the newest restorable one up to a time cannot be restored.
    pub fn flaw_upto(&self, time: TimeUs) -> String {
        self.chain_upto(time).err().map_or_else(|| "the backup before them is missing".to_owned(), |broken| broken.flaw)
    }

    /// The only step that follows this one, if it can be replayed and no backup ends it.
    pub fn sound_child(&self, parent: &StepName) -> Option<StepName> {
        let numbered = self.steps.range((parent.number + 1, 0)..(parent.number + 2, 0)).map(|(_, step)| step);
        let [child] = numbered.filter(|step| step.follows(parent)).collect::<Vec<_>>()[..] else { return None };
        let is_sound = self.flaws.of_step(child).is_none() && self.flaws.of_catalog(child).is_none();
        (is_sound && self.backup_at(child).is_none()).then_some(*child)
    }

    pub fn first_ancestor(&self, step: StepName) -> StepName {
        self.ancestors(step).last().unwrap_or(step)
    }

    /// The step and the listed ones before it, up to the first gap.
    fn ancestors(&self, step: StepName) -> impl Iterator<Item = StepName> + use<'_> {
        std::iter::successors(Some(step), |step| self.steps.get(&(step.number.checked_sub(1)?, step.parent)).copied())
    }

    fn has_backup(&self, step: &StepName) -> bool {
        self.bases.contains_key(&step.nonce) || self.damaged_bases.contains_key(&step.nonce)
    }

    fn flaw_of(&self, chain: &StepChain) -> Option<&String> {
        let of_rows = chain.steps.iter().find_map(|step| self.flaws.of_step(step));
        of_rows.or_else(|| self.flaws.of_catalog(chain.steps.last()?))
    }
}

impl From<BrokenChain> for Rejection {
    fn from(BrokenChain { flaw, last_good }: BrokenChain) -> Self {
        let Some(time) = last_good.map(|step| format_time(step.time)) else {
            return Self::catalog(DATA_CORRUPTED, flaw);
        };
        let hint = format!("as_of => '{time}', or --as-of, restores that state.");
        with_hint(DATA_CORRUPTED, format!("the archive is damaged: {flaw}; its last good time is {time}"), hint)
    }
}

#[cfg(test)]
mod tests {
    use meridian_proto::ClusterId;
    use meridian_proto::timeline::TimelinePoint;
    use meridian_proto::wire::BackupDescriptor;

    use super::*;

    fn step(number: u64, parent: u64) -> StepName {
        StepName { number, time: TimeUs(number as i64 * 10), nonce: number, parent, origin: TimelinePoint::default() }
    }

    fn backup_of(step: StepName) -> Backup {
        let descriptor = BackupDescriptor { number: step.number, step: step.to_string(), ..Default::default() };
        Backup { cluster: ClusterId(1), descriptor }
    }

    /// The backup's step and the later ones. Step 1 and those of `firsts` begin a chain.
    fn chain(listed: &[u64], firsts: &[u64], backups: &[u64], time: i64) -> Result<Vec<u64>, String> {
        damaged_chain(listed, firsts, backups, time, StoreFlaws::default())
    }

    fn damaged_chain(
        listed: &[u64],
        firsts: &[u64],
        backups: &[u64],
        time: i64,
        flaws: StoreFlaws,
    ) -> Result<Vec<u64>, String> {
        let named = |number: &u64| step(*number, if firsts.contains(number) { 0 } else { number - 1 });
        let bases: Vec<_> = backups.iter().map(named).map(backup_of).collect();
        let tree = StepTree::new(listed.iter().map(named).collect(), bases.iter().enumerate(), flaws);
        let numbers = |chain: StepChain| {
            [backups[chain.backup]].into_iter().chain(chain.steps.into_iter().map(|step| step.number))
        };
        let chain = tree.chain_upto(TimeUs(time)).map_err(|broken| Rejection::from(broken).to_string())?;
        Ok(chain.into_iter().flat_map(numbers).collect())
    }

    #[test]
    fn a_damaged_backup_or_checkpoint_is_passed_and_a_damaged_step_is_not() {
        let all = [1, 2, 3, 4, 5];
        let mut flaws = StoreFlaws::default();
        flaws.note_backup(&backup_of(step(3, 2)), "torn");
        flaws.note_catalog(&step(4, 3), "lost");
        assert_eq!(damaged_chain(&all, &[], &[1, 3], 99, flaws.clone()), Ok(all.to_vec()));
        assert!(damaged_chain(&all, &[], &[1, 3], 45, flaws.clone()).unwrap_err().contains("00:00:00.000030"));
        assert!(damaged_chain(&[3, 4, 5], &[], &[3], 99, flaws.clone()).unwrap_err().contains("torn"));

        flaws.note_step(&step(2, 1), "flipped");
        let error = damaged_chain(&all, &[], &[1, 3], 99, flaws).unwrap_err();
        assert!(error.contains("flipped") && error.contains("00:00:00.000010"), "{error}");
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
