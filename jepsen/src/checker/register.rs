//! Each register is linearizable. Written values are unique, so the zone test of Gibbons and Korach decides that in
//! O(n log n).

use std::collections::BTreeMap;

use super::violations::{HistoryAnomaly, HistoryViolations};
use crate::history::{ClientCall, ClientOperation, REGISTERS};

/// The write of a value together with its reads. If the first end is before the last start, the register must have
/// held the value for all the time between them. Otherwise one moment between them is enough.
struct Zone<'a> {
    value: i64,
    written_us: u64,
    first_end_us: u64,
    last_start_us: u64,
    last_read: Option<&'a ClientOperation>,
}

pub fn check(operations: &[ClientOperation], violations: &mut HistoryViolations) {
    for key in 0..REGISTERS {
        let mut zones = written(operations, key);
        add_reads(operations, key, &mut zones, violations);
        check_zones(key, zones, violations);
    }
}

fn written(operations: &[ClientOperation], register: i64) -> BTreeMap<i64, Zone<'_>> {
    let zone = |value, written_us, first_end_us| {
        (value, Zone { value, written_us, first_end_us, last_start_us: written_us, last_read: None })
    };
    let writes = operations.iter().filter(|write| !write.has_failed()).filter_map(|write| match write.call {
        // A write with an unknown outcome never ends.
        ClientCall::Write { key, value } if key == register => {
            Some(zone(value, write.start_us, write.rows().map_or(u64::MAX, |_| write.end_us)))
        }
        _ => None,
    });
    writes.chain([zone(0, 0, 0)]).collect()
}

fn add_reads<'a>(
    operations: &'a [ClientOperation],
    register: i64,
    zones: &mut BTreeMap<i64, Zone<'a>>,
    violations: &mut HistoryViolations,
) {
    for read in operations.iter().filter(|read| matches!(read.call, ClientCall::Read { key } if key == register)) {
        match read.rows().map(Vec::as_slice) {
            None => {}
            Some([]) => violations.add(HistoryAnomaly::Lost, format!("register {register}"), read),
            Some([row]) => match zones.get_mut(&row[0]).filter(|zone| zone.written_us <= read.end_us) {
                Some(zone) => {
                    zone.first_end_us = zone.first_end_us.min(read.end_us);
                    zone.last_start_us = zone.last_start_us.max(read.start_us);
                    zone.last_read = Some(read);
                }
                None => violations.add(HistoryAnomaly::Ghost, format!("value {} of register {register}", row[0]), read),
            },
            Some(_) => violations.add(HistoryAnomaly::Doubled, format!("register {register}"), read),
        }
    }
}

/// Spans in which values were held must not overlap, nor contain all moments that another value could have had.
fn check_zones(key: i64, zones: BTreeMap<i64, Zone>, violations: &mut HistoryViolations) {
    let (mut spans, moments): (Vec<_>, Vec<_>) =
        zones.into_values().partition(|zone| zone.first_end_us < zone.last_start_us);
    spans.sort_by_key(|zone| zone.first_end_us);
    let neighbours = spans.windows(2).map(|pair| (&pair[0], &pair[1]));
    let around = moments.iter().filter_map(|moment| {
        let earlier = spans.partition_point(|span| span.first_end_us < moment.last_start_us);
        Some((spans[..earlier].last()?, moment))
    });
    for (span, other) in neighbours.chain(around) {
        if let Some(read) = span.last_read.filter(|_| other.first_end_us < span.last_start_us) {
            let subject = format!("register {key} had {} before and after {}", span.value, other.value);
            violations.add(HistoryAnomaly::NotLinearizable, subject, read);
        }
    }
}
