//! The answers that a proposer gets when replies of the group are lost.

use std::assert_matches;
use std::pin::Pin;
use std::sync::atomic::{AtomicUsize, Ordering};

use futures::FutureExt;
use meridian_proto::wire::meta_server::{Meta, MetaServer};
use tokio_stream::Stream;
use tonic::transport::Server;
use tonic::{Request, Streaming};

use super::*;

const ADDRESS: &str = "127.0.0.1:9";

/// How a member treats its n-th request, from 0.
type Treat = fn(usize) -> Treatment;

#[derive(Clone, Copy)]
enum Treatment {
    Answer,
    /// The member answers after the first timeout.
    AnswerLate,
    /// The member takes the proposal but never answers.
    Swallow,
    /// The member takes the proposal and answers that its outcome is unknown.
    Unknown,
    NotLeader,
    /// The member does not take the proposal.
    Unavailable,
    Reject,
}

/// A member of the meta group that serves only proposals and timestamps.
#[derive(Clone)]
struct Member {
    treat: Treat,
    taken: Arc<Mutex<Vec<(u64, u64)>>>,
    request_count: Arc<AtomicUsize>,
}

type Answered<T> = Result<Response<T>, Status>;
type BoxedStream<T> = Pin<Box<dyn Stream<Item = Result<T, Status>> + Send>>;

fn elsewhere() -> Status {
    Status::unimplemented("not asked here")
}

#[tonic::async_trait]
impl Meta for Member {
    type WatchStream = BoxedStream<wire::CatalogDelta>;
    type ReportStream = BoxedStream<wire::NodeOrder>;

    async fn propose(&self, request: Request<wire::ProposeRequest>) -> Answered<wire::ProposeResponse> {
        use wire::propose_response::Outcome;
        let request = request.into_inner();
        let number = self.request_count.fetch_add(1, Ordering::Relaxed);
        let treatment = (self.treat)(number);
        if matches!(treatment, Treatment::Answer | Treatment::Swallow | Treatment::Unknown) {
            self.taken.lock().push((request.producer, request.sequence));
        }
        let outcome = match treatment {
            Treatment::Answer | Treatment::AnswerLate => Outcome::Reply(CommandReply::Done.into()),
            Treatment::Swallow => std::future::pending().await,
            Treatment::Unknown => return Err(Rejection::OutcomeUnknown("no quorum".to_owned()).into()),
            Treatment::NotLeader => Outcome::NotLeader(wire::NotLeader::default()),
            Treatment::Unavailable => return Err(Rejection::Unavailable("starting".to_owned()).into()),
            Treatment::Reject => Outcome::Refusal(Rejection::catalog("42P07", "it exists").into()),
        };
        Ok(Response::new(wire::ProposeResponse { outcome: Some(outcome), version: 7 }))
    }

    async fn raft(&self, _: Request<wire::RaftRequest>) -> Answered<wire::RaftResponse> {
        Err(elsewhere())
    }

    async fn timestamp(&self, _: Request<wire::TimestampRequest>) -> Answered<wire::TimestampResponse> {
        let number = self.request_count.fetch_add(1, Ordering::Relaxed);
        let treatment = (self.treat)(number);
        if matches!(treatment, Treatment::AnswerLate) {
            tokio::time::sleep(CALL_TIMEOUT + SHORT).await;
        }

        let leads = matches!(treatment, Treatment::Answer | Treatment::AnswerLate);
        let not_leader = if leads { None } else { Some(wire::NotLeader::default()) };
        Ok(Response::new(wire::TimestampResponse { not_leader, ..Default::default() }))
    }

    async fn past(&self, _: Request<wire::PastRequest>) -> Answered<wire::PastResponse> {
        Err(elsewhere())
    }

    async fn watch(&self, _: Request<wire::WatchRequest>) -> Answered<Self::WatchStream> {
        Err(elsewhere())
    }

    async fn cut(&self, _: Request<wire::CutRequest>) -> Result<Response<wire::CutResponse>, Status> {
        Err(Status::unimplemented("cut"))
    }

    async fn lineage(&self, _: Request<wire::LineageRequest>) -> Answered<wire::LineageResponse> {
        Err(elsewhere())
    }

    async fn report(&self, _: Request<Streaming<wire::NodeReport>>) -> Answered<Self::ReportStream> {
        Err(elsewhere())
    }

    async fn init_cluster(&self, _: Request<wire::InitClusterRequest>) -> Answered<wire::InitClusterResponse> {
        Err(elsewhere())
    }

    async fn join(&self, _: Request<wire::JoinRequest>) -> Answered<wire::JoinResponse> {
        Err(elsewhere())
    }

    async fn leave(&self, _: Request<wire::LeaveRequest>) -> Answered<wire::LeaveResponse> {
        Err(elsewhere())
    }

    async fn status(&self, _: Request<wire::StatusRequest>) -> Answered<wire::StatusResponse> {
        Err(elsewhere())
    }
}

