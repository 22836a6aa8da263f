//! The part of `cluster status` that tells whether the cluster survives the loss of a whole zone.

use meridian_proto::wire;
use serde_json::{Value, json};

/// One line; none in a cluster without zones.
pub fn text(status: &wire::StatusResponse) -> String {
    let Some(risks) = risks(status) else { return String::new() };
    let answer = if risks.is_empty() { "yes".to_owned() } else { format!("no, {}", risks.join("; ")) };
    format!("May any one zone be lost now?         {answer}\n")
}

/// `None` in a cluster without zones.
pub fn may_lose_any(status: &wire::StatusResponse) -> Option<bool> {
    risks(status).map(|risks| risks.is_empty())
}

pub fn losses_json(status: &wire::StatusResponse) -> Value {
    let entry = |loss: &wire::ZoneLoss| {
        json!({
            "zone": loss.zone,
            "keeps_quorum": keeps_quorum(status, &loss.zone),
            "unavailable": loss.unavailable,
            "read_only": loss.read_only,
        })
    };
    status.placement.iter().flat_map(|placement| &placement.zone_losses).map(entry).collect()
}

fn risks(status: &wire::StatusResponse) -> Option<Vec<String>> {
    let placement = status.placement.as_ref().filter(|placement| !placement.zone_losses.is_empty())?;
    // A node without a zone may stand in any of them.
    let matters = |node: &&wire::Node| node.role() == wire::NodeRole::Data || is_voter(status, node);
    let unlabeled = nodes(status).filter(matters).filter(|node| node.zone.is_empty());
    let mut risks: Vec<_> = unlabeled.map(|node| format!("{} has no zone", node.name)).collect();
    risks.dedup();
    risks.extend((!placement.damaged.is_empty()).then(|| "some replicas are damaged".to_owned()));
    risks.extend(placement.zone_losses.iter().filter_map(|loss| harm(status, loss)));
    Some(risks)
}

/// The worst effect of a zone's loss.
fn harm(status: &wire::StatusResponse, loss: &wire::ZoneLoss) -> Option<String> {
    let effect = match (keeps_quorum(status, &loss.zone), loss.unavailable, loss.read_only) {
        (false, ..) => "the voters have no majority".to_owned(),
        (true, 0, 0) => return None,
        (true, 0, count) => format!("{count} of the chunks reject writes"),
        (true, count, _) => format!("{count} of the chunks are unavailable"),
    };
    Some(format!("without zone \"{}\" {effect}", loss.zone))
}

fn keeps_quorum(status: &wire::StatusResponse, zone: &str) -> bool {
    let stays = |node: &&wire::Node| node.state() == wire::NodeState::Live && !node.is_stopping && node.zone != zone;
    let (_, all) = status.voters();
    nodes(status).filter(stays).filter(|node| is_voter(status, node)).count() > all / 2
}

fn nodes(status: &wire::StatusResponse) -> impl Iterator<Item = &wire::Node> {
    status.nodes.iter().filter_map(|reported| reported.node.as_ref())
}

fn is_voter(status: &wire::StatusResponse, node: &wire::Node) -> bool {
    status.members.iter().any(|member| member.voter && member.node == node.id)
}
