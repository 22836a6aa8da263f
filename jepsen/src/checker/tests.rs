//! Each checker passes a sound history and fires on damaged ones.

use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;

use crate::history::{ACCOUNTS, ClientCall, ClientOperation, IntegerRows, OPENING_BALANCE, OperationOutcome};

const DONE: OperationOutcome = OperationOutcome::Acknowledged(Vec::new());
const FAILED: OperationOutcome = OperationOutcome::Failed(String::new());
const UNKNOWN: OperationOutcome = OperationOutcome::Unknown(String::new());

/// Checks operations that ran one after another.
#[track_caller]
fn check(steps: &[(ClientCall, OperationOutcome)], expected: &str) {
    let timed = |((call, outcome), at): ((ClientCall, OperationOutcome), u64)| ClientOperation {
        gateway: 0,
        start_us: at * 2,
        end_us: at * 2 + 1,
        call,
        outcome,
        backup: None,
    };
    let operations: Vec<_> = steps.iter().cloned().zip(1..).map(timed).collect();
    let mut found: Vec<_> =
        super::check(&operations).lines().map(|line| line.split(':').next().unwrap().to_owned()).collect();
    found.dedup();
    assert_eq!(found.join(" "), expected);
}

#[test]
fn damaged_appends_are_found() {
    let append = |outcome| (ClientCall::Append { id: 1, rows: 3 }, outcome);
    let read = |count, marks| {
        (ClientCall::ReadAppends { from: 0 }, OperationOutcome::Acknowledged(vec![vec![1, count, marks]]))
    };
    let nothing = |from| (ClientCall::ReadAppends { from }, DONE);
    check(&[nothing(0), append(DONE), read(3, 7), nothing(2)], "");
    check(&[append(UNKNOWN), nothing(0), read(3, 7)], "");
    check(&[append(DONE), nothing(0), read(3, 7)], "Lost");
    check(&[append(UNKNOWN), read(3, 7), nothing(0)], "Lost");
    check(&[append(DONE), read(6, 14)], "Doubled");
    check(&[append(DONE), read(3, 6)], "Doubled");
    check(&[append(DONE), read(2, 5)], "Torn");
    check(&[append(FAILED), read(3, 7)], "Ghost");
    check(&[read(3, 7), append(DONE)], "Ghost");
    check(&[append(OperationOutcome::Unknown("XX000: oops".to_owned()))], "InternalError");
}

#[test]
fn damaged_shuffles_are_found() {
    let append = |outcome| (ClientCall::ShuffleAppend { id: 1, rows: 3 }, outcome);
    let join = |count, marks| {
        (ClientCall::JoinAppends { from: 0 }, OperationOutcome::Acknowledged(vec![vec![1, count, marks]]))
    };
    check(&[append(DONE), join(3, 7)], "");
    check(&[append(DONE), (ClientCall::JoinAppends { from: 0 }, DONE)], "Lost");
    check(&[append(DONE), join(2, 5)], "Torn");
    check(&[append(FAILED), join(3, 7)], "Ghost");
}

#[test]
fn damaged_registers_are_found() {
    let write = |value, outcome| (ClientCall::Write { key: 0, value }, outcome);
    let read = |values: &[i64]| {
        (ClientCall::Read { key: 0 }, OperationOutcome::Acknowledged(values.iter().map(|value| vec![*value]).collect()))
    };
    check(&[read(&[0]), write(1, UNKNOWN), write(2, DONE), read(&[2]), read(&[1])], "");
    check(&[write(1, DONE), read(&[0])], "NotLinearizable");
    check(&[write(1, DONE), write(2, UNKNOWN), read(&[2]), read(&[1])], "NotLinearizable");
    check(&[write(1, FAILED), read(&[1])], "Ghost");
    check(&[write(1, DONE), read(&[])], "Lost");
    check(&[write(1, DONE), read(&[0, 1])], "Doubled");
}

#[test]
fn damaged_banks_are_found() {
    let transfer = |outcome| (ClientCall::Transfer { id: 1, from: 0, to: 1, amount: 5 }, outcome);
    let read = |call, debit: i64, credit: i64, transfers| {
        let mut rows: IntegerRows = (0..ACCOUNTS).map(|account| vec![account, OPENING_BALANCE]).collect();
        rows[0][1] -= debit;
        rows[1][1] += credit;
        rows.extend(vec![vec![-1, 5]; transfers]);
        (call, OperationOutcome::Acknowledged(rows))
    };
    check(&[transfer(DONE), read(ClientCall::ReadBalances, 5, 5, 0), read(ClientCall::Audit, 5, 5, 1)], "");
    check(&[transfer(DONE), read(ClientCall::ReadBalances, 5, 0, 0)], "WrongBalance");
    check(&[transfer(DONE), read(ClientCall::Audit, 0, 0, 1)], "WrongBalance");
    check(&[transfer(DONE), read(ClientCall::Audit, 0, 0, 0)], "Lost");
    check(&[transfer(DONE), read(ClientCall::Audit, 10, 10, 2)], "Doubled");
    check(&[transfer(FAILED), read(ClientCall::Audit, 5, 5, 1)], "Ghost");
    check(&[(ClientCall::ReadBalances, DONE)], "Lost WrongBalance");
}

#[test]
fn the_zone_test_agrees_with_trying_every_order() {
    let mut random = ChaCha8Rng::seed_from_u64(1);
    let mut sound = 0;
    for _ in 0..5000 {
        let operation = |value| {
            let (call, outcome) = match value {
                1..=3 => (ClientCall::Write { key: 0, value }, if random.random_bool(0.3) { UNKNOWN } else { DONE }),
                _ => (
                    ClientCall::Read { key: 0 },
                    OperationOutcome::Acknowledged(vec![vec![random.random_range(0..=3)]]),
                ),
            };
            let start_us: u64 = random.random_range(1..20);
            ClientOperation {
                gateway: 0,
                start_us,
                end_us: start_us + random.random_range(0..12),
                call,
                outcome,
                backup: None,
            }
        };
        let operations: Vec<_> = (1..=6).map(operation).collect();
        let is_sound = has_order(&operations, 0);
        assert_eq!(super::check(&operations).lines().count() == 0, is_sound, "{operations:#?}");
        sound += usize::from(is_sound);
    }
    assert!((500..4500).contains(&sound), "{sound}");
}

fn has_order(operations: &[ClientOperation], held: i64) -> bool {
    let can_be_next = |index| {
        let mut rest = operations.to_vec();
        let next = rest.remove(index);
        let is_in_time = rest.iter().all(|other| other.rows().is_none() || other.end_us >= next.start_us);
        match next.call {
            ClientCall::Write { value, .. } => is_in_time && has_order(&rest, value),
            _ => is_in_time && next.rows() == Some(&vec![vec![held]]) && has_order(&rest, held),
        }
    };
    operations.is_empty() || (0..operations.len()).any(can_be_next)
}
