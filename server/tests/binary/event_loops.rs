//! Machines on which io_uring cannot be used, and the key that chooses the shards' event loop.

use std::os::unix::fs::MetadataExt;
use std::os::unix::process::CommandExt;
use std::process::Command;

use nix::sys::resource::{Resource, setrlimit};
use tempfile::TempDir;

use crate::common::{NodeSpec, ServerNode, run};
use crate::disk::in_namespace;

/// Some of the calls that Docker's default profile forbids.
const FORBIDDEN_BY_DOCKER: [libc::c_long; 6] = [
    libc::SYS_io_uring_setup,
    libc::SYS_io_uring_enter,
    libc::SYS_io_uring_register,
    libc::SYS_unshare,
    libc::SYS_setns,
    libc::SYS_mount,
];

#[tokio::test]
async fn seccomp_filter_causes_fallback_with_a_hint() {
    let (_directory, mut node) = new_node("auto");
    let line = check_portable(&mut node, forbid_like_docker).await;
    assert!(line.contains("seccomp") || line.contains("io_uring_disabled"), "{line}");
    node.restart();
    check_rows(&node).await;
}

#[test]
fn a_node_that_demands_io_uring_does_not_start_without_it() {
    let (_directory, node) = new_node("io_uring");
    let output = run(forbid_like_docker(node.command()));
    assert_eq!(output.code, Some(1), "{output:?}");
    assert!(output.error_line().contains("io_uring cannot be used (Operation not permitted"), "{output:?}");
    assert!(!node.directory().exists(), "nothing is touched");
}

#[tokio::test]
async fn a_node_that_demands_the_portable_loop_never_calls_io_uring() {
    let (_directory, mut node) = new_node("portable");
    let kill = |command| filtered(command, &[(libc::SYS_io_uring_setup, None)], libc::SECCOMP_RET_KILL_PROCESS);
    let line = check_portable(&mut node, kill).await;
    assert!(line.contains("by `data.event_loop`"), "{line}");
}

#[tokio::test]
async fn a_ring_that_fails_after_a_good_probe_does_not_stop_a_start() {
    // The node's probe has 4 entries, glommio's own probe 2, and a shard's ring 128.
    for entries in [2, 128] {
        let (_directory, mut node) = new_node("auto");
        let exhaust = |command| filtered(command, &[(libc::SYS_io_uring_setup, Some(entries))], failure(libc::ENOMEM));
        let line = check_portable(&mut node, exhaust).await;
        assert!(line.contains("2 of 2 shards"), "{line}");
    }
}

#[tokio::test]
async fn little_lockable_memory_does_not_stop_a_start() {
    let (_directory, mut node) = new_node("auto");
    let limit = |mut command: Command| {
        // SAFETY: one system call between fork and exec.
        unsafe { command.pre_exec(|| Ok(setrlimit(Resource::RLIMIT_MEMLOCK, 64 << 10, 64 << 10)?)) };
        command
    };
    let line = check_portable(&mut node, limit).await;
    // A machine without any io_uring gives that as the reason.
    assert!(line.contains("memlock") || meridian_datanode::probe_io_uring().is_err(), "{line}");
}

#[tokio::test]
#[ignore = "second suite: needs unshare and mount"]
async fn node_starts_without_direct_io_or_disk_size() {
    let (directory, mut node) = new_node("auto");
    let mount = format!("mount -t ramfs none {}", directory.path().display());
    let line = check_portable(&mut node, |command| in_namespace(&command, &mount)).await;
    assert!(line.contains("has no O_DIRECT"), "{line}");
}

#[tokio::test]
#[ignore = "second suite: needs unshare and mount"]
async fn a_partition_as_device_zero_does_not_stop_a_start() {
    let (directory, mut node) = new_node("auto");
    let device = format!("/sys/dev/block/{}:0", nix::sys::stat::major(directory.path().metadata().unwrap().dev()));
    let imitate = format!("mount -t tmpfs none /sys/dev/block && mkdir {device}");
    let line = check_portable(&mut node, |command| in_namespace(&command, &imitate)).await;
    assert!(line.contains(&format!("{device} is a partition")), "{line}");
}

#[tokio::test]
#[ignore = "second suite: needs unshare and mount"]
async fn cpu_quota_sets_shard_count_only_at_first_start() {
    // The files of a quota of one core, in both versions of cgroups.
    let imitate = "mount -t tmpfs none /sys/fs/cgroup && cd /sys/fs/cgroup && mkdir cpu && \
        echo cpu > cgroup.controllers && echo 100000 100000 > cpu.max && echo 100000 > cpu/cpu.cfs_quota_us && \
        echo 100000 > cpu/cpu.cfs_period_us && set -- unshare --cgroup \"$@\"";
    let run_with_quota = |node: &mut ServerNode| {
        node.spec_mut().flags.clear();
        node.run_command(in_namespace(&node.command(), imitate));
        node.wait_ready();
    };
    let (_directory, mut new) = new_node("auto");
    run_with_quota(&mut new);
    assert_eq!(["data/shard-0", "data/shard-1"].map(|shard| new.directory().join(shard).exists()), [true, false]);

    let mut used = ServerNode::start_with(&["--shards=3"]);
    load_rows(&used).await;
    used.kill();
    run_with_quota(&mut used);
    check_rows(&used).await;
}

