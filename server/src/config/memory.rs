//! The memory that a node may use, and the budgets that follow from it.

use std::path::{Path, PathBuf};

use super::layers::{ConfigOrigin, LayeredConfig};

/// The limit where the machine's memory cannot be read.
const UNKNOWN_BYTES: usize = 4 << 30;
/// Least that a default budget shrinks to. A shard needs room for a few batches and pages.
const BUDGET_BYTES_MIN: usize = 8 << 20;

/// The least of the machine's memory, the limits of the process's cgroups, and `node.memory`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MemoryLimit {
    pub bytes: usize,
    pub source: &'static str,
}

/// The memory keys as they were set.
#[derive(Clone, Debug)]
pub struct MemoryKeys {
    pub limit: MemoryLimit,
    statements: Key,
    messages: Key,
    tombstones: Key,
    /// Memtable, scans, rewrites and page cache of one shard.
    shard: [Key; 4],
}

#[derive(Clone, Copy, Debug)]
struct Key {
    bytes: usize,
    is_default: bool,
}

/// The budgets of a node, in bytes. Those of a role that the node lacks are 0.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct NodeBudgets {
    pub statements: usize,
    pub messages: usize,
    pub series_cache: usize,
    pub shard_count: usize,
    pub memtable: usize,
    pub scans: usize,
    pub rewrites: usize,
    pub page_cache: usize,
    pub tombstones: usize,
}

impl MemoryKeys {
    pub(super) fn read(settings: &LayeredConfig) -> Self {
        let key = |name: &str| Key {
            bytes: usize::try_from(settings.count(name)).unwrap_or(usize::MAX),
            is_default: matches!(settings.origin(name), ConfigOrigin::Default),
        };
        Self {
            limit: MemoryLimit::find(Path::new("/"), key("node.memory").bytes),
            statements: key("sql.memory"),
            messages: key("sql.message_memory"),
            tombstones: key("data.deletion_memory"),
            shard: ["data.memtable", "data.scan_memory", "data.rewrite_memory", "data.page_cache"].map(key),
        }
    }

    /// Shrinks the defaults until all budgets take at most three quarters of the limit. The rest is for connections,
    /// the catalog and the allocator.
    pub fn budgets(&self, has_access: bool, shard_count: usize) -> NodeBudgets {
        let limit = self.limit.bytes;
        let mut budgets = NodeBudgets { shard_count, ..NodeBudgets::default() };
        // A data node needs this memory only for shuffles.
        let statements = if has_access { limit / 4 } else { limit / 8 };
        budgets.statements = if self.statements.bytes == 0 { statements } else { self.statements.bytes };
        if has_access {
            budgets.messages = self.messages.at_most(limit / 16);
            budgets.series_cache = limit / 32;
        }
        if let Some(share) = (limit / 8).checked_div(shard_count) {
            budgets.tombstones = if self.tombstones.bytes == 0 { share } else { self.tombstones.bytes };
        }
        let room = (limit / 4 * 3).saturating_sub(budgets.sum());
        if let Some(room) = room.checked_div(shard_count) {
            // Scans count twice: for what they decode, and for what they compute.
            let [memtable, scans, rewrites, page_cache] = self.shard;
            let all = [memtable, scans, scans, rewrites, page_cache];
            let sum = |is_default: bool| {
                all.iter()
                    .filter(|key| key.is_default == is_default)
                    .map(|key| key.bytes)
                    .fold(0, usize::saturating_add)
            };
            let (room_mib, wanted_mib) = (room.saturating_sub(sum(false)) >> 20, (sum(true) >> 20).max(1));
            [budgets.memtable, budgets.scans, budgets.rewrites, budgets.page_cache] =
                self.shard.map(|key| key.at_most((key.bytes / wanted_mib).saturating_mul(room_mib)));
            // Reads bypass the kernel's cache, so memory that no budget takes would stay unused.
            if page_cache.is_default {
                budgets.page_cache += (limit / 4 * 3).saturating_sub(budgets.sum()) / 2 / shard_count;
            }
        }
        budgets
    }
}

