//! The threads that hash and move the bytes of backups. They give way to statements, which would otherwise wait for a
//! core behind them. The archive's threads do not: its steps must keep up with any load.

use std::sync::LazyLock;

use meridian_proto::Rejection;
use tokio::runtime::{Builder, Runtime};
use tokio::task::AbortHandle;

/// A thread with this niceness gets a tenth of the time of a busy normal one, so a backup ends on a busy node too.
const NICENESS: i32 = 10;

static RUNTIME: LazyLock<std::io::Result<Runtime>> = LazyLock::new(|| {
    let give_way = || {
        // SAFETY: the call touches no memory. On Linux it concerns the calling thread alone.
        unsafe { libc::setpriority(libc::PRIO_PROCESS, 0, NICENESS) };
    };
    Builder::new_multi_thread().thread_name("chunk-backups").on_thread_start(give_way).enable_all().build()
});

static ARCHIVE_RUNTIME: LazyLock<std::io::Result<Runtime>> =
    LazyLock::new(|| Builder::new_multi_thread().thread_name("archive").enable_all().build());

struct AbortOnDrop(AbortHandle);

/// Runs the work on those threads, until it ends or the result is dropped.
pub(super) async fn run<T: Send + 'static>(
    work: impl Future<Output = Result<T, Rejection>> + Send + 'static,
) -> Result<T, Rejection> {
    run_on(&RUNTIME, work).await
}

pub(super) async fn run_for_archive<T: Send + 'static>(
    work: impl Future<Output = Result<T, Rejection>> + Send + 'static,
) -> Result<T, Rejection> {
    run_on(&ARCHIVE_RUNTIME, work).await
}

async fn run_on<T: Send + 'static>(
    runtime: &std::io::Result<Runtime>,
    work: impl Future<Output = Result<T, Rejection>> + Send + 'static,
) -> Result<T, Rejection> {
    let runtime =
        runtime.as_ref().map_err(|error| Rejection::Unavailable(format!("no threads for backups: {error}")))?;
    let task = runtime.spawn(work);
    let _abort = AbortOnDrop(task.abort_handle());
    task.await.map_err(|error| Rejection::Unavailable(error.to_string()))?
}

impl Drop for AbortOnDrop {
    fn drop(&mut self) {
        self.0.abort();
    }
}
