//! `meridian node drain` and `meridian rebalance`. The cluster does the work, also after the command is interrupted.

use std::cell::Cell;
use std::time::Duration;

use clap::Args;
use meridian_proto::placement::{NodeChange, PlacementCommand};
use meridian_proto::{NodeId, wire};
use serde_json::json;

use super::{ClusterArgs, block_on, find_by_name, names};
use crate::cli::table::TextTable;
use crate::cli::{print_json, print_line};
use crate::failure::CommandFailure;

/// Interval between two polls of the progress.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// Polls without progress after which the wait is explained. A dropped chunk alone may take 10 s to leave its node.
const IDLE_POLLS: u64 = 24;

#[derive(Debug, Args)]
pub struct DrainArgs {
    /// Name or id of a data node, as `node list` shows them
    #[arg(value_name = "NODE")]
    node: String,
    /// Do not wait until the node is empty
    #[arg(long)]
    no_wait: bool,
    /// Let the node take chunks again
    #[arg(long)]
    cancel: bool,
    #[command(flatten)]
    cluster: ClusterArgs,
}

#[derive(Debug, Args)]
pub struct RebalanceArgs {
    /// Only show the moves that are running or due
    #[arg(long, conflicts_with = "pause")]
    plan: bool,
    /// Start no moves for balance until the next `meridian rebalance`; repairs and drains go on
    #[arg(long)]
    pause: bool,
    /// Print the plan as JSON
    #[arg(long, requires = "plan")]
    json: bool,
    #[command(flatten)]
    cluster: ClusterArgs,
}

impl DrainArgs {
    pub(super) async fn run(&self) -> Result<(), CommandFailure> {
        let (id, told) = self.find(&self.cluster.status().await?)?;
        let command = PlacementCommand::AlterNode { node: NodeId(id), change: NodeChange::Draining(!self.cancel) };
        self.cluster.place(command, &format!("drain {told}")).await?;
        if self.cancel {
            return print_line(&format!("{told} takes chunks again"));
        }
        print_line(&format!("draining {told}"))?;
        if self.no_wait {
            return Ok(());
        }
        let has_died = Cell::new(false);
        let left = |status: &wire::StatusResponse| {
            let mut nodes = status.nodes.iter().filter_map(|entry| Some((entry.node.as_ref()?, entry.chunks)));
            let found = nodes.find(|(node, _)| node.id == id && node.is_draining);
            let (node, chunks) =
                found.ok_or_else(|| CommandFailure::failed(format!("{told} is no longer draining")))?;
            has_died.set(has_died.get() || node.state() == wire::NodeState::Dead);
            Ok(chunks)
        };
        self.cluster.wait_for_moves(left, |status| status.from.contains(&id)).await?;
        // A dead node is empty at once, while its chunks are still being copied from others.
        if has_died.get() {
            self.cluster.wait_for_moves(running_repairs, |_| false).await?;
        }
        let lacking = placement(&self.cluster.placement_status().await?)?.under_replicated;
        if lacking > 0 {
            print_line(&format!("under-replicated chunks: {lacking}; see `meridian cluster status`"))?;
        }
        print_line(&format!("{told} is empty; `meridian node remove {id}` takes it out of the cluster"))
    }

    fn find(&self, status: &wire::StatusResponse) -> Result<(u64, String), CommandFailure> {
        if let Ok(id) = self.node.parse() {
            return Ok((id, format!("node {id}")));
        }
        // A process with both roles has its name twice.
        let mut nodes: Vec<&wire::Node> = status.nodes.iter().filter_map(|status| status.node.as_ref()).collect();
        if nodes.iter().filter(|node| node.name == self.node).count() > 1 {
            nodes.retain(|node| node.role() == wire::NodeRole::Data);
        }
        find_by_name(&nodes, &self.node).map_err(CommandFailure::failed)
    }
}

