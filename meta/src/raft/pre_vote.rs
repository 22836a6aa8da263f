//! Stands in for openraft's pre-vote, whose message members of earlier releases lack. A voter that nobody reaches would
//! raise its term again and again, and depose a working leader as soon as it is reached. Holding back an election is
//! always safe.

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use meridian_proto::wire::meta_client::MetaClient as WireClient;
use meridian_proto::{NodeId, wire};
use tokio::time::{sleep, timeout};

use super::RaftGroup;

impl RaftGroup {
    /// Holds back this member's elections while another voter answers that it leads a quorum. Never returns.
    pub async fn hold_back_elections(self) {
        let heartbeat = self.intervals().heartbeat;
        loop {
            let is_led_unheard = !self.is_current(heartbeat * 2)
                && timeout(self.intervals().election_max, self.finds_leader()).await.unwrap_or(false);
            self.0.raft.runtime_config().elect(!is_led_unheard && !self.is_handing_over());
            sleep(heartbeat).await;
        }
    }

    async fn finds_leader(&self) -> bool {
        let mut answers = FuturesUnordered::new();
        for voter in self.membership().voters {
            if voter != self.node().0 {
                answers.push(self.leads_quorum(NodeId(voter)));
            }
        }
        while let Some(leads) = answers.next().await {
            if leads {
                return true;
            }
        }
        false
    }

    async fn leads_quorum(&self, voter: NodeId) -> bool {
        let Some(address) = self.address_of(voter) else { return false };
        let mut client = WireClient::new(self.0.network.channels.node_channel(voter, &address));
        let leads = client.status(wire::StatusRequest::default()).await.is_ok_and(|status| status.get_ref().has_quorum);
        // This member may have moved, and no request for a vote will tell the leader.
        leads && self.0.network.peer(voter.0, address).send_address(self.intervals().election_max).await.is_ok()
    }
}