#[tokio::test]
#[ignore = "second suite: needs io_uring, unshare and mount"]
async fn shards_run_on_io_uring_also_where_they_cannot_be_pinned() {
    let restrictions: [fn(Command) -> Command; 3] = [
        |command| command,
        |command| in_namespace(&command, "mount -t tmpfs none /sys/devices/system/cpu"),
        |command| filtered(command, &[(libc::SYS_sched_setaffinity, None)], failure(libc::EPERM)),
    ];
    for restrict in restrictions {
        let (_directory, mut node) = new_node("auto");
        // Shards are pinned if there is one for each core.
        node.spec_mut().flags.retain(|flag| !flag.starts_with("--shards"));
        node.run_command(restrict(node.command()));
        node.wait_ready();
        load_rows(&node).await;
        check_rows(&node).await;
        node.assert_no_panic();
        assert!(node.log().contains("run on io_uring"), "{}", node.log());
    }
}

fn new_node(event_loop: &str) -> (TempDir, ServerNode) {
    let directory = tempfile::tempdir().unwrap();
    let flags = ["--shards=2", "--set=data.wal_file=1MiB", &format!("--set=data.event_loop={event_loop}")]
        .map(str::to_owned)
        .to_vec();
    let data_dir = directory.path().join("data");
    (
        directory,
        ServerNode::new(NodeSpec { role: "all", name: "n1".to_owned(), directory: data_dir, join: Vec::new(), flags }),
    )
}

/// Starts the node with a restriction, and uses it. Returns the only line of its log that names the portable loop.
async fn check_portable(node: &mut ServerNode, restrict: impl FnOnce(Command) -> Command) -> String {
    node.run_command(restrict(node.command()));
    node.wait_ready();
    load_rows(node).await;
    check_rows(node).await;
    node.assert_no_panic();
    let log = node.log();
    let lines: Vec<_> = log.lines().filter(|line| line.contains("portable event loop")).collect();
    assert_eq!(lines.len(), 1, "{log}");
    lines[0].to_owned()
}

/// Leaves half of the rows in segments, and half in the log.
async fn load_rows(node: &ServerNode) {
    let sql = node.connect().await;
    sql.run("CREATE TABLE t (time int NOT NULL, device int); SELECT create_hypertable('t', 'time', 'device', 4)").await;
    sql.run("ALTER TABLE t SET (timescaledb.compress)").await;
    sql.run("INSERT INTO t SELECT n, n % 10 FROM generate_series(1, 1000) n").await;
    sql.run("SELECT compress_chunk(c) FROM show_chunks('t') c").await;
    sql.run("INSERT INTO t SELECT n, n % 10 FROM generate_series(1001, 2000) n").await;
}

async fn check_rows(node: &ServerNode) {
    assert_eq!(node.connect().await.one("SELECT sum(time + device) FROM t").await, "2010000");
}

fn forbid_like_docker(command: Command) -> Command {
    filtered(command, &FORBIDDEN_BY_DOCKER.map(|call| (call, None)), failure(libc::EPERM))
}

fn failure(errno: libc::c_int) -> u32 {
    libc::SECCOMP_RET_ERRNO | errno.cast_unsigned()
}

/// Adds a seccomp filter that answers these calls by `action`. A call with a value matches only that first argument.
fn filtered(mut command: Command, calls: &[(libc::c_long, Option<u32>)], action: u32) -> Command {
    let load = |offset| libc::sock_filter { code: 0x20, jt: 0, jf: 0, k: offset };
    let skip_unless = |value, count| libc::sock_filter { code: 0x15, jt: 0, jf: count, k: value };
    let answer = |action| libc::sock_filter { code: 0x06, jt: 0, jf: 0, k: action };
    let (load_number, load_argument, mut filter) = (load(0), load(16), Vec::new());
    for &(call, argument) in calls {
        filter.extend(argument.into_iter().flat_map(|value| [load_argument, skip_unless(value, 3)]));
        filter.extend([load_number, skip_unless(call as u32, 1), answer(action)]);
    }
    filter.push(answer(libc::SECCOMP_RET_ALLOW));
    let install = move || {
        nix::sys::prctl::set_no_new_privs()?;
        let program = libc::sock_fprog { len: filter.len() as u16, filter: filter.as_mut_ptr() };
        // SAFETY: the kernel copies the program.
        let result = unsafe { libc::prctl(libc::PR_SET_SECCOMP, libc::SECCOMP_MODE_FILTER, &raw const program) };
        if result == 0 { Ok(()) } else { Err(std::io::Error::last_os_error()) }
    };
    // SAFETY: two system calls between fork and exec, on memory that lives in the closure.
    unsafe { command.pre_exec(install) };
    command
}
