//! Each anomaly fires on a history made by hand, and none on the histories of a model of snapshot isolation.

use std::collections::BTreeMap;

use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;

use crate::history::{ClientCall, ClientOperation, IntegerRows, ListStep, OperationOutcome};

/// A transaction that overlaps all others. `1+5` appends 5 to list 1, and `1=4,5` reads that list as 4, 5.
fn transaction(text: &str) -> ClientOperation {
    timed([0, 100, 0, 100], text)
}

/// The times are those of the start, the first answer, the sending of COMMIT and the end.
fn timed([start_us, first_answer_us, commit_sent_us, end_us]: [u64; 4], text: &str) -> ClientOperation {
    let (mut steps, mut rows) = (Vec::new(), IntegerRows::new());
    for word in text.split(' ') {
        let numbers: Vec<i64> = word.split(['+', '=', ',']).filter_map(|number| number.parse().ok()).collect();
        if word.contains('+') {
            steps.push(ListStep::Append { key: numbers[0], element: numbers[1] });
        } else {
            steps.push(ListStep::Read { key: numbers[0] });
            rows.push(numbers);
        }
    }
    let call =
        ClientCall::Transact { steps, first_answer_us: Some(first_answer_us), commit_sent_us: Some(commit_sent_us) };
    ClientOperation { gateway: 0, start_us, end_us, call, outcome: OperationOutcome::Acknowledged(rows), backup: None }
}

/// A transaction that overlaps none with another number.
fn at(number: u64, text: &str) -> ClientOperation {
    timed([0, 1, 2, 3].map(|time_us| 200 + number * 10 + time_us), text)
}

fn unknown(operation: ClientOperation) -> ClientOperation {
    ClientOperation { outcome: OperationOutcome::Unknown(String::new()), ..operation }
}

fn lines(operations: &[ClientOperation]) -> Vec<String> {
    crate::checker::check(operations).lines().collect()
}

#[track_caller]
fn check(operations: &[ClientOperation], expected: &str) {
    let lines = lines(operations);
    let mut found: Vec<_> = lines.iter().map(|line| line.split(':').next().unwrap()).collect();
    found.dedup();
    assert_eq!(found.join(" "), expected, "{lines:#?}");
}

#[track_caller]
fn check_overlapping(texts: &[&str], expected: &str) {
    check(&texts.iter().map(|text| transaction(text)).collect::<Vec<_>>(), expected);
}

#[test]
fn write_skew_is_allowed() {
    check_overlapping(&["1= 2= 1+1", "1= 2= 2+2", "1=1 2=2"], "");
    // The anomaly of a reader, which only serializability forbids.
    check_overlapping(&["1= 2= 2+2", "1+1", "1=1 2=", "1=1 2=2"], "");
}

#[test]
fn cycles_are_named_by_their_edges() {
    check_overlapping(&["1+1 2+2", "1+3 2+4", "1=1,3 2=4,2"], "G0");
    check_overlapping(&["1+1 1+2", "1+3", "1=1,3,2"], "G0");
    check_overlapping(&["1+1 2=2", "2+2 1=1"], "G1c");
    check_overlapping(&["1=1 1+1"], "G1c");
    // Read skew, then a lost update.
    check_overlapping(&["1+1 2+2", "1= 2=2", "1=1"], "GSingle");
    check_overlapping(&["1= 1+1", "1= 1+2", "1=1,2"], "GSingle");
    // A long fork: two readers see two writers in different orders.
    check_overlapping(&["1+1", "2+2", "1=1 2=", "1= 2=2"], "GNonadjacent");
}

#[test]
fn the_report_shows_the_cycle() {
    let history = ["3+9", "1+1 2+2", "1= 2=2 3=9", "1=1"].map(transaction);
    assert_eq!(lines(&history), ["GSingle: snapshot of T2 -rw 1-> commit of T1 -wr 2-> snapshot of T2, at 0.000 s"]);
}

#[test]
fn real_time_orders_snapshots_and_commits() {
    check(&[at(1, "1+1"), at(2, "1=1 1+2"), at(3, "1=1,2")], "");
    check(&[at(1, "1+1"), at(2, "1="), at(3, "1=1")], "GSingle");
    check(&[at(1, "1+1"), at(2, "1+2"), at(3, "1=2,1")], "G0");
    check(&[at(1, "1=1"), at(2, "1+1")], "G1c");
}

#[test]
fn a_commit_that_was_sent_after_a_snapshot_is_not_in_it() {
    let history = |commit_sent_us| [timed([0, 1, commit_sent_us, 6], "1+1"), timed([2, 4, 8, 9], "2= 1=1")];
    check(&history(3), "");
    assert_eq!(lines(&history(5)), ["G1c: commit of T0 -wr 1-> snapshot of T1 -real time-> commit of T0, at 0.000 s"]);
}

