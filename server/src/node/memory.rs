//! The last guard of a node's memory. A thread compares the process's real size with the limit, and ends the largest
//! statements before the kernel ends the process.

use std::fs::File;
use std::os::unix::fs::FileExt;
use std::ptr::null_mut;
use std::time::{Duration, Instant};

use meridian_datanode::identity::DataDirectory;
use meridian_planner::{MemoryAccount, end_largest};
use nix::unistd::{SysconfVar, sysconf};

use super::data_directory::LockedDataDirectory;
use crate::config::{NodeBudgets, NodeConfig};
use crate::failure::CommandFailure;

/// Statements are ended when less than 1 / this part of the limit is free. They need that room until they notice.
const MARGIN_PART: usize = 8;
/// Smallest statement that is ended. Smaller ones free next to nothing, and an operator needs them to look into it.
const STATEMENT_BYTES_MIN: usize = 2 << 20;
/// The next check comes before statements can use up the free memory at this speed.
const GROWTH_BYTES_PER_MS: usize = 4 << 20;
const PAUSE_MIN: Duration = Duration::from_millis(5);
const PAUSE_MAX: Duration = Duration::from_millis(500);
/// Time for which the memory of an ended statement counts as free. After that, the next statement is ended.
const RELEASE_WAIT: Duration = Duration::from_secs(2);
const WARNING_PAUSE: Duration = Duration::from_secs(60);

/// Derives the node's budgets, and logs their sum.
pub fn budgets(config: &NodeConfig, directory: &LockedDataDirectory) -> NodeBudgets {
    let shard_count = if config.role.has_data() { shard_count(config, directory) } else { 0 };
    let (limit, budgets) = (config.memory.limit, config.memory.budgets(config.role.has_access(), shard_count));
    tracing::info!(
        statements_mib = budgets.statements >> 20,
        messages_mib = budgets.messages >> 20,
        series_cache_mib = budgets.series_cache >> 20,
        shards = shard_count,
        memtable_mib = budgets.memtable >> 20,
        scans_mib = budgets.scans >> 20,
        deletions_mib = budgets.tombstones >> 20,
        rewrites_mib = budgets.rewrites >> 20,
        page_cache_mib = budgets.page_cache >> 20,
        "memory budgets add up to {} MiB of {} MiB ({})",
        budgets.sum() >> 20,
        limit.bytes >> 20,
        limit.source
    );
    if budgets.sum() > limit.bytes {
        tracing::warn!(
            "memory budgets exceed the limit: lower `sql.memory`, `data.shards` or the budgets of shards, or give the \
             node more memory"
        );
    }
    budgets
}

/// A directory that was used before keeps its number of shards. One that cannot be read fails the start later.
fn shard_count(config: &NodeConfig, directory: &LockedDataDirectory) -> usize {
    let used = Some(directory.data()).filter(|data| data.exists());
    let identity =
        used.and_then(|data| DataDirectory::lock(&data).and_then(|directory| directory.read()).ok().flatten());
    match identity.map_or(config.shards, |identity| identity.shards) {
        0 => std::thread::available_parallelism().map_or(1, usize::from),
        shards => usize::from(shards),
    }
}

/// Starts the guard, which runs until the process ends. It has a thread of its own, since statements may block all
/// others.
pub fn start_guard(limit_bytes: usize) -> Result<(), CommandFailure> {
    let Ok(sizes) = File::open("/proc/self/statm") else {
        tracing::warn!("the node's memory is not watched: /proc/self/statm cannot be read");
        return Ok(());
    };
    let guard = Guard { sizes, bytes_max: limit_bytes - limit_bytes / MARGIN_PART, ended: Vec::new(), warned: None };
    let started = std::thread::Builder::new().name("memory".to_owned()).spawn(move || guard.run());
    started.map(drop).map_err(|error| CommandFailure::failed(format!("could not start: {error}")))
}

struct Guard {
    sizes: File,
    bytes_max: usize,
    /// Accounts of the statements that were ended lately, with the time.
    ended: Vec<(MemoryAccount, Instant)>,
    warned: Option<Instant>,
}

impl Guard {
    fn run(mut self) {
        loop {
            let free_bytes = self.bytes_max.saturating_sub(self.process_bytes());
            if free_bytes == 0 {
                self.make_room();
            }
            let pause = Duration::from_millis((free_bytes / GROWTH_BYTES_PER_MS) as u64);
            std::thread::sleep(pause.clamp(PAUSE_MIN, PAUSE_MAX));
        }
    }

    fn make_room(&mut self) {
        self.ended.retain(|(_, at)| at.elapsed() < RELEASE_WAIT);
        // Summed before the purge: memory that is freed in between must not count as held by others.
        let leaving: usize = self.ended.iter().map(|(account, _)| account.bytes()).sum();
        return_free_pages();
        let bytes = self.process_bytes();
        if bytes.saturating_sub(leaving) < self.bytes_max {
            return;
        }
        let process_mib = bytes >> 20;
        if let Some(account) = end_largest(STATEMENT_BYTES_MIN) {
            let statement_mib = account.bytes() >> 20;
            tracing::warn!(process_mib, statement_mib, "memory is at its limit; ended the largest statement");
            self.ended.push((account, Instant::now()));
        } else if self.warned.is_none_or(|at| at.elapsed() >= WARNING_PAUSE) {
            tracing::warn!(process_mib, "memory is at its limit, and no running statement holds much of it");
            self.warned = Some(Instant::now());
        }
    }

    /// The resident memory without pages of files, which the kernel can drop (`proc_pid_statm(5)`).
    fn process_bytes(&self) -> usize {
        let mut text = [0; 256];
        let length = self.sizes.read_at(&mut text, 0).unwrap_or(0);
        let mut pages = str::from_utf8(&text[..length]).unwrap_or("").split(' ').skip(1).map(str::parse::<usize>);
        let (Some(Ok(resident)), Some(Ok(of_files))) = (pages.next(), pages.next()) else { return 0 };
        let page_bytes = sysconf(SysconfVar::PAGE_SIZE).ok().flatten().unwrap_or(0);
        resident.saturating_sub(of_files) * usize::try_from(page_bytes).unwrap_or(0)
    }
}

/// Returns freed memory to the system at once. jemalloc would keep it for a second. 4096 stands for all arenas.
fn return_free_pages() {
    // SAFETY: the name is a C string, and this control neither reads nor writes a value.
    unsafe { tikv_jemalloc_sys::mallctl(c"arena.4096.purge".as_ptr(), null_mut(), null_mut(), null_mut(), 0) };
}
