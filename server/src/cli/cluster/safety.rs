//! The part of `cluster status` that tells whether a node may be lost right now.

use meridian_proto::wire;
use serde_json::Value;

use super::{names, zones};

/// Whole lines; none without a leader.
pub fn text(status: &wire::StatusResponse) -> String {
    let Some(placement) = &status.placement else { return String::new() };
    let wire::PlacementStatus { chunks, under_replicated, unavailable, move_count, .. } = placement;
    let paused = if placement.is_balancing_paused { " (balancing is paused)" } else { "" };
    let data = match placement.last_copies.values().sum::<u64>() {
        0 if *unavailable > 0 => "no, some chunks are unavailable already".to_owned(),
        0 if !placement.damaged.is_empty() => "no, some replicas are damaged".to_owned(),
        0 if placement.at_minimum > 0 => {
            format!("yes, but up to {} of the chunks would reject writes", placement.at_minimum)
        }
        0 => "yes".to_owned(),
        count => {
            format!(
                "no, the only replica of {count} of the chunks is on {}",
                names(status, &nodes_with_last_replicas(placement))
            )
        }
    };
    let damage = match placement.damaged.len() {
        0 => String::new(),
        count => format!("damaged  {count} of the replicas; see meridian_information.damage\n"),
    };
    let read_only = match placement.read_only {
        0 => String::new(),
        count => format!("writes   {count} of the chunks are below their min_in_sync_replicas\n"),
    };
    let zones = zones::text(status);
    let (live, all) = status.voters();
    let access = if status.may_lose_access_node() { "yes" } else { "no" };
    format!(
        "chunks   {chunks}: {under_replicated} lack replicas, {unavailable} unavailable, {move_count} to move{paused}\n\
         {damage}{read_only}\n\
         May any one data node be lost now?    {data}\n\
         May any one access node be lost now?  {access}, voters alive: {live} of {all}\n{zones}"
    )
}

pub fn json(status: &wire::StatusResponse) -> Value {
    let Some(placement) = &status.placement else { return Value::Null };
    serde_json::json!({
        "chunks": placement.chunks,
        "under_replicated": placement.under_replicated,
        "unavailable": placement.unavailable,
        "read_only": placement.read_only,
        "at_min_in_sync_replicas": placement.at_minimum,
        "damaged_copies": placement.damaged.len(),
        "moves": placement.move_count,
        // Scripts for release 0.3.0 read these two lists. Meridian now chooses the slots of such tables itself.
        "tables_with_few_slots": [],
        "tables_without_space_key": [],
        "balancing_paused": placement.is_balancing_paused,
        "nodes_with_last_copies": nodes_with_last_replicas(placement),
        "may_lose_data_node": placement.may_lose_data_node(),
        "may_lose_access_node": status.may_lose_access_node(),
        "may_lose_zone": zones::may_lose_any(status),
        "zone_losses": zones::losses_json(status),
    })
}

fn nodes_with_last_replicas(placement: &wire::PlacementStatus) -> Vec<u64> {
    let mut nodes: Vec<u64> = placement.last_copies.keys().copied().collect();
    nodes.sort_unstable();
    nodes
}
