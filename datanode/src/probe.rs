//! Checks whether this machine allows io_uring. It runs before glommio, which panics without io_uring.

use std::fs;
use std::io;

use nix::sys::resource::{Resource, getrlimit, setrlimit};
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
/// Assumed limit of open files when it cannot be read: the default of Linux.
const OPEN_FILES_UNKNOWN: u64 = 1024;
/// Least locked memory that an executor needs. glommio checks it against the soft limit.
const MEMLOCK_BYTES_MIN: u64 = 512 << 10;

/// Creates a ring as a test and checks the limit of locked memory.
///
/// # Errors
/// One line that says what to change.
pub fn probe_io_uring() -> Result<(), String> {
    let error = match probe_ring() {
        Ok(()) => return probe_memlock(),
        Err(error) => error,
    };
    let disabled = fs::read_to_string("/proc/sys/kernel/io_uring_disabled").ok();
    Err(explain(&error, disabled.as_deref().map(str::trim)))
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
    let outcome = if registered < 0 { Err(io::Error::last_os_error()) } else { Ok(()) };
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
            "too little memory may be locked; raise the memlock limit (ulimit -l 8192, or LimitMEMLOCK=8M)".to_owned()
        }
        (Some(libc::EMFILE | libc::ENFILE), _) => {
            "too few files may be open; raise the limit (ulimit -n 65536)".to_owned()
        }
        _ => "Linux 5.8 or newer with io_uring is needed".to_owned(),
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

/// The number of files that this process may have open. Raises the soft limit to the hard limit first.
pub fn raise_open_files() -> u64 {
    let Ok((soft, hard)) = getrlimit(Resource::RLIMIT_NOFILE) else { return OPEN_FILES_UNKNOWN };
    setrlimit(Resource::RLIMIT_NOFILE, hard, hard).map_or(soft, |()| hard)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn this_machine_is_probed_without_harm() {
        // The other tests need io_uring, so it must be available here.
        assert_eq!(probe_io_uring(), Ok(()));
    }

    #[test]
    fn each_refusal_says_what_to_change() {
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
