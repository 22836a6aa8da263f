//! Counts the serial round trips between nodes of the requests in `round_trips.txt`, so that none comes back.

use std::fmt::Write as _;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::FutureExt;
use futures::future::BoxFuture;

use crate::common::{
    HopCount, HttpSender, LockstepRelay, NodeSpec, PATIENCE, ServerNode, SqlClient, meridian, read_document,
};

const SLOTS: usize = 4;
/// Devices that have a row in each slot.
const DEVICES: usize = 16;
/// The start of the first period of points, in Unix time, and the distance between two of them.
const FIRST_SECOND: usize = 1_578_009_600;
const PERIOD_SECONDS: usize = 7 * 86_400;

/// Runs before the first count. The third one finds a cached plan.
const WARM_UP_RUNS: usize = 3;
/// Counts after which a request that was never within its limit has failed. Each may be too high by chance.
const COUNTS_MAX: u32 = 12;
/// Time by which the steps of each further count are longer.
const DWELL_STEP: Duration = Duration::from_millis(4);

/// Duration from which the nodes' own timers add round trips to a request: a buffer is flushed, or locks are confirmed.
const TIMERS_FROM: Duration = Duration::from_millis(100);
/// The hops that those timers may add.
const TIMER_HOPS_MAX: u32 = 4;

/// The shards' disk work then runs in threads, where the relay sees it. A busy machine must not cause a failover.
const FLAGS: [&str; 2] = ["--set=data.event_loop=portable", "--set=cluster.dead_after=60s"];

#[test]
#[ignore = "second suite: the nodes must come to rest, so it needs idle cores"]
fn everyday_requests_stay_within_their_round_trips() {
    check_limits(4, 0);
}

#[test]
#[ignore = "second suite: needs idle cores, and creates two thousand chunks"]
fn round_trips_do_not_grow_with_the_chunks() {
    check_limits(512, 1);
}

fn check_limits(chunk_count: usize, column: usize) {
    let mut cluster = RelayedCluster::start(chunk_count);
    let mut exceeded = String::new();
    for line in read_document("server/tests/binary/round_trips.txt").lines() {
        if line.is_empty() || line.starts_with("--") {
            continue;
        }

        let words: Vec<&str> = line.split_whitespace().collect();
        let limit: u32 = words[column].parse().expect("a limit");
        let hops = cluster.count_hops(words[2], &words[3..].join(" "), limit * 2);
        println!("{:4.1} round trips with {chunk_count} chunks: {line}", f64::from(hops) / 2.0);
        if hops > limit * 2 {
            writeln!(exceeded, "{hops} hops, two for each round trip: {line}").unwrap();
        }
    }

    assert!(exceeded.is_empty(), "with {chunk_count} chunks:\n{exceeded}");
    cluster.nodes.iter().for_each(ServerNode::assert_no_panic);
}

/// Three voters, a learner and two data nodes, which reach one another only through the relay.
struct RelayedCluster {
    nodes: Vec<ServerNode>,
    /// A session at each access node.
    sessions: Vec<Arc<SqlClient>>,
    relay: LockstepRelay,
    periods: usize,
    step: usize,
    directory: tempfile::TempDir,
}

impl RelayedCluster {
    fn start(chunk_count: usize) -> Self {
        let mut cluster = Self {
            nodes: Vec::new(),
            sessions: Vec::new(),
            relay: LockstepRelay::start(),
            periods: chunk_count / SLOTS,
            step: 0,
            directory: tempfile::tempdir().unwrap(),
        };
        cluster.start_nodes();
        for node in &cluster.nodes[..4] {
            cluster.sessions.push(Arc::new(cluster.relay.run(node.connect())));
        }

        let sql = &cluster.sessions[0];
        cluster.relay.run(async {
            sql.run("CREATE TABLE numbered (id bigserial PRIMARY KEY, value int)").await;
            sql.run("CREATE TABLE readings (time timestamptz, device text, value int, PRIMARY KEY (device, time))")
                .await;
            sql.run(&format!("SELECT create_hypertable('readings', 'time', 'device', {SLOTS})")).await;
            sql.run(&format!("INSERT INTO readings VALUES {}", cluster.rows_at(0))).await;
            assert_eq!(sql.one("SELECT count(*) FROM show_chunks('readings')").await, chunk_count.to_string());
        });
        cluster
    }

