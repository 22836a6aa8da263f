//! The operating system's usage counters for this process and its disk.

use std::path::PathBuf;

use meridian_proto::wire;
use nix::sys::statvfs::statvfs;
use nix::unistd::{SysconfVar, sysconf};

use crate::certificates::{NodeCertificates, now_us};
use crate::version::BinaryVersion;

pub struct ProcessMonitor {
    directory: PathBuf,
    certificates: NodeCertificates,
    started_us: i64,
}

#[derive(Clone, Copy, Debug, Default)]
pub struct ProcessResources {
    pub cpu_us: u64,
    pub resident_bytes: u64,
    pub threads: u64,
}

impl ProcessMonitor {
    pub fn new(directory: PathBuf, certificates: NodeCertificates) -> Self {
        Self { directory, certificates, started_us: now_us() }
    }

    /// Reads files, and so may block.
    pub fn usage(&self) -> wire::ProcessUsage {
        let ProcessResources { cpu_us, resident_bytes, .. } = ProcessResources::read().unwrap_or_default();
        let disk = statvfs(&self.directory).map(|disk| {
            // The blocks that are kept for root count neither as free nor as part of the disk.
            let (free, used) = (disk.blocks_available(), disk.blocks().saturating_sub(disk.blocks_free()));
            [free, free + used].map(|blocks| blocks.saturating_mul(disk.fragment_size()))
        });
        let [disk_free_bytes, disk_bytes] = disk.unwrap_or_default();
        wire::ProcessUsage {
            version: BinaryVersion::current().number.to_owned(),
            started_us: self.started_us,
            cores: std::thread::available_parallelism().map_or(1, |cores| cores.get() as u32),
            cpu_us,
            resident_bytes,
            disk_free_bytes,
            disk_bytes,
            certificate_ends_us: self.certificates.ends_us(),
        }
    }
}

impl ProcessResources {
    /// Reads `/proc/self/stat` (proc(5)); `None` if it does not exist.
    pub fn read() -> Option<Self> {
        let stat = std::fs::read_to_string("/proc/self/stat").ok()?;
        // The second field is the name in parentheses and may hold spaces.
        let fields: Vec<&str> = stat.rsplit_once(')')?.1.split_whitespace().collect();
        let field = |number: usize| fields.get(number - 3)?.parse::<u64>().ok();
        let constant = |name| u64::try_from(sysconf(name).ok()??).ok();
        Some(Self {
            cpu_us: (field(14)? + field(15)?) * 1_000_000 / constant(SysconfVar::CLK_TCK)?,
            resident_bytes: field(24)? * constant(SysconfVar::PAGE_SIZE)?,
            threads: field(20)?,
        })
    }
}
