//! Metrics in Prometheus' text format. A node has only the metrics of its roles.

use meridian_cluster::CatalogView;
use meridian_planner::archive_period;
use meridian_proto::TimeUs;
use meridian_proto::archive::last_replayed;
use meridian_proto::catalog::{Node, NodeState};
use meridian_proto::durations::{BOUNDS_US, DurationHistogram};
use meridian_proto::transfer::LAST_BACKUP;
use meridian_proto::wire::{self, TableUsage};
use meridian_store::{RequestEvent, StorePurpose};
use prometheus::TextEncoder;
use prometheus::proto::MetricType::{COUNTER, GAUGE, HISTOGRAM};
use prometheus::proto::{Bucket, Counter, Gauge, Histogram, LabelPair, Metric, MetricFamily, MetricType};

use super::figures::{AccessMetricValues, MetricValues};
use super::process::ProcessResources;
use crate::certificates::now_us;
use crate::version::BinaryVersion;

/// Content type of Prometheus' text format, version 0.0.4.
pub const CONTENT_TYPE: &str = prometheus::TEXT_FORMAT;

/// The classes of SQLSTATEs that are listed from the start. `increase` would miss the first error of a new series.
const USUAL_CLASSES: [&str; 10] = ["08", "22", "23", "28", "40", "42", "53", "57", "58", "XX"];

