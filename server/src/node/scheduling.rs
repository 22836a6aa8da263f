//! How the threads of a node share the cores. A shard's thread has work for as long as a scan lasts. A thread that
//! serves a client works for some microseconds and then waits. Each time it would have to wait for the end of the
//! shard's time slice, which is milliseconds long. So these threads ask the kernel for short time slices. The kernel
//! then runs them first, without giving them more processor time in total.

use std::mem;

/// Shortest time slice that the scheduler grants, in nanoseconds.
const TURN_NS: u64 = 100_000;

/// `struct sched_attr` of its first version (sched_setattr(2)).
#[repr(C)]
struct Attributes {
    size: u32,
    policy: u32,
    flags: u64,
    nice: i32,
    priority: u32,
    runtime: u64,
    deadline: u64,
    period: u64,
}

/// Asks for short time slices for this thread. Kernels before 6.12 ignore the request. If it is refused, only the
/// latency under load is higher.
pub fn request_short_time_slices() {
    let size = mem::size_of::<Attributes>() as u32;
    let mut attributes =
        Attributes { size, policy: 0, flags: 0, nice: 0, priority: 0, runtime: 0, deadline: 0, period: 0 };
    // SAFETY: the kernel writes at most `size` bytes, all of which make valid fields.
    let read = unsafe { libc::syscall(libc::SYS_sched_getattr, 0, &raw mut attributes, size, 0) };
    if read != 0 || attributes.policy != libc::SCHED_OTHER as u32 {
        return;
    }
    // The kernel has returned the size that it knows, but accepts no larger one.
    attributes.size = size;
    attributes.runtime = TURN_NS;
    // SAFETY: the kernel reads `size` bytes of what is above.
    let set = unsafe { libc::syscall(libc::SYS_sched_setattr, 0, &raw const attributes, 0) };
    if set != 0 {
        tracing::debug!(error = %std::io::Error::last_os_error(), "could not set short time slices");
    }
}