    fn start_nodes(&mut self) {
        let mut join = Vec::new();
        for (number, role) in ["access", "access", "access", "access", "data", "data"].into_iter().enumerate() {
            let name = format!("n{number}");
            let directory = self.directory.path().join(&name);
            let flags = FLAGS.map(str::to_owned).to_vec();
            let mut node = ServerNode::new(NodeSpec { role, name, directory, join: join.clone(), flags });

            let address = self.relay.add(node.cluster_address());
            node.spec_mut().flags.push(format!("--set=cluster.advertise={address}"));
            if role == "data" {
                node.spec_mut().flags.push("--shards=1".to_owned());
            }
            node.run();

            if number == 0 {
                let created = meridian(&["cluster", "init", "--cluster", &address, "--replication-factor", "2"]);
                assert_eq!(created.code, Some(0), "{created:?}");
                join.push(address);
            }
            self.nodes.push(node);
        }
        self.nodes.iter_mut().for_each(ServerNode::wait_ready);
    }

    /// The least number of hops that the request has taken. Counting ends as soon as that is within the limit.
    fn count_hops(&mut self, way: &str, request: &str, limit: u32) -> u32 {
        let mut node = self.find_node(way);
        for _ in 0..WARM_UP_RUNS {
            let action = self.prepare(way, request, node);
            self.relay.run(action);
        }

        let mut counts: Vec<HopCount> = Vec::new();
        for number in 0..COUNTS_MAX {
            let action = self.prepare(way, request, node);
            let processes = self.nodes.iter().map(ServerNode::process_id).collect();
            let Some(count) = self.relay.count(processes, DWELL_STEP * number, action) else {
                self.relay.run(self.sessions[node].run("ROLLBACK"));
                node = self.find_node(way);
                continue;
            };
            if count.at_rest + count.forced <= limit {
                return count.at_rest + count.forced;
            }
            counts.push(count);
            node = self.find_node(way);
        }

        // Nodes that hardly ever come to rest allow only a lower bound.
        let exact_count = counts.iter().filter(|count| count.forced == 0).count();
        let forced_weight = u32::from(exact_count * 2 > counts.len());
        let least = counts.iter().map(|count| count.at_rest + count.forced * forced_weight).min().expect("a count");

        let is_busy = counts.iter().all(|count| count.duration >= TIMERS_FROM);
        if is_busy { least.saturating_sub(TIMER_HOPS_MAX) } else { least }
    }

    /// The position of the access node that takes requests of this kind. The leader may change on a busy machine.
    fn find_node(&self, way: &str) -> usize {
        let deadline = Instant::now() + PATIENCE;
        loop {
            let status =
                meridian(&["cluster", "status", "--json", "--cluster", &self.nodes[0].cluster_address()]).json();
            let members = status["members"].as_array().expect("members");
            let fits = |member: &&serde_json::Value| match way {
                "leader" => member["node_id"] == status["leader"],
                "learner" => member["voter"] == false,
                _ => member["voter"] == true && member["node_id"] != status["leader"],
            };

            let has_voters = members.iter().filter(|member| member["voter"] == true).count() == 3;
            if let Some(member) = members.iter().find(fits).filter(|_| has_voters) {
                let address = member["address"].as_str().expect("an address");
                return self.relay.position_of(address);
            }
            assert!(Instant::now() < deadline, "no node for {way}: {status:#}");
        }
    }

    /// The next run of a request. All that is not to be counted happens here.
    fn prepare(&mut self, way: &str, request: &str, node: usize) -> BoxFuture<'static, ()> {
        self.step += 1;
        // Rows of the first hour are those that all runs share.
        let second = 3600 + self.step;
        let sql = Arc::clone(&self.sessions[node]);

