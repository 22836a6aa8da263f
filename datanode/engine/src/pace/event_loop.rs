//! Chooses and creates the event loop of a thread: one with io_uring wherever that works, else the portable one.

use std::cell::Cell;
use std::io;
use std::panic::{self, AssertUnwindSafe};
use std::path::Path;
use std::sync::Once;
use std::time::Duration;

use glommio::{LocalExecutor, LocalExecutorBuilder, Placement};
use nix::sched::{CpuSet, sched_setaffinity};
use nix::unistd::Pid;
use parking_lot::Mutex;

use super::begin;
use super::executor::{ring, scheduler};
use super::probe::{explain_ring_error, probe_directory, probe_io_uring};

/// Registered I/O buffers per ring. They are pinned, and an executor has three rings: 2 shards x 3 x 1 MiB. Further
/// buffers are allocated.
const IO_MEMORY_BYTES: usize = 1 << 20;

/// Period of glommio's preemption, which thus practically never happens. Its executor has only one task.
const PREEMPT_TIMER: Duration = Duration::from_secs(24 * 3600);

/// Executors are created one at a time. One whose buffers exceed the memlock limit unlocks them again, and until then
/// no other ring could be created.
static CREATION: Mutex<()> = Mutex::new(());

/// The value of the key `data.event_loop`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LoopChoice {
    Auto,
    IoUring,
    Portable,
}

/// The event loop of the thread that created it.
pub enum EventLoop {
    IoUring(Box<LocalExecutor>),
    Portable {
        /// Why io_uring cannot be used, and what to change; `None` if this loop was asked for.
        fallback_reason: Option<String>,
    },
}

impl LoopChoice {
    pub const NAMES: &[&str] = &["auto", "io_uring", "portable"];
    /// The key's environment variable.
    pub const VARIABLE: &str = "MERIDIAN_DATA__EVENT_LOOP";

    /// # Panics
    /// If the name is none of [`Self::NAMES`].
    #[must_use]
    pub fn from_name(name: &str) -> Self {
        match name {
            "auto" => Self::Auto,
            "io_uring" => Self::IoUring,
            "portable" => Self::Portable,
            _ => panic!("the event loop is one of {:?}, not {name:?}", Self::NAMES),
        }
    }

    /// The choice of tests and benchmarks, which read no configuration.
    #[must_use]
    pub fn from_environment() -> Self {
        std::env::var(Self::VARIABLE).map_or(Self::Auto, |name| Self::from_name(&name))
    }
}

impl EventLoop {
    /// Creates a loop for files in `directory`, and pins this thread to `core`.
    ///
    /// # Errors
    /// One line that says what to change, if io_uring was demanded and cannot be used.
    pub fn create(choice: LoopChoice, directory: Option<&Path>, core: Option<usize>) -> Result<Self, String> {
        let core = core.filter(|core| {
            pin_thread(*core).inspect_err(|error| tracing::debug!(%error, "the shard is not pinned to a core")).is_ok()
        });
        let fallback_reason = match (choice != LoopChoice::Portable).then(|| create_glommio(directory, core)) {
            Some(Ok(executor)) => return Ok(Self::IoUring(Box::new(executor))),
            Some(Err(reason)) if choice == LoopChoice::IoUring => return Err(reason),
            Some(Err(reason)) => Some(reason),
            None => None,
        };
        Ok(Self::Portable { fallback_reason })
    }

    #[must_use]
    pub fn fallback_reason(&self) -> Option<&str> {
        match self {
            Self::IoUring(_) => None,
            Self::Portable { fallback_reason } => fallback_reason.as_deref(),
        }
    }

    /// Runs a future to its end, together with the tasks that it starts.
    pub fn run<T>(self, future: impl Future<Output = T>) -> T {
        begin();
        match self {
            Self::IoUring(executor) => executor.run(ring::run(future)),
            Self::Portable { .. } => scheduler::run(future),
        }
    }
}

fn create_glommio(directory: Option<&Path>, core: Option<usize>) -> Result<LocalExecutor, String> {
    directory.map_or(Ok(()), probe_directory)?;
    let _creating = CREATION.lock();
    probe_io_uring()?;
    // glommio panics if it is given a core and cannot read the processors' topology.
    let core = core.filter(|_| catch_silently(glommio::CpuSet::online).is_some_and(|cores| cores.is_ok()));
    let builder = LocalExecutorBuilder::new(core.map_or(Placement::Unbound, Placement::Fixed))
        .name("shard")
        .io_memory(IO_MEMORY_BYTES)
        .preempt_timer(PREEMPT_TIMER)
        .spin_before_park(Duration::ZERO);
    // All processes of a user share the lockable memory, so a ring may fail after a good probe. glommio panics if that
    // ring is its first.
    let made = catch_silently(|| builder.make().map_err(io::Error::from));
    made.unwrap_or_else(|| Err(io::Error::other("its executor did not start")))
        .map_err(|error| explain_ring_error(&error))
}

/// `None` after a panic, which is not printed: the log would show a crash where the node goes on.
fn catch_silently<T>(call: impl FnOnce() -> T) -> Option<T> {
    static HOOK: Once = Once::new();
    thread_local! {
        static IS_SILENT: Cell<bool> = const { Cell::new(false) };
    }
    HOOK.call_once(|| {
        let print = panic::take_hook();
        panic::set_hook(Box::new(move |panic| {
            if !IS_SILENT.get() {
                print(panic);
            }
        }));
    });
    IS_SILENT.set(true);
    let result = panic::catch_unwind(AssertUnwindSafe(call));
    IS_SILENT.set(false);
    result.ok()
}

fn pin_thread(core: usize) -> nix::Result<()> {
    let mut cores = CpuSet::new();
    cores.set(core)?;
    sched_setaffinity(Pid::from_raw(0), &cores)
}