pub fn run_rebalance(args: &RebalanceArgs) -> Result<(), CommandFailure> {
    block_on(async {
        if args.plan {
            return print_plan(&args.cluster.placement_status().await?, args.json);
        }
        args.cluster.place(PlacementCommand::PauseBalancing(args.pause), "change the balancing").await?;
        if args.pause {
            return print_line("balancing is paused; `meridian rebalance` resumes it");
        }
        args.cluster.wait_for_moves(|status| Ok(placement(status)?.move_count), |_| true).await?;
        print_line("nothing to move")
    })
}

impl ClusterArgs {
    async fn place(&self, command: PlacementCommand, what: &str) -> Result<(), CommandFailure> {
        let placed = self.client().place(command, self.deadline()).await;
        placed.map(drop).map_err(|rejection| self.failure(what, &rejection))
    }

    /// Prints the number of chunks that are `left` whenever it changes, until it is 0 or only blocked moves are left.
    async fn wait_for_moves(
        &self,
        left: impl Fn(&wire::StatusResponse) -> Result<u64, CommandFailure>,
        is_awaited: impl Fn(&wire::MoveStatus) -> bool,
    ) -> Result<(), CommandFailure> {
        let (mut told, mut idle_looks) = (0, 0);
        loop {
            let status = self.placement_status().await?;
            let count = left(&status)?;
            if count == 0 {
                return Ok(());
            }
            let moves = || status.placement.iter().flat_map(|placement| &placement.moves);
            if moves().filter(|status| is_awaited(status) && status.state() == wire::MoveState::Blocked).count() as u64
                >= count
            {
                return Err(CommandFailure::failed(format!(
                    "damaged chunks cannot move: {count}; see meridian_information.damage"
                )));
            }
            let is_busy = told != count || moves().any(|status| status.state() == wire::MoveState::Running);
            idle_looks = if is_busy { 0 } else { idle_looks + 1 };
            if idle_looks == IDLE_POLLS {
                print_line("waiting: these chunks need a data node that is down, full, unavailable or blocked")?;
            }
            if std::mem::replace(&mut told, count) != count {
                print_line(&format!("chunks to move: {count}"))?;
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }
}

fn placement(status: &wire::StatusResponse) -> Result<&wire::PlacementStatus, CommandFailure> {
    status.placement.as_ref().ok_or_else(|| CommandFailure::failed("the meta group has no leader"))
}

fn running_repairs(status: &wire::StatusResponse) -> Result<u64, CommandFailure> {
    let is_repair =
        |moving: &&wire::MoveStatus| moving.reason == "repair" && moving.state() == wire::MoveState::Running;
    Ok(placement(status)?.moves.iter().filter(is_repair).count() as u64)
}

fn print_plan(status: &wire::StatusResponse, as_json: bool) -> Result<(), CommandFailure> {
    let wire::PlacementStatus { moves, move_count, is_balancing_paused, .. } = placement(status)?;
    let state = |moving: &wire::MoveStatus| moving.state().name();
    if as_json {
        let row = |moving: &wire::MoveStatus| {
            json!({
                "chunk": moving.chunk, "table": moving.table, "reason": moving.reason,
                "from": moving.from, "to": moving.to, "state": state(moving),
            })
        };
        let moves: Vec<_> = moves.iter().map(row).collect();
        return print_json(&json!({ "count": move_count, "balancing_paused": is_balancing_paused, "moves": moves }));
    }
    let paused = if *is_balancing_paused { "; balancing is paused" } else { "" };
    if moves.is_empty() {
        return print_line(&format!("nothing to move{paused}"));
    }
    let mut table = TextTable::new(&["chunk", "table", "reason", "from", "to", "state"]);
    for moving in moves {
        let (from, to) = (names(status, &moving.from), names(status, &moving.to));
        table.push(vec![
            moving.chunk.to_string(),
            moving.table.clone(),
            moving.reason.clone(),
            from,
            to,
            state(moving).to_owned(),
        ]);
    }
    print_line(&format!("{table}\nchunks to move: {move_count}{paused}"))
}
