//! Every read shows each account once, with the opening total. An audit also shows the transfers, which form a
//! growing set and explain each balance.

use std::collections::BTreeMap;

use super::set::{Set, by_end};
use super::violations::{Anomaly, Violations};
use crate::history::{ACCOUNTS, Call, OPENING_BALANCE, Operation};

pub fn check(operations: &[Operation], violations: &mut Violations) {
    let transfers = operations.iter().filter_map(|operation| match operation.call {
        Call::Transfer { id, .. } => Some((id, operation)),
        _ => None,
    });
    let mut set = Set::new("transfer", transfers.collect());
    for read in by_end(operations) {
        let (Call::ReadBalances | Call::Audit, Some(rows)) = (&read.call, read.rows()) else { continue };
        let balances: Vec<_> = rows.iter().filter(|row| row[0] >= 0).map(|row| (row[0], row[1])).collect();
        check_accounts(read, &balances, violations);
        if let Call::Audit = read.call {
            let ids = rows.iter().filter(|row| row[0] < 0).map(|row| -row[0]);
            set.check(read, 0, ids.clone(), violations);
            let expected = balances_after(ids.filter_map(|id| set.write(id)));
            for (account, _) in balances.iter().filter(|(account, balance)| expected.get(account) != Some(balance)) {
                violations.add(Anomaly::WrongBalance, format!("account {account} against its transfers"), read);
            }
        }
    }
}

fn check_accounts(read: &Operation, balances: &[(i64, i64)], violations: &mut Violations) {
    for account in 0..ACCOUNTS {
        match balances.iter().filter(|(shown, _)| *shown == account).count() {
            0 => violations.add(Anomaly::Lost, format!("account {account}"), read),
            1 => {}
            _ => violations.add(Anomaly::Doubled, format!("account {account}"), read),
        }
    }
    let total: i64 = balances.iter().map(|(_, balance)| balance).sum();
    if total != ACCOUNTS * OPENING_BALANCE {
        violations.add(Anomaly::WrongBalance, format!("a total of {total}"), read);
    }
}

fn balances_after<'a>(transfers: impl Iterator<Item = &'a Operation>) -> BTreeMap<i64, i64> {
    let mut balances: BTreeMap<i64, i64> = (0..ACCOUNTS).map(|account| (account, OPENING_BALANCE)).collect();
    for transfer in transfers {
        if let Call::Transfer { from, to, amount, .. } = transfer.call {
            *balances.entry(from).or_default() -= amount;
            *balances.entry(to).or_default() += amount;
        }
    }
    balances
}
