//! The part of `cluster status` that tells whether a node may be lost right now.

use meridian_proto::wire;
use serde_json::Value;

use super::names;

/// Whole lines; none without a leader.
pub fn text(status: &wire::StatusResponse) -> String {
    let Some(placement) = &status.placement else { return String::new() };
    let wire::PlacementStatus { chunks, under_replicated, unavailable, move_count, .. } = placement;
    let paused = if placement.is_balancing_paused { " (balancing is paused)" } else { "" };
    let data = match placement.last_copies.values().sum::<u64>() {
        0 if *unavailable > 0 => "no, some chunks are unavailable already".to_owned(),
        0 if !placement.damaged.is_empty() => "no, some copies are damaged".to_owned(),
        0 => "yes".to_owned(),
        count => {
            format!("no, the only copy of {count} of the chunks is on {}", names(status, &last_holders(placement)))
        }
    };
    let damage = match placement.damaged.len() {
        0 => String::new(),
        count => format!("damaged  {count} of the copies; see meridian_information.damage\n"),
    };
    let (live, all) = status.voters();
    let access = if status.may_lose_access_node() { "yes" } else { "no" };
    format!(
        "chunks   {chunks}: {under_replicated} lack copies, {unavailable} unavailable, {move_count} to move{paused}\n\
         {damage}\n\
         May any one data node be lost now?    {data}\n\
         May any one access node be lost now?  {access}, voters alive: {live} of {all}\n"
    )
}

pub fn json(status: &wire::StatusResponse) -> Value {
    let Some(placement) = &status.placement else { return Value::Null };
    serde_json::json!({
        "chunks": placement.chunks,
        "under_replicated": placement.under_replicated,
        "unavailable": placement.unavailable,
        "damaged_copies": placement.damaged.len(),
        "moves": placement.move_count,
        "balancing_paused": placement.is_balancing_paused,
        "nodes_with_last_copies": last_holders(placement),
        "may_lose_data_node": placement.may_lose_data_node(),
        "may_lose_access_node": status.may_lose_access_node(),
    })
}

fn last_holders(placement: &wire::PlacementStatus) -> Vec<u64> {
    let mut nodes: Vec<u64> = placement.last_copies.keys().copied().collect();
    nodes.sort_unstable();
    nodes
}
