//! An acknowledged backup exists, and every backup that exists is one snapshot from the time of its call.
//!
//! The restored rows become reads, which the other checkers judge like those of a client.

use std::collections::BTreeSet;

use super::violations::{HistoryAnomaly, HistoryViolations};
use crate::history::{BackupOperation, ClientCall, ClientOperation, ListedBackup, OperationOutcome};

pub fn check(backups: &[BackupOperation], violations: &mut HistoryViolations) {
    for BackupOperation { name, end_us, outcome, stored, .. } in backups {
        let mut found = |anomaly, subject| violations.add_at(anomaly, subject, *end_us);
        match (outcome, stored) {
            (OperationOutcome::Acknowledged(_), None) => found(HistoryAnomaly::Lost, format!("backup {name}")),
            (_, Some(ListedBackup { reads: Err(flaw), .. })) => {
                found(HistoryAnomaly::BrokenBackup, format!("{name}: {flaw}"))
            }
            (OperationOutcome::Failed(error) | OperationOutcome::Unknown(error), _) if error.starts_with("XX") => {
                found(HistoryAnomaly::InternalError, error.clone());
            }
            _ => {}
        }
    }
}

/// The reads of all restored backups, each lasting as long as the backup's snapshot may have been taken.
pub fn reads(operations: &[ClientOperation], backups: &[BackupOperation]) -> Vec<ClientOperation> {
    let mut all = Vec::new();
    for backup in backups {
        let Some(ListedBackup { number, reads: Ok(reads) }) = &backup.stored else { continue };
        let end_us = latest_us(backup, *number, backups);
        let start_us = earliest_us(backup, operations).min(end_us);
        all.extend(reads.iter().cloned().map(|(call, rows)| ClientOperation {
            gateway: backup.gateway,
            start_us,
            end_us,
            call,
            outcome: OperationOutcome::Acknowledged(rows),
            backup: Some(backup.name.clone()),
        }));
    }
    all
}

/// A backup without an answer may have gone on, but only until a later one was taken.
fn latest_us(backup: &BackupOperation, number: u64, backups: &[BackupOperation]) -> u64 {
    let is_later = |other: &&BackupOperation| other.stored.as_ref().is_some_and(|stored| stored.number >= number);
    let answered =
        backups.iter().filter(is_later).filter(|other| !matches!(other.outcome, OperationOutcome::Unknown(_)));
    answered.map(|other| other.end_us).min().unwrap_or(u64::MAX).max(backup.end_us)
}

