//! Zones that state their own clock changes, such as `CET-1CEST,M3.5.0,M10.5.0/3`.

use std::collections::BTreeMap;

use jiff::tz::TimeZone;
use parking_lot::RwLock;

use super::database::NamedZone;

/// Most such zones in a process, which keeps them for good: 16,384 x 600 bytes = 10 MB. Some 40 are in use worldwide.
const ZONES_MAX: usize = 16 << 10;
/// Longest text of a zone, as in PostgreSQL.
const TEXT_BYTES_MAX: usize = 255;

pub(super) fn find(text: &str) -> Option<&'static NamedZone> {
    static ZONES: RwLock<BTreeMap<String, &'static NamedZone>> = RwLock::new(BTreeMap::new());
    let name = (text.len() <= TEXT_BYTES_MAX).then(|| text.to_ascii_uppercase())?;
    if let Some(known) = ZONES.read().get(&name) {
        return Some(*known);
    }
    let rules = TimeZone::posix(&name).ok()?;
    let mut zones = ZONES.write();
    if zones.len() >= ZONES_MAX {
        return None;
    }
    Some(*zones.entry(name.clone()).or_insert_with(|| Box::leak(Box::new(NamedZone { name, rules }))))
}
