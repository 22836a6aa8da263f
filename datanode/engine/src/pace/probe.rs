//! Checks whether glommio can run on this machine and in a directory. glommio itself would panic, or fail later.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::{FileExt, MetadataExt, OpenOptionsExt};
use std::path::Path;

use nix::sys::resource::{Resource, getrlimit, setrlimit};
use nix::sys::stat::major;
use nix::sys::statfs::{TMPFS_MAGIC, statfs};
use nix::unistd::close;

/// Entries of the ring that is created as a test.
const PROBE_ENTRIES: libc::c_uint = 4;
/// `struct io_uring_params` is 120 bytes; the kernel fills it in.
const PARAMS_BYTES: usize = 120;
/// `IORING_REGISTER_PROBE` (kernel 5.6), which glommio asks first.
const REGISTER_PROBE: libc::c_uint = 8;
/// `struct io_uring_probe` with room for 256 operations: 16 + 256 x 8 bytes.
const PROBE_BYTES: usize = 16 + 256 * 8;
const PROBE_OPERATIONS: libc::c_uint = 256;
/// Least locked memory that an executor needs. glommio checks it against the soft limit.
const MEMLOCK_BYTES_MIN: u64 = 512 << 10;
/// The files in a disk's `queue` directory that glommio reads.
const QUEUE_PROPERTIES: [&str; 8] = [
    "rotational",
    "minimum_io_size",
    "optimal_io_size",
    "logical_block_size",
    "physical_block_size",
    "max_sectors_kb",
    "max_segment_size",
    "write_cache",
];
/// The file with which a directory is tested.
pub(crate) const PROBE_NAME: &str = ".probe";

/// Creates a ring as a test and checks the limit of locked memory.
///
/// # Errors
/// One line that says what to change.
pub fn probe_io_uring() -> Result<(), String> {
    // The limit is raised first, since the ring counts against it.
    let memlock = probe_memlock();
    probe_ring().map_err(|error| explain_ring_error(&error)).and(memlock)
}

/// One line that says why a ring could not be created, and what to change.
pub(super) fn explain_ring_error(error: &io::Error) -> String {
    let disabled = fs::read_to_string("/proc/sys/kernel/io_uring_disabled").ok();
    explain(error, disabled.as_deref().map(str::trim))
}

fn probe_ring() -> io::Result<()> {
    let mut params = [0u64; PARAMS_BYTES / 8];
    // SAFETY: the kernel writes at most the 120 bytes of its parameters, and we own as many, aligned.
    let ring = unsafe { libc::syscall(libc::SYS_io_uring_setup, PROBE_ENTRIES, params.as_mut_ptr()) };
    let Ok(ring @ 0..) = libc::c_int::try_from(ring) else { return Err(io::Error::last_os_error()) };
    let mut operations = [0u64; PROBE_BYTES / 8];
    // SAFETY: the kernel writes at most 256 operations behind the header, and we own as many, aligned.
    let registered = unsafe {
        libc::syscall(libc::SYS_io_uring_register, ring, REGISTER_PROBE, operations.as_mut_ptr(), PROBE_OPERATIONS)
    };
    // SAFETY: the call submits nothing, waits for nothing, and gets no memory.
    let enter = || unsafe { libc::syscall(libc::SYS_io_uring_enter, ring, 0, 0, 0, 0usize, 0usize) };
    let outcome = if registered < 0 || enter() < 0 { Err(io::Error::last_os_error()) } else { Ok(()) };
    close(ring)?;
    outcome
}

/// Explains a failed test. `disabled`: the value of `kernel.io_uring_disabled`, if the kernel has that setting.
fn explain(error: &io::Error, disabled: Option<&str>) -> String {
    let advice = match (error.raw_os_error(), disabled) {
        (Some(libc::EPERM), Some(value @ ("1" | "2"))) => {
            format!("kernel.io_uring_disabled is {value}; set it to 0 (sysctl -w kernel.io_uring_disabled=0)")
        }
        (Some(libc::EPERM | libc::EACCES), _) => {
            "a seccomp filter forbids it; in a container allow it (docker: --security-opt seccomp=unconfined, or a \
             profile that lists io_uring_setup, io_uring_enter and io_uring_register)"
                .to_owned()
        }
        (Some(libc::ENOSYS | libc::EINVAL), _) => {
            "this kernel does not have it, or a seccomp filter hides it; Linux 5.8 or newer is needed, and in a \
             container docker's --security-opt seccomp=unconfined"
                .to_owned()
        }
        (Some(libc::ENOMEM), _) => {
            "too little memory may be locked; raise the memlock limit, which the processes of a user share (ulimit -l \
             unlimited, or LimitMEMLOCK=infinity)"
                .to_owned()
        }
        (Some(libc::EMFILE | libc::ENFILE), _) => {
            "too few files may be open; raise the limit (ulimit -n 65536)".to_owned()
        }
        _ => "Linux 5.8 or newer with io_uring, a readable /sys and lockable memory are needed".to_owned(),
    };
    format!("io_uring cannot be used ({error}): {advice}")
}