/// A snapshot lies after the start of each write that it shows (R4). So one table dates the snapshot of all others.
fn earliest_us(backup: &BackupOperation, operations: &[ClientOperation]) -> u64 {
    let (mut appends, mut transfers, mut values) = (BTreeSet::new(), BTreeSet::new(), BTreeSet::new());
    for (call, rows) in backup.stored.iter().flat_map(|stored| &stored.reads).flatten() {
        let firsts = rows.iter().map(|row| row[0]);
        match call {
            ClientCall::ReadAppends { .. } => appends.extend(firsts),
            ClientCall::Audit => transfers.extend(firsts.map(|first| -first)),
            ClientCall::Read { .. } => values.extend(firsts),
            _ => {}
        }
    }
    let is_shown = |write: &&ClientOperation| match write.call {
        ClientCall::Append { id, .. } | ClientCall::ShuffleAppend { id, .. } => appends.contains(&id),
        ClientCall::Transfer { id, .. } => transfers.contains(&id),
        ClientCall::Write { value, .. } => values.contains(&value),
        _ => false,
    };
    operations.iter().filter(is_shown).map(|write| write.start_us).fold(backup.start_us, u64::max)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::{ACCOUNTS, IntegerRows, ListStep, OPENING_BALANCE};

    const DONE: OperationOutcome = OperationOutcome::Acknowledged(Vec::new());
    const FAILED: OperationOutcome = OperationOutcome::Failed(String::new());
    const UNKNOWN: OperationOutcome = OperationOutcome::Unknown(String::new());

    /// Writes, one after another: before, during and after the time from 25 to 65.
    fn history() -> Vec<ClientOperation> {
        let append = |id| ClientCall::Append { id, rows: 2 };
        let extend = |element| {
            let steps = vec![ListStep::Append { key: 1, element }];
            ClientCall::Transact { steps, first_answer_us: None, commit_sent_us: None }
        };
        let writes = [
            (10, append(1), DONE),
            (15, extend(1), DONE),
            (20, append(2), FAILED),
            (30, append(3), DONE),
            (40, ClientCall::Transfer { id: 1, from: 0, to: 1, amount: 5 }, DONE),
            (50, append(4), UNKNOWN),
            (70, append(5), DONE),
            (75, extend(2), DONE),
        ];
        let timed = |(start_us, call, outcome)| ClientOperation {
            gateway: 0,
            start_us,
            end_us: start_us + 1,
            call,
            outcome,
            backup: None,
        };
        writes.map(timed).into()
    }

    fn backup(outcome: OperationOutcome, reads: Vec<(ClientCall, IntegerRows)>) -> BackupOperation {
        let stored = Some(ListedBackup { number: 1, reads: Ok(reads) });
        BackupOperation { name: "b1".to_owned(), gateway: 0, start_us: 25, end_us: 65, outcome, stored }
    }

    fn appends(ids: &[i64]) -> (ClientCall, IntegerRows) {
        (ClientCall::ReadAppends { from: 0 }, ids.iter().map(|id| vec![*id, 2, 3]).collect())
    }

    fn bank(debit: i64, credit: i64, transfers: usize) -> (ClientCall, IntegerRows) {
        let mut rows: IntegerRows = (0..ACCOUNTS).map(|account| vec![account, OPENING_BALANCE]).collect();
        (rows[0][1], rows[1][1]) = (OPENING_BALANCE - debit, OPENING_BALANCE + credit);
        rows.extend(vec![vec![-1, 5]; transfers]);
        (ClientCall::Audit, rows)
    }

    fn list(elements: &[i64]) -> (ClientCall, IntegerRows) {
        (ClientCall::ReadLists, vec![[&[1], elements].concat()])
    }

    /// `expected` is the beginning of a violation, or empty for none at all.
    #[track_caller]
    fn check(backups: &[BackupOperation], expected: &str) {
        let found: Vec<String> = crate::checker::check_with_backups(&history(), backups).lines().collect();
        let is_right =
            if expected.is_empty() { found.is_empty() } else { found.iter().any(|it| it.starts_with(expected)) };
        assert!(is_right, "{found:?}");
    }

    #[test]
    fn a_backup_may_be_any_snapshot_of_its_time() {
        check(&[backup(DONE, vec![appends(&[1]), bank(0, 0, 0), list(&[1])])], "");
        check(&[backup(DONE, vec![appends(&[1, 3]), bank(0, 0, 0)])], "");
        check(&[backup(FAILED, vec![appends(&[1, 3, 4]), bank(5, 5, 1)])], "");
    }

    #[test]
    fn a_wrong_state_is_found() {
        for (reads, expected) in [
            (vec![appends(&[])], "Lost: append 1 in backup b1"),
            (vec![appends(&[1, 2])], "Ghost: append 2"),
            (vec![appends(&[1, 3, 5])], "Ghost: append 5"),
            (vec![(ClientCall::ReadAppends { from: 0 }, vec![vec![1, 1, 1]])], "Torn: append 1"),
            (vec![bank(5, 0, 1)], "WrongBalance"),
            (vec![bank(5, 5, 0)], "WrongBalance"),
            (vec![list(&[])], "Lost: element 1"),
            (vec![list(&[1, 2])], "G1c"),
            // Each table alone could be right, but they are of different moments.
            (vec![appends(&[1]), bank(5, 5, 1)], "Lost: append 3"),
            (vec![appends(&[1, 3, 4]), bank(0, 0, 0)], "Lost: transfer 1"),
        ] {
            check(&[backup(DONE, reads)], expected);
        }
    }

    #[test]
    fn a_backup_without_an_answer_ends_before_the_next_one() {
        let unanswered = backup(UNKNOWN, vec![appends(&[1, 3, 5])]);
        check(std::slice::from_ref(&unanswered), "");
        let stored = Some(ListedBackup { number: 2, reads: Ok(Vec::new()) });
        check(
            &[unanswered, BackupOperation { start_us: 66, end_us: 68, stored, ..backup(DONE, vec![]) }],
            "Ghost: append 5",
        );
    }

    #[test]
    fn acknowledged_backups_must_exist_and_all_be_intact() {
        let with = |outcome, stored| [BackupOperation { stored, ..backup(outcome, vec![]) }];
        check(&with(UNKNOWN, None), "");
        check(&with(DONE, None), "Lost: backup b1");
        check(&with(FAILED, Some(ListedBackup { number: 1, reads: Err("damaged".to_owned()) })), "BrokenBackup: b1");
        check(&with(OperationOutcome::Failed("XX000: oops".to_owned()), None), "InternalError");
    }
}