#[test]
fn an_unknown_transaction_appears_whole_at_any_time_and_stays() {
    let write = || unknown(at(1, "1+1 2+2"));
    check(&[write(), at(2, "1= 2=")], "");
    check(&[write(), at(2, "1= 2="), at(3, "1=1 2=2")], "");
    check(&[write(), at(2, "1=1 2=")], "GSingle");
    check(&[write(), at(2, "1=1"), at(3, "1=")], "GSingle");
}

#[test]
fn damaged_lists_are_found() {
    let failed = ClientOperation { outcome: OperationOutcome::Failed(String::new()), ..transaction("1+1") };
    check(&[failed, transaction("1=1")], "G1a");
    check_overlapping(&["1+1 1+2", "1=1", "1=1,2"], "G1b");
    check_overlapping(&["1+1 1+2", "1=2,1"], "Torn");
    check_overlapping(&["1+1", "1=1,1"], "Doubled");
    check_overlapping(&["1=7"], "Ghost");
    check_overlapping(&["1+1", "1+2", "1=1,2", "1=2,1"], "IncompatibleOrder");
    check(&[at(1, "1+1"), at(2, "1=1"), at(3, "1+2"), at(4, "1=2")], "Lost IncompatibleOrder");
}

#[test]
fn a_transaction_agrees_with_itself() {
    check_overlapping(&["1+1", "1=1 1+2 1=1,2 1+3 1=1,2,3"], "");
    check_overlapping(&["1+1 1="], "Inconsistent");
    check_overlapping(&["1+1", "1= 1=1"], "Inconsistent");
    check_overlapping(&["1+1", "1= 1+2 1=1,2"], "Inconsistent");
}

#[test]
fn a_read_of_all_lists_shows_each_once() {
    let read = |rows| ClientOperation {
        call: ClientCall::ReadLists,
        outcome: OperationOutcome::Acknowledged(rows),
        ..at(2, "1=")
    };
    check(&[at(1, "1+1 2="), read(vec![vec![1, 1]])], "");
    check(&[at(1, "1+1"), read(vec![])], "Lost GSingle");
    check(&[at(1, "1+1"), read(vec![vec![1, 1], vec![1, 1]])], "Doubled");
}

#[test]
fn model_history_fails_only_with_lost_updates() {
    check(&model_history(20_000, true), "");
    assert!(lines(&model_history(500, false)).iter().any(|line| line.starts_with("GSingle")));
}

/// Transaction n takes its snapshot at the time 10 n, and commits while some later ones are open.
fn model_history(transactions: u64, detects_conflicts: bool) -> Vec<ClientOperation> {
    let mut random = ChaCha8Rng::seed_from_u64(1);
    let mut times: Vec<_> = (1..=transactions).map(|n| (n * 10 + random.random_range(0..5) * 10 + 5, n)).collect();
    times.sort_unstable();
    // The elements of each list, with the times of their commits.
    let mut lists = BTreeMap::<u64, Vec<(u64, u64)>>::new();
    let mut run = |(commit_us, number): (u64, u64)| {
        let (snapshot_us, mut own, mut words) = (number * 10, Vec::new(), Vec::new());
        for element in number * 10..number * 10 + 4 {
            let key = number / 8 + random.random_range(0..10);
            if random.random() {
                own.push((key, element));
                words.push(format!("{key}+{element}"));
            } else {
                let seen = lists.entry(key).or_default().iter().filter(|(at_us, _)| *at_us < snapshot_us);
                let elements = seen.chain(own.iter().filter(|(written, _)| *written == key));
                let texts: Vec<_> = elements.map(|(_, element)| element.to_string()).collect();
                words.push(format!("{key}={}", texts.join(",")));
            }
        }
        let operation = timed([snapshot_us - 2, snapshot_us + 2, commit_us - 2, commit_us + 2], &words.join(" "));
        let is_changed = |key| lists.get(key).and_then(|list| list.last()).is_some_and(|last| last.0 > snapshot_us);
        if detects_conflicts && own.iter().any(|(key, _)| is_changed(key)) {
            return ClientOperation { outcome: OperationOutcome::Failed(String::new()), ..operation };
        }
        own.into_iter().for_each(|(key, element)| lists.entry(key).or_default().push((commit_us, element)));
        if random.random_bool(0.1) { unknown(operation) } else { operation }
    };
    times.into_iter().map(&mut run).collect()
}
