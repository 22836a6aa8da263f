//! Every read shows each account once, with the opening total. An audit also shows the transfers, which form a
//! growing set and explain each balance.

use std::collections::BTreeMap;

use super::set::{GrowOnlySet, by_end};
use super::violations::{HistoryAnomaly, HistoryViolations};
use crate::history::{ACCOUNTS, ClientCall, ClientOperation, OPENING_BALANCE};

pub fn check(operations: &[ClientOperation], violations: &mut HistoryViolations) {
    let transfers = operations.iter().filter_map(|operation| match operation.call {
        ClientCall::Transfer { id, .. } => Some((id, operation)),
        _ => None,
    });
    let mut set = GrowOnlySet::new("transfer", transfers.collect());
    for read in by_end(operations) {
        let (ClientCall::ReadBalances | ClientCall::Audit, Some(rows)) = (&read.call, read.rows()) else { continue };
        let balances: Vec<_> = rows.iter().filter(|row| row[0] >= 0).map(|row| (row[0], row[1])).collect();
        check_accounts(read, &balances, violations);
        if let ClientCall::Audit = read.call {
            let ids = rows.iter().filter(|row| row[0] < 0).map(|row| -row[0]);
            set.check(read, 0, ids.clone(), violations);
            let expected = balances_after(ids.filter_map(|id| set.write(id)));
            for (account, _) in balances.iter().filter(|(account, balance)| expected.get(account) != Some(balance)) {
                violations.add(HistoryAnomaly::WrongBalance, format!("account {account} against its transfers"), read);
            }
        }
    }
}

fn check_accounts(read: &ClientOperation, balances: &[(i64, i64)], violations: &mut HistoryViolations) {
    for account in 0..ACCOUNTS {
        match balances.iter().filter(|(shown, _)| *shown == account).count() {
            0 => violations.add(HistoryAnomaly::Lost, format!("account {account}"), read),
            1 => {}
            _ => violations.add(HistoryAnomaly::Doubled, format!("account {account}"), read),
        }
    }
    let total: i64 = balances.iter().map(|(_, balance)| balance).sum();
    if total != ACCOUNTS * OPENING_BALANCE {
        violations.add(HistoryAnomaly::WrongBalance, format!("a total of {total}"), read);
    }
}

fn balances_after<'a>(transfers: impl Iterator<Item = &'a ClientOperation>) -> BTreeMap<i64, i64> {
    let mut balances: BTreeMap<i64, i64> = (0..ACCOUNTS).map(|account| (account, OPENING_BALANCE)).collect();
    for transfer in transfers {
        if let ClientCall::Transfer { from, to, amount, .. } = transfer.call {
            *balances.entry(from).or_default() -= amount;
            *balances.entry(to).or_default() += amount;
        }
    }
    balances
}