fn probe_memlock() -> Result<(), String> {
    let (soft, hard) =
        getrlimit(Resource::RLIMIT_MEMLOCK).map_err(|error| format!("the memlock limit cannot be read: {error}"))?;
    // A process may raise its soft limit up to the hard limit.
    let raise = || hard >= MEMLOCK_BYTES_MIN && setrlimit(Resource::RLIMIT_MEMLOCK, hard, hard).is_ok();
    if soft >= MEMLOCK_BYTES_MIN || raise() {
        return Ok(());
    }
    let found = soft >> 10;
    Err(format!(
        "only {found} KiB of memory may be locked, io_uring needs {} KiB: raise the memlock limit (ulimit -l 8192, \
         LimitMEMLOCK=8M, or docker --ulimit memlock=8388608)",
        MEMLOCK_BYTES_MIN >> 10
    ))
}

/// Checks that glommio can open files in the directory, which is created if it is missing.
///
/// # Errors
/// One line that says what to change. A full or broken disk is no error here: opening the shard reports it.
pub(super) fn probe_directory(directory: &Path) -> Result<(), String> {
    let Ok(metadata) = fs::create_dir_all(directory).and_then(|()| directory.metadata()) else { return Ok(()) };
    // glommio does without O_DIRECT on tmpfs only.
    let is_tmpfs = statfs(directory).is_ok_and(|system| system.filesystem_type() == TMPFS_MAGIC);
    if !is_tmpfs && matches!(has_direct_io(directory), Ok(false)) {
        return Err(format!(
            "io_uring cannot be used (the file system of {} has no O_DIRECT): keep the data on ext4 or XFS",
            directory.display()
        ));
    }
    probe_device(Path::new("/sys/dev/block"), major(metadata.dev()))
}

/// Whether a block can be written and read with O_DIRECT. Some file systems accept the flag and refuse the I/O.
pub(crate) fn has_direct_io(directory: &Path) -> io::Result<bool> {
    #[repr(align(4096))]
    struct AlignedBlock([u8; 4096]);

    let (path, mut block) = (directory.join(PROBE_NAME), AlignedBlock([0; 4096]));
    let opened =
        File::options().read(true).write(true).create(true).truncate(true).custom_flags(libc::O_DIRECT).open(&path);
    let tried = opened.and_then(|file| {
        file.write_all_at(&block.0, 0)?;
        file.read_exact_at(&mut block.0, 0)
    });
    // A refused open may or may not have created the file.
    let _ = fs::remove_file(&path);
    match tried {
        Err(error) if matches!(error.raw_os_error(), Some(libc::EINVAL | libc::EOPNOTSUPP)) => Ok(false),
        tried => tried.map(|()| true),
    }
}

/// glommio takes device `MAJOR:0` for the disk of every file with that major number, and panics if that device exists
/// without a disk's properties. NVMe disks share their major number with the partitions of other disks.
fn probe_device(devices: &Path, major: u64) -> Result<(), String> {
    let device = devices.join(format!("{major}:0"));
    let is_readable = |property: &&str| fs::read(device.join("queue").join(property)).is_ok();
    let is_disk = QUEUE_PROPERTIES.iter().all(is_readable) && device.join("slaves").read_dir().is_ok();
    if is_disk || matches!(device.try_exists(), Ok(false)) {
        return Ok(());
    }
    Err(format!(
        "io_uring cannot be used ({} is a partition, or cannot be read): keep the data on a device with another major \
         number, such as an LVM volume",
        device.display()
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn device_zero_must_be_a_whole_disk_or_absent() {
        let devices = tempfile::tempdir().unwrap();
        assert_eq!(probe_device(devices.path(), 259), Ok(()));
        let device = devices.path().join("259:0");
        fs::create_dir_all(device.join("slaves")).unwrap();
        fs::create_dir(device.join("queue")).unwrap();
        for property in QUEUE_PROPERTIES {
            assert!(probe_device(devices.path(), 259).unwrap_err().contains("259:0 is a partition"));
            fs::write(device.join("queue").join(property), "0\n").unwrap();
        }
        assert_eq!(probe_device(devices.path(), 259), Ok(()));
    }

    #[test]
    fn probe_errors_give_advice() {
        let check = |code: i32, disabled: Option<&str>, expected: &str| {
            let line = explain(&io::Error::from_raw_os_error(code), disabled);
            assert!(line.contains(expected) && !line.contains('\n'), "{line}");
        };
        check(libc::EPERM, Some("2"), "sysctl -w kernel.io_uring_disabled=0");
        check(libc::EPERM, Some("0"), "seccomp");
        check(libc::EPERM, None, "seccomp");
        check(libc::ENOSYS, None, "5.8");
        check(libc::ENOMEM, None, "memlock");
        check(libc::EMFILE, None, "ulimit -n");
    }
}
