//! The output of a load: a SQL script on stdout, and the progress on stderr.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use meridian_planner_files::load::InputFile;
use tokio::sync::oneshot;

use crate::failure::CommandFailure;
use crate::import::progress;
use crate::output::print_line;

const PROGRESS_INTERVAL: Duration = Duration::from_millis(300);

pub(super) fn gauge(input: &InputFile) -> (Arc<AtomicU64>, u64) {
    (Arc::clone(&input.position), input.size_bytes)
}

/// The work blocks its thread, so another task reports it. Short work prints nothing.
pub(super) async fn with_progress<T>(
    verb: &'static str,
    (position, size): (Arc<AtomicU64>, u64),
    work: impl Future<Output = T>,
) -> T {
    let (done, mut ended) = oneshot::channel::<()>();
    let runtime = tokio::runtime::Handle::current();
    let reporter = tokio::task::spawn_blocking(move || {
        runtime.block_on(async {
            let mut is_running = async || tokio::time::timeout(PROGRESS_INTERVAL, &mut ended).await.is_err();
            if is_running().await {
                progress::shown(verb, size, "bytes", async |bar| {
                    while is_running().await {
                        bar.set_position(position.load(Ordering::Relaxed));
                    }
                    bar.set_position(position.load(Ordering::Relaxed));
                })
                .await;
            }
        });
    });
    let result = work.await;
    drop(done);
    // The bar must be gone before the next line is printed.
    let _ = reporter.await;
    result
}

/// The output is a SQL script, whatever the names of files and columns contain.
pub(super) fn comment(text: &str) -> Result<(), CommandFailure> {
    print_line(&format!("-- {}", text.replace(char::is_control, " ")))
}

/// `1 row` or `2 rows`.
pub(super) fn counted(count: u64, noun: &str) -> String {
    format!("{count} {noun}{}", if count == 1 { "" } else { "s" })
}
