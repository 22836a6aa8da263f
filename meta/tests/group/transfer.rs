//! A stopping leader hands the leadership to another voter (R42).

use super::*;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn leadership_is_transferred_while_proposals_are_in_flight() {
    // Few proposers, since the log must look complete while one more entry is being synced.
    for proposer_count in [1, 2, 3].repeat(4) {
        let mut lab = Lab::without_election_timers(3).await;
        let leader = lab.wait_leader().await;
        let applied = Arc::new(AtomicU64::new(0));
        let mut proposers = JoinSet::new();
        for proposer in 0..proposer_count {
            let (client, applied) = (lab.client(), Arc::clone(&applied));
            proposers.spawn(async move {
                for number in 0..u64::MAX {
                    client.propose(create_table(&format!("t{proposer}_{number}")), deadline()).await.unwrap();
                    applied.fetch_add(1, Ordering::Relaxed);
                }
            });
        }
        until("proposals", || async { applied.load(Ordering::Relaxed) > 8 }).await;
        // On a busy machine the peers can count as dead for a moment, and the leader then invites none.
        until("the handover", || async {
            lab.nodes[leader].member().hand_over().await;
            !lab.nodes[leader].leads().await
        })
        .await;
        until("another leader", || async { lab.leader().await.is_some_and(|next| next != leader) }).await;
        let before = applied.load(Ordering::Relaxed);
        until("further proposals", || async { applied.load(Ordering::Relaxed) > before + 8 }).await;
        assert!(proposers.try_join_next().is_none(), "a proposal failed");
        proposers.shutdown().await;
        lab.stop_all().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_next_voter_is_invited_if_the_first_is_silent() {
    for _ in 0..5 {
        if hands_over_past_a_silent_voter().await {
            return;
        }
    }
    panic!("no handover passed the silent voter");
}

/// Also false if a busy machine spoils the schedule, so that the voter is invited too early or not at all.
async fn hands_over_past_a_silent_voter() -> bool {
    let mut lab = Lab::without_election_timers(5).await;
    lab.client().propose(create_table("before"), deadline()).await.unwrap();
    // Node 1 leads. Among equal logs it invites the lowest id first.
    let ids = futures::future::join_all(lab.nodes.iter().map(AccessNode::ready)).await;
    let [leader, first] = lab.nodes.get_disjoint_mut([0, ids.iter().position(|id| id.0 == 2).unwrap()]).unwrap();
    // The handover is polled only until its entry is applied, so that the voter falls silent with the whole log.
    let mut handover = Box::pin(leader.member().hand_over());
    let is_stopping = |status: &wire::NodeStatus| status.node.as_ref().is_some_and(|node| node.is_stopping);
    while !leader.status().await.nodes.iter().any(is_stopping) {
        if handover.as_mut().now_or_never().is_some() {
            handover = Box::pin(leader.member().hand_over());
        }
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    until("equal logs", || async { first.status().await.applied >= leader.status().await.applied }).await;
    first.stop().await;
    let _silent = TcpListener::bind(&first.address).await.unwrap();
    let started = Instant::now();
    handover.await;
    // The leader has waited for the silent voter's answer, and has not given up on the election.
    if !(400..2000).contains(&started.elapsed().as_millis()) || leader.leads().await {
        return false;
    }
    lab.client().propose(create_table("after"), deadline()).await.unwrap();
    true
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_voter_with_a_longer_log_stands_in_place_of_the_invited_one() {
    let mut lab = Lab::without_election_timers(3).await;
    let leader = lab.wait_leader().await;
    let lagging = (leader + 1) % 3;
    // This also commits the last change of voters, which may need the lagging one.
    lab.client().propose(create_table("before"), deadline()).await.unwrap();
    lab.wait_equal().await;
    let (cluster, node) = lab.nodes[lagging].member().ready().await.unwrap();
    let term = lab.nodes[lagging].status().await.term;
    // Without its server the member gets no more entries.
    let StartedMember { member, stop, server } = lab.nodes[lagging].started.take().unwrap();
    drop(stop);
    until("a lagging voter", || async {
        let name = format!("t{}", lab.nodes[leader].status().await.applied);
        let client = MetaClient::new(ChannelPool::new(), vec![lab.nodes[leader].address.clone()]);
        client.propose(create_table(&name), deadline()).await.unwrap();
        member.status().await.applied + 10 < lab.nodes[leader].status().await.applied
    })
    .await;
    lab.nodes[leader].stop().await;
    server.abort();
    drop(server.await);
    lab.nodes[lagging].serve(member).await;

    // An invitation: the envelope with its target, and the leader's term.
    let body = vec![0x0a, 2, 0x18, u8::try_from(node.0).unwrap(), 0x10, u8::try_from(term).unwrap()];
    let invitation = wire::RaftRequest { wire_version: WIRE_VERSION, kind: 4, body, cluster_id: cluster.to_string() };
    lab.raw(lagging).raft(invitation).await.unwrap();
    let next = lab.wait_leader().await;
    assert_eq!(lab.nodes[next].status().await.term, term + 2);
}
