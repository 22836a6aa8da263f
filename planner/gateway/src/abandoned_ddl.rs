//! Ends the pending DDL of access nodes that have restarted or died. Their tables would stay fenced otherwise (R16).
//! A node that was only paused then ends the sessions that owned it (`abandoned.rs` of the session).

use std::sync::Arc;
use std::time::Duration;

use meridian_cluster::CatalogView;
use meridian_planner_session::context::GatewayContext;
use meridian_proto::catalog::NodeState;
use meridian_proto::pending_ddl::PendingDdlEntry;
use tracing::debug;

/// Wait before another attempt, when a commit record's chunk or a participant does not answer.
const PAUSE: Duration = Duration::from_millis(500);

pub(super) async fn end_abandoned(context: Arc<GatewayContext>) {
    let mut views = context.cluster.catalog.subscribe();
    while views.wait_for(|view| !abandoned(view).is_empty()).await.is_ok() {
        let abandoned = abandoned(&context.cluster.catalog.current());
        let ended =
            futures::future::join_all(abandoned.iter().map(|oid| context.transactions.end_pending_ddl(*oid))).await;
        for error in ended.into_iter().filter_map(Result::err) {
            debug!(%error, "could not resolve abandoned pending DDL");
        }
        tokio::time::sleep(PAUSE).await;
    }
}

fn abandoned(view: &CatalogView) -> Vec<u32> {
    let is_gone = |pending_ddl: &&Arc<PendingDdlEntry>| {
        view.node(pending_ddl.node)
            .is_none_or(|node| node.incarnation != pending_ddl.incarnation || node.state == NodeState::Dead)
    };
    view.pending_ddls()
        .filter(|pending_ddl| !pending_ddl.is_interrupted_restore())
        .filter(is_gone)
        .map(|pending_ddl| pending_ddl.oid)
        .collect()
}