impl Key {
    fn at_most(self, share: usize) -> usize {
        if self.is_default { self.bytes.min(share.max(BUDGET_BYTES_MIN)) } else { self.bytes }
    }
}

impl NodeBudgets {
    /// The memory that the node holds when all budgets are used up.
    pub fn sum(&self) -> usize {
        let shard = [self.memtable, self.scans, self.scans, self.rewrites, self.page_cache, self.tombstones];
        let shards = shard.into_iter().fold(0, usize::saturating_add).saturating_mul(self.shard_count);
        let built_strings = meridian_planner::context::string_bytes_max(self.statements);
        [self.statements, built_strings, self.messages, self.series_cache]
            .into_iter()
            .fold(shards, usize::saturating_add)
    }
}

impl MemoryLimit {
    /// `root` is the root of the file system; `configured` is 0 for no limit.
    fn find(root: &Path, configured: usize) -> Self {
        let machine = Self { bytes: machine_bytes(root).unwrap_or(UNKNOWN_BYTES), source: "machine" };
        let others = [(cgroup_bytes(root), "cgroup"), (Some(configured).filter(|bytes| *bytes > 0), "node.memory")];
        let others = others.into_iter().filter_map(|(bytes, source)| Some(Self { bytes: bytes?, source }));
        others.fold(machine, |least, other| if other.bytes < least.bytes { other } else { least })
    }
}

fn machine_bytes(root: &Path) -> Option<usize> {
    let text = std::fs::read_to_string(root.join("proc/meminfo")).ok()?;
    let line = text.lines().find(|line| line.starts_with("MemTotal:"))?;
    Some(line.split_whitespace().nth(1)?.parse::<usize>().ok()? * 1024)
}

/// The least limit of the process's cgroup and of all groups above it, in version 1 or 2 (`cgroups(7)`).
fn cgroup_bytes(root: &Path) -> Option<usize> {
    let groups = std::fs::read_to_string(root.join("proc/self/cgroup")).ok()?;
    let mounts = std::fs::read_to_string(root.join("proc/self/mountinfo")).ok()?;
    let files = mounts.lines().filter_map(|mount| limit_files(root, mount, &groups)).flatten();
    // A group without a limit has `max`, or a number beyond every machine.
    let texts: Vec<String> = files.filter_map(|file| std::fs::read_to_string(file).ok()).collect();
    let number = |line: &str| line.strip_prefix("hierarchical_memory_limit ").unwrap_or(line).parse().ok();
    texts.iter().flat_map(|text| text.lines()).filter_map(number).min()
}

/// The files that may state a limit, if a line of `mountinfo` mounts memory cgroups.
fn limit_files(root: &Path, mount: &str, groups: &str) -> Option<Vec<PathBuf>> {
    let (place, kind) = mount.split_once(" - ")?;
    let has_memory = |list: &str| list.split(',').any(|controller| controller == "memory");
    let (controller, names): (_, &[&str]) = match kind.split(' ').collect::<Vec<_>>()[..] {
        ["cgroup2", ..] => ("", &["memory.max", "memory.high"]),
        // The statistics of version 1 also tell the limits of groups that a container cannot see.
        ["cgroup", _, options] if has_memory(options) => ("memory", &["memory.limit_in_bytes", "memory.stat"]),
        _ => return None,
    };
    let group = groups.lines().find_map(|line| {
        let (controllers, group) = line.split_once(':')?.1.split_once(':')?;
        controllers.split(',').any(|name| name == controller).then_some(group)
    })?;
    let mut fields = place.split(' ').skip(3);
    let (top_group, directory) = (fields.next()?, root.join(fields.next()?.trim_start_matches('/')));
    // A container sees its own group at the top, under whatever name the host has for it.
    let below = Path::new(group).strip_prefix(top_group).unwrap_or(Path::new(""));
    let directories = below.ancestors().map(|group| directory.join(group));
    Some(directories.flat_map(|directory| names.iter().map(move |name| directory.join(name))).collect())
}

#[cfg(test)]
mod tests {
    use super::super::layers::ConfigSources;
    use super::*;