/// Proposes a command to a member that behaves like this. Also returns the proposals that the member took.
async fn propose(wait: Duration, treat: Treat) -> (Result<CommandReply, Rejection>, Vec<(u64, u64)>) {
    let member = Member { treat, taken: Arc::default(), request_count: Arc::default() };
    let channels = ChannelPool::new();
    let served = channels.listen_local(ADDRESS);
    let server = Server::builder().add_service(MetaServer::new(member.clone()));
    let server = tokio::spawn(server.serve_with_incoming(served));
    let client = MetaClient::new(channels, vec![ADDRESS.to_owned()]);
    let proposed = client.propose(MetaCommand::AllocateProducer, Instant::now() + wait).await;
    server.abort();
    let taken = member.taken.lock().clone();
    (proposed.map(|(reply, _)| reply), taken)
}

const SHORT: Duration = Duration::from_millis(300);
const LONG: Duration = Duration::from_secs(20);

#[tokio::test]
async fn lost_responses_leave_the_outcome_unknown() {
    let (proposed, taken) = propose(SHORT, |_| Treatment::Swallow).await;
    assert_matches!(proposed, Err(Rejection::OutcomeUnknown(_)));
    assert_eq!(proposed.unwrap_err().sqlstate(), "08007");
    assert_eq!(taken.len(), 1);
}

#[tokio::test]
async fn a_member_that_does_not_know_leaves_the_outcome_unknown() {
    let (proposed, taken) = propose(SHORT, |_| Treatment::Unknown).await;
    assert_matches!(proposed, Err(Rejection::OutcomeUnknown(_)));
    assert!(taken.len() > 1, "it is proposed again while there is time");
}

#[tokio::test]
async fn a_sent_proposal_stays_unknown_without_a_leader() {
    let treat = |number| if number == 0 { Treatment::Unknown } else { Treatment::NotLeader };
    let (proposed, _) = propose(SHORT, treat).await;
    assert_matches!(proposed, Err(Rejection::OutcomeUnknown(_)));
}

#[tokio::test]
async fn unaccepted_proposal_is_not_applied() {
    let treats: [Treat; 2] = [|_| Treatment::NotLeader, |_| Treatment::Unavailable];
    for treat in treats {
        let (proposed, taken) = propose(SHORT, treat).await;
        assert_matches!(proposed, Err(Rejection::Unavailable(_)));
        assert_eq!(proposed.unwrap_err().sqlstate(), "57P03");
        assert_eq!(taken, []);
    }
    // A socket that does not listen refuses connections, and keeps other tests off its port.
    let socket = tokio::net::TcpSocket::new_v4().unwrap();
    socket.bind(([127, 0, 0, 1], 0).into()).unwrap();
    let client = MetaClient::new(ChannelPool::new(), vec![socket.local_addr().unwrap().to_string()]);
    let proposed = client.propose(MetaCommand::AllocateProducer, Instant::now() + SHORT).await;
    assert_matches!(proposed, Err(Rejection::Unavailable(_)));
}

#[tokio::test]
async fn retry_reuses_the_proposal_id() {
    let treat = |number| match number {
        0 | 1 => Treatment::Unknown,
        2 => Treatment::NotLeader,
        _ => Treatment::Answer,
    };
    let (proposed, taken) = propose(LONG, treat).await;
    assert_eq!(proposed, Ok(CommandReply::Done));
    assert_eq!(taken.len(), 3);
    assert!(taken.iter().all(|identity| *identity == taken[0]), "{taken:?}");
}

#[tokio::test]
async fn a_rejection_is_final_despite_lost_answers() {
    let treat = |number| if number == 0 { Treatment::Unknown } else { Treatment::Reject };
    let (proposed, _) = propose(LONG, treat).await;
    assert_eq!(proposed.unwrap_err().sqlstate(), "42P07");
}

#[tokio::test]
async fn reelection_ends_the_watch_at_another_member() {
    let meta = MetaClient::new(ChannelPool::default(), Vec::new());
    meta.confirm("first".to_owned());
    let mut found = Box::pin(meta.wait_for_other_leader("second"));
    assert!(found.as_mut().now_or_never().is_none(), "an old answer tells nothing");
    meta.confirm("first".to_owned());
    assert!(found.now_or_never().is_some());
}

#[tokio::test]
async fn waiting_calls_share_their_search_for_a_successor() {
    let treat = |number| if number < 2 { Treatment::NotLeader } else { Treatment::Answer };
    let member = Member { treat, taken: Arc::default(), request_count: Arc::default() };
    let channels = ChannelPool::new();
    let served = channels.listen_local(ADDRESS);
    let server = Server::builder().add_service(MetaServer::new(member.clone()));
    let server = tokio::spawn(server.serve_with_incoming(served));
    let client = MetaClient::new(channels, vec![ADDRESS.to_owned()]);

    futures::future::join_all((0..100).map(|_| client.find_successor("silent"))).await;
    server.abort();

    assert_eq!(member.request_count.load(Ordering::Relaxed), 3);
    assert_eq!(client.pick_member().as_deref(), Some(ADDRESS));
}

#[tokio::test]
async fn a_leader_that_is_always_late_gives_timestamps() {
    let member = Member { treat: |_| Treatment::AnswerLate, taken: Arc::default(), request_count: Arc::default() };
    let channels = ChannelPool::new();
    let served = channels.listen_local(ADDRESS);
    let server = Server::builder().add_service(MetaServer::new(member));
    let server = tokio::spawn(server.serve_with_incoming(served));
    let client = MetaClient::new(channels, vec![ADDRESS.to_owned()]);

    let answer = client.timestamp(Instant::now() + LONG).await;
    server.abort();
    assert!(answer.is_ok(), "{answer:?}");
}