type AccessMetric = (&'static str, &'static str, fn(&AccessMetricValues) -> u64);
type PlacementMetric = (&'static str, &'static str, fn(&wire::PlacementStatus) -> u64);
type ShardMetric = (&'static str, &'static str, fn(&wire::ShardStatus) -> u64);
type Labels = Vec<(&'static str, String)>;

const ACCESS_COUNTERS: &[AccessMetric] = &[
    ("meridian_sql_connections_total", "SQL connections accepted.", |f| f.counters.connections.get()),
    ("meridian_sql_connections_refused_total", "SQL connections rejected.", |f| f.counters.connections_refused.get()),
    ("meridian_sql_statements_total", "SQL statements begun.", |f| f.counters.statements.get()),
    ("meridian_sql_rows_sent_total", "Rows sent to SQL clients.", |f| f.counters.rows_sent.get()),
    ("meridian_sql_rows_received_total", "Rows taken from SQL clients by COPY.", |f| f.counters.rows_copied.get()),
    ("meridian_sql_sent_bytes_total", "Bytes sent to SQL clients.", |f| f.counters.bytes_sent.get()),
    ("meridian_sql_received_bytes_total", "Bytes received from SQL clients.", |f| f.counters.bytes_received.get()),
    ("meridian_plan_cache_hits_total", "Queries that used a cached plan.", |f| f.plans.hits),
    ("meridian_plan_cache_misses_total", "Queries that found no cached plan.", |f| f.plans.misses),
];

const ACCESS_GAUGES: &[AccessMetric] = &[
    ("meridian_sql_connections", "SQL connections open.", |f| f.counters.connections_open.get()),
    ("meridian_plan_cache_plans", "Plans in the plan cache.", |f| f.plans.templates),
    ("meridian_plan_cache_bytes", "Memory of cached plans, estimated.", |f| f.plans.bytes),
    ("meridian_raft_term", "Term of the meta group.", |f| f.member.term),
    ("meridian_raft_applied_index", "Last entry of the meta group applied here.", |f| f.member.applied),
    ("meridian_raft_is_leader", "1 if this node leads the meta group.", |f| {
        u64::from(f.member.leader != 0 && f.member.leader == f.member.node)
    }),
    ("meridian_raft_is_short_of_space", "1 if the disk of this node's part of the meta group is full.", |f| {
        u64::from(f.is_short_of_space)
    }),
];

const PLACEMENT_GAUGES: &[PlacementMetric] = &[
    ("meridian_chunks_under_replicated", "Chunks with too few in-sync replicas up.", |p| p.under_replicated),
    ("meridian_chunks_unavailable", "Chunks without a live primary.", |p| p.unavailable),
    ("meridian_chunks_read_only", "Chunks below their table's min_in_sync_replicas.", |p| p.read_only),
    ("meridian_chunks_to_move", "Chunks with a move or repair that is not done.", |p| p.move_count),
    ("meridian_copies_damaged", "Damaged replicas with no intact replica to repair from.", |p| {
        p.damaged.iter().filter(|copy| !copy.is_in_tier).count() as u64
    }),
    ("meridian_tiered_chunks_damaged", "Chunks with a missing or damaged object in the tier.", |p| {
        p.damaged.iter().filter(|copy| copy.is_in_tier).count() as u64
    }),
];

const STORE_COUNTERS: &[(&str, &str, RequestEvent)] = &[
    ("meridian_store_requests_total", "Requests sent to S3, including retries.", RequestEvent::Attempt),
    ("meridian_store_retries_total", "Retries of requests to S3 that failed or hung.", RequestEvent::Retry),
    ("meridian_store_failures_total", "Requests to S3 or a directory that failed for good.", RequestEvent::Failure),
];

const SHARD_GAUGES: &[ShardMetric] = &[
    ("meridian_shard_chunks", "Chunks of the shard.", |s| s.chunks),
    ("meridian_shard_segments", "Segments of the shard.", |s| s.segments),
    ("meridian_shard_rows", "Rows of the shard, in memtables and segments.", |s| s.rows),
    ("meridian_shard_memtable_bytes", "Memory of the shard's memtables.", |s| s.memtable_bytes),
    ("meridian_shard_segment_bytes", "Size of the shard's segment files.", |s| s.segment_bytes),
    ("meridian_shard_tiered_bytes", "Size of the objects that the shard's chunks have in the tier.", |s| {
        s.tiered_bytes
    }),
    ("meridian_shard_wal_bytes", "Size of the shard's write-ahead log that is still needed.", |s| s.wal_bytes),
    ("meridian_shard_footer_bytes", "Memory of the footers of open segments.", |s| s.footer_bytes),
    ("meridian_shard_page_cache_bytes", "Memory of the shard's page cache.", |s| s.page_cache_bytes),
    ("meridian_shard_leaf_cache_bytes", "Memory of series directories and ends of series.", |s| s.leaf_cache_bytes),
    ("meridian_shard_scan_bytes", "Memory of rows that scans of the shard have decoded.", |s| s.scan_bytes),
];

const SHARD_COUNTERS: &[ShardMetric] = &[
    ("meridian_shard_page_cache_hits_total", "Pages that were found in the page cache.", |s| s.page_cache_hits),
    ("meridian_shard_page_cache_misses_total", "Pages that were not found in the page cache.", |s| s.page_cache_misses),
    ("meridian_shard_page_read_ahead_total", "Pages that scans have read ahead.", |s| s.page_read_ahead),
];

#[derive(Default)]
struct Families(Vec<MetricFamily>);

/// The complete response of `/metrics`.
pub fn render(figures: &MetricValues, has_quorum: bool, is_ready: bool) -> prometheus::Result<String> {
    let mut all = Families::default();
    let version = vec![("version", BinaryVersion::current().number.to_owned())];
    all.labelled(GAUGE, "meridian_build_info", "This binary's version; always 1.", [(version, 1)]);
    all.gauge(
        "meridian_has_quorum",
        "1 if this node reaches a meta leader with a quorum.",
        u8::from(has_quorum).into(),
    );
    all.gauge("meridian_is_ready", "1 if /health/ready?exclude=replicas would answer 200.", u8::from(is_ready).into());
    for (name, help, event) in STORE_COUNTERS {
        all.labelled(
            COUNTER,
            name,
            help,
            by("store", StorePurpose::ALL.map(|store| (store.name(), store.count(*event)))),
        );
    }
    figures.usage.process.iter().for_each(|process| all.add_process(process));
    figures.usage.gateway.iter().for_each(|gateway| all.add_gateway(gateway));
    figures.usage.data.iter().for_each(|data| all.add_data(data, &figures.shards));
    if let Some(catalog) = &figures.catalog {
        all.gauge(
            "meridian_catalog_version",
            "Version of the catalog that this node knows.",
            catalog.version().0 as f64,
        );
        if let Some(access) = &figures.access {
            all.add_access(access);
            all.add_catalog(catalog);
        }
    }
    TextEncoder::new().encode_to_string(&all.0)
}

impl Families {
    fn add_process(&mut self, process: &wire::ProcessUsage) {
        self.counter("process_cpu_seconds_total", "User and system CPU time.", process.cpu_us as f64 / 1e6);
        self.gauge("process_resident_memory_bytes", "Resident memory.", process.resident_bytes as f64);
        self.gauge("process_start_time_seconds", "Start of the process, since 1970.", process.started_us as f64 / 1e6);
        if let (Some(resources), Ok(files)) = (ProcessResources::read(), std::fs::read_dir("/proc/self/fd")) {
            self.gauge("process_threads", "Threads.", resources.threads as f64);
            self.gauge("process_open_fds", "Open files and sockets.", files.count() as f64);
        }
        self.gauge("meridian_disk_free_bytes", "Free space of the data directory.", process.disk_free_bytes as f64);
        self.gauge("meridian_disk_size_bytes", "Size of the data directory's disk.", process.disk_bytes as f64);
        let ends = process.certificate_ends_us.iter();
        let ends = ends.map(|(purpose, us)| (vec![("certificate", purpose.clone())], us.unsigned_abs() / 1_000_000));
        self.labelled(
            GAUGE,
            "meridian_certificate_expiry_timestamp_seconds",
            "End of a certificate, since 1970.",
            ends,
        );
    }

    fn add_gateway(&mut self, gateway: &wire::GatewayUsage) {
        self.histogram("meridian_sql_statement_duration_seconds", "Time of statements.", gateway.durations.as_ref());
        let rows = TableUsage::sum(&gateway.tables);
        let rows = by("change", [("insert", rows.inserted), ("update", rows.updated), ("delete", rows.deleted)]);
        self.labelled(COUNTER, "meridian_sql_rows_changed_total", "Rows that statements have changed.", rows);
    }

    fn add_access(&mut self, access: &AccessMetricValues) {
        ACCESS_COUNTERS.iter().for_each(|(name, help, value)| self.counter(name, help, value(access) as f64));
        ACCESS_GAUGES.iter().for_each(|(name, help, value)| self.gauge(name, help, value(access) as f64));
        if let Some(placement) = &access.placement {
            PLACEMENT_GAUGES.iter().for_each(|(name, help, value)| self.gauge(name, help, value(placement) as f64));
        }
        let (counters, mut errors) = (&access.counters, access.counters.errors());
        for class in USUAL_CLASSES {
            errors.entry(class.to_owned()).or_default();
        }
        let errors = by("class", errors);
        self.labelled(COUNTER, "meridian_sql_errors_total", "Errors sent to clients, by SQLSTATE class.", errors);
        let results = [&counters.ingest_accepted, &counters.ingest_rejected, &counters.ingest_failed]
            .map(|counter| counter.get());
        let results = by("result", ["accepted", "rejected", "failed"].into_iter().zip(results));
        self.labelled(COUNTER, "meridian_ingest_requests_total", "HTTP requests with points.", results);
    }

    fn add_catalog(&mut self, catalog: &CatalogView) {
        let nodes = catalog.nodes().map(|node| (labels_of(node), u64::from(node.state != NodeState::Dead)));
        self.labelled(GAUGE, "meridian_node_up", "1 unless the catalog counts the node as down.", nodes);
        let is_slow = |node: &Node| node.flags.is_slow && node.state == NodeState::Live;
        let nodes = catalog.data_nodes().map(|node| (labels_of(node), u64::from(is_slow(node))));
        self.labelled(GAUGE, "meridian_node_slow", "1 while the data node counts as slow.", nodes);
        let runs = by("job_id", catalog.jobs().map(|job| (job.id, job.history.runs)));
        self.labelled(COUNTER, "meridian_job_runs_total", "Runs of a job that have begun.", runs);
        let failures = by("job_id", catalog.jobs().map(|job| (job.id, job.history.failures_in_a_row.into())));
        self.labelled(GAUGE, "meridian_job_consecutive_failures", "Failed runs since a job's last success.", failures);
        let policy = catalog.jobs().find(|job| job.is_backup_policy()).map(|job| job.schedule.interval);
        let period_s = policy.map_or(0.0, |every| {
            (f64::from(every.months) * 30.0 + f64::from(every.days)) * 86400.0 + every.nanoseconds as f64 / 1e9
        });
        self.gauge("meridian_backup_period_seconds", "Period of the backup policy; 0 without one.", period_s);
        if let Some(us) = catalog.setting(LAST_BACKUP).and_then(|us| us.parse::<i64>().ok()) {
            let age_s = (now_us() - us).max(0) / 1_000_000;
            self.gauge("meridian_backup_age_seconds", "Age of the state in the last backup.", age_s as f64);
        }
        self.add_archive(catalog);
    }

    fn add_archive(&mut self, catalog: &CatalogView) {
        let age_s = |time: TimeUs| ((now_us() - time.0).max(0) / 1_000_000) as f64;
        // A copy has paused its policy by itself. It may have replaced its original, so its archive counts as behind.
        let is_held = meridian_backup::archive_hold(catalog).is_some();
        let policy =
            catalog.jobs().find(|job| job.is_backup_policy() && (job.is_scheduled || is_held) && !catalog.is_standby());
        let period_s = policy.and_then(|job| archive_period(job)).unwrap_or_default().as_secs_f64();
        self.gauge(
            "meridian_archive_period_seconds",
            "Time between two steps of the archive; 0 without one.",
            period_s,
        );
        let head = meridian_backup::restorable_head(catalog);
        let help = "Age of the state in the archive's last step; 0 if none can be restored.";
        self.gauge("meridian_archive_age_seconds", help, head.map_or(0.0, |head| age_s(head.time)));
        let help = "1 if the archive has the backup with which it begins, and so can be restored.";
        self.gauge("meridian_archive_restorable", help, f64::from(u8::from(head.is_some())));
        let has_hole = period_s > 0.0 && meridian_backup::archive_hole(catalog).is_some();
        let help = "1 if some times within the archive cannot be restored.";
        self.gauge("meridian_archive_has_hole", help, f64::from(u8::from(has_hole)));
        let replayed = last_replayed(|name| catalog.setting(name)).filter(|_| catalog.is_standby());
        let help = "Age of the state that a standby shows; 0 on any other cluster.";
        self.gauge("meridian_standby_lag_seconds", help, replayed.map_or(0.0, age_s));
    }

    fn add_data(&mut self, data: &wire::DataUsage, shards: &[wire::ShardStatus]) {
        let rows = TableUsage::sum(&data.tables);
        self.counter(
            "meridian_rows_written_total",
            "Rows written to chunks that the node leads.",
            rows.rows_written as f64,
        );
        self.counter("meridian_rows_read_total", "Rows that scans have read.", rows.rows_read as f64);
        self.histogram(
            "meridian_commit_duration_seconds",
            "Time until all in-sync replicas hold a commit.",
            data.commits.as_ref(),
        );
        self.histogram("meridian_wal_sync_duration_seconds", "Time to write and sync the log.", data.syncs.as_ref());
        self.gauge("meridian_replication_lag_records", "Largest replica lag in records.", data.lag_records as f64);
        for (kind, metrics) in [(GAUGE, SHARD_GAUGES), (COUNTER, SHARD_COUNTERS)] {
            for (name, help, value) in metrics {
                self.labelled(kind, name, help, by("shard", shards.iter().map(|report| (report.shard, value(report)))));
            }
        }
    }

    fn gauge(&mut self, name: &str, help: &str, value: f64) {
        self.add(GAUGE, name, help, vec![sample(GAUGE, Vec::new(), value)]);
    }

    fn counter(&mut self, name: &str, help: &str, value: f64) {
        self.add(COUNTER, name, help, vec![sample(COUNTER, Vec::new(), value)]);
    }

    fn labelled(&mut self, kind: MetricType, name: &str, help: &str, values: impl IntoIterator<Item = (Labels, u64)>) {
        self.add(
            kind,
            name,
            help,
            values.into_iter().map(|(labels, value)| sample(kind, labels, value as f64)).collect(),
        );
    }

    fn histogram(&mut self, name: &str, help: &str, durations: Option<&wire::Durations>) {
        let (durations, mut histogram, mut count) = (DurationHistogram::from(durations), Histogram::default(), 0);
        let buckets = BOUNDS_US.into_iter().zip(durations.counts).map(|(bound_us, more)| {
            count += more;
            let mut bucket = Bucket::default();
            bucket.set_upper_bound(bound_us as f64 / 1e6);
            bucket.set_cumulative_count(count);
            bucket
        });
        histogram.set_bucket(buckets.collect());
        histogram.set_sample_count(durations.count());
        histogram.set_sample_sum(durations.sum_us as f64 / 1e6);
        let mut metric = Metric::default();
        metric.set_histogram(histogram);
        self.add(HISTOGRAM, name, help, vec![metric]);
    }

    fn add(&mut self, kind: MetricType, name: &str, help: &str, metrics: Vec<Metric>) {
        // The encoder rejects a family without metrics.
        if metrics.is_empty() {
            return;
        }
        let mut family = MetricFamily::default();
        family.set_field_type(kind);
        family.set_name(name.to_owned());
        family.set_help(help.to_owned());
        family.set_metric(metrics);
        self.0.push(family);
    }
}

fn labels_of(node: &Node) -> Labels {
    vec![("node", node.name.clone()), ("node_id", node.id.to_string()), ("role", node.role.name().to_owned())]
}

fn by(label: &'static str, values: impl IntoIterator<Item = (impl ToString, u64)>) -> Vec<(Labels, u64)> {
    values.into_iter().map(|(key, value)| (vec![(label, key.to_string())], value)).collect()
}

fn sample(kind: MetricType, labels: Labels, value: f64) -> Metric {
    let pair = |(name, value): (&str, String)| {
        let mut pair = LabelPair::default();
        pair.set_name(name.to_owned());
        pair.set_value(value);
        pair
    };
    let mut metric = Metric::from_label(labels.into_iter().map(pair).collect());
    if kind == COUNTER {
        let mut counter = Counter::default();
        counter.set_value(value);
        metric.set_counter(counter);
    } else {
        let mut gauge = Gauge::default();
        gauge.set_value(value);
        metric.set_gauge(gauge);
    }
    metric
}