    const MIB: usize = 1 << 20;

    fn limit(group: &str, mount: &str, files: &[(&str, &str)], configured: usize) -> (usize, &'static str) {
        let root = tempfile::tempdir().unwrap();
        let process = [("proc/meminfo", "MemTotal: 8 kB"), ("proc/self/cgroup", group), ("proc/self/mountinfo", mount)];
        for (name, text) in process.iter().chain(files) {
            let path = root.path().join(name);
            std::fs::create_dir_all(path.parent().unwrap()).unwrap();
            std::fs::write(path, format!("{text}\n")).unwrap();
        }
        let limit = MemoryLimit::find(root.path(), configured);
        (limit.bytes, limit.source)
    }

    #[test]
    fn the_least_limit_of_nested_groups_counts() {
        let two = "30 20 0:26 / /cg rw shared:4 - cgroup2 cgroup2 rw";
        let nested = [("cg/a/b/memory.max", "max"), ("cg/a/memory.max", "3000"), ("cg/c/memory.max", "10")];
        assert_eq!(limit("0::/a/b", two, &nested, 0), (3000, "cgroup"));
        assert_eq!(limit("0::/a/b", two, &nested, 2000), (2000, "node.memory"));
        assert_eq!(limit("0::/a/b", two, &nested, 4000), (3000, "cgroup"));
        assert_eq!(limit("0::/", two, &[("cg/memory.max", "5000")], 0), (5000, "cgroup"));
        assert_eq!(limit("0::/", two, &[("cg/memory.max", "max")], 0), (8192, "machine"));

        let one = "40 36 0:36 /docker/x /cg/memory rw - cgroup cgroup rw,memory";
        let groups = "5:cpu:/other\n4:memory:/docker/x/y\n0::/";
        let nested = [("cg/memory/y/memory.limit_in_bytes", "7000"), ("cg/memory/memory.limit_in_bytes", "6000")];
        assert_eq!(limit(groups, one, &nested, 0), (6000, "cgroup"));
        assert_eq!(limit(groups, one, &[("cg/memory/memory.limit_in_bytes", "9223372036854771712")], 0).1, "machine");
        let hidden = [("cg/memory/memory.stat", "cache 5\nhierarchical_memory_limit 4096")];
        assert_eq!(limit(groups, one, &hidden, 0), (4096, "cgroup"));
    }

    fn budgets(limit: usize, flags: &[(&str, &str)], has_access: bool, shard_count: usize) -> NodeBudgets {
        let flags = flags.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned(), String::new())).collect();
        let mut keys =
            MemoryKeys::read(&LayeredConfig::load(&ConfigSources { flags, ..ConfigSources::default() }).unwrap());
        keys.limit.bytes = limit;
        keys.budgets(has_access, shard_count)
    }

    #[test]
    fn defaults_shrink_to_the_limit_and_configured_budgets_stay() {
        for (has_access, shard_count) in [(true, 0), (true, 1), (true, 4), (false, 8)] {
            for limit in [2048 * MIB, 4096 * MIB, 65536 * MIB] {
                let budgets = budgets(limit, &[], has_access, shard_count);
                assert!(budgets.sum() <= limit / 4 * 3, "{limit}: {budgets:?}");
                assert_eq!(budgets.statements, if has_access { limit / 4 } else { limit / 8 });
            }
        }
        assert_eq!(budgets(64 * MIB, &[], true, 4).memtable, BUDGET_BYTES_MIN);
        let ample = budgets(65536 * MIB, &[], true, 4);
        assert_eq!((ample.memtable, ample.messages), (256 * MIB, 128 * MIB));
        assert!(ample.page_cache > 1024 * MIB, "{ample:?}");
        let mixed = budgets(1024 * MIB, &[("data.memtable", "352MiB"), ("data.page_cache", "0")], false, 1);
        assert_eq!((mixed.memtable, mixed.scans / MIB, mixed.page_cache), (352 * MIB, 42, 0));
        assert_eq!((ample.tombstones, mixed.tombstones), (2048 * MIB, 128 * MIB));
    }
}