        match way {
            "lines" | "repeated" | "changed" => {
                let second = if way == "lines" { second } else { 0 };
                let value = if way == "changed" { self.step } else { 0 };
                let body = self.lines(request.parse().expect("a number of tables"), second, value);
                self.prepare_post(node, "/write?precision=s".to_owned(), "", body.into_bytes())
            }
            "remote" => {
                let path = format!("/api/v1/write?table={request}");
                self.prepare_post(node, path, "Content-Encoding: snappy\r\n", self.samples(second))
            }
            "prepared" => {
                let statement = self.relay.run(sql.client.prepare(request)).unwrap();
                async move { _ = sql.client.execute(&statement, &[&time_of(0, second)]).await.unwrap() }.boxed()
            }
            _ => {
                let text = request
                    .replace("{rows}", &self.rows_at(second))
                    .replace("{stored}", &self.rows_at(0))
                    .replace("{row}", &format!("('{}', 'd1', 0)", time_of(0, second)))
                    .replace("{step}", &self.step.to_string());
                async move {
                    for statement in text.split(" ;; ") {
                        sql.run(statement).await;
                    }
                }
                .boxed()
            }
        }
    }

    /// A request on a connection that has logged in.
    fn prepare_post(&self, node: usize, path: String, headers: &'static str, body: Vec<u8>) -> BoxFuture<'static, ()> {
        let mut sender = self.relay.run(HttpSender::connect(&self.nodes[node].grpc_address()));
        assert_eq!(self.relay.run(sender.post("/write", "", b"")).0, 204);

        async move {
            let (status, answer) = sender.post(&path, headers, &body).await;
            assert_eq!(status, 204, "{answer}");
        }
        .boxed()
    }

    fn rows_at(&self, second: usize) -> String {
        let mut rows = Vec::new();
        for period in 0..self.periods {
            rows.extend((0..DEVICES).map(|device| format!("('{}', 'd{device}', 0)", time_of(period, second))));
        }
        rows.join(", ")
    }

    /// The tables share the periods, so that any request has about the same number of chunks.
    fn lines(&self, table_count: usize, second: usize, value: usize) -> String {
        let mut lines = String::new();
        for table in 0..table_count {
            for (time, series) in points(self.periods.div_ceil(table_count), second) {
                writeln!(lines, "m{table_count}_{table},host=h{series} used={value} {time}").unwrap();
            }
        }
        lines
    }

    /// A request of Prometheus's remote write, in Snappy's format without compression.
    fn samples(&self, second: usize) -> Vec<u8> {
        let mut request = Vec::new();
        for (time, series) in points(self.periods, second) {
            let label = [field(1, b"__name__"), field(2, format!("metric_{series}").as_bytes())].concat();
            let sample = [&[0x09][..], &1.5_f64.to_le_bytes(), &[0x10], &varint(time * 1000)].concat();
            request.extend(field(1, &[field(1, &label), field(2, &sample)].concat()));
        }

        let mut body = varint(request.len());
        for literal in request.chunks(60) {
            body.push((literal.len() as u8 - 1) << 2);
            body.extend(literal);
        }
        body
    }
}

/// A time of day, on a day of another month for each period.
fn time_of(period: usize, second: usize) -> String {
    let day = format!("{}-{:02}-03", 2020 + period / 12, period % 12 + 1);
    format!("{day} {:02}:{:02}:{:02}+00", second / 3600, second / 60 % 60, second % 60)
}

/// The Unix times and series of as many points in each period as a table of SQL has slots.
fn points(periods: usize, second: usize) -> impl Iterator<Item = (usize, usize)> {
    let times = (0..periods).map(move |period| FIRST_SECOND + period * PERIOD_SECONDS + second);
    times.flat_map(|time| (0..SLOTS).map(move |series| (time, series)))
}

/// A field of a protobuf message that has a length.
fn field(number: u8, contents: &[u8]) -> Vec<u8> {
    [&[number << 3 | 2][..], &varint(contents.len()), contents].concat()
}

fn varint(mut number: usize) -> Vec<u8> {
    let mut bytes = Vec::new();
    while number >= 0x80 {
        bytes.push(number as u8 | 0x80);
        number >>= 7;
    }
    bytes.push(number as u8);
    bytes
}
