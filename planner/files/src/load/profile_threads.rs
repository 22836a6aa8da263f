//! Profiles the columns of a text file on several threads, while the caller splits it into rows. Each column stays with
//! one thread, which sees its values in their order.

use std::panic::resume_unwind;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, sync_channel};
use std::thread;

use super::options::LoadOptions;
use super::profile::ColumnProfile;
use super::row_batch::RowBatch;

/// Splitting takes a quarter of the time or more, so it cannot keep more threads busy.
const THREADS_MAX: usize = 4;
const WAITING_BATCHES_MAX: usize = 4;

/// Returns the result of `read`, and the profile of each column of the batches that it has passed on.
pub(super) fn profile_rows<T>(
    options: &LoadOptions,
    read: impl FnOnce(&dyn Fn(RowBatch)) -> T,
) -> (T, Vec<ColumnProfile>) {
    let thread_count = thread::available_parallelism().map_or(1, usize::from).min(THREADS_MAX);
    thread::scope(|scope| {
        let start = |first: usize| {
            let (sender, batches) = sync_channel(WAITING_BATCHES_MAX);
            (sender, scope.spawn(move || profile_columns(batches, first, thread_count, options)))
        };
        let (senders, handles): (Vec<_>, Vec<_>) = (0..thread_count).map(start).unzip();
        let result = read(&move |batch| {
            let batch = Arc::new(batch);
            // Only a thread that has panicked takes no batch, which its join reports.
            senders.iter().for_each(|sender| drop(sender.send(Arc::clone(&batch))));
        });
        let joined = handles.into_iter().map(|handle| handle.join().unwrap_or_else(|panic| resume_unwind(panic)));
        let mut parts: Vec<_> = joined.map(Vec::into_iter).collect();
        (result, (0..).map_while(|column| parts[column % thread_count].next()).collect())
    })
}

/// The profiles of the columns `first`, `first + step` and so on.
fn profile_columns(
    batches: Receiver<Arc<RowBatch>>,
    first: usize,
    step: usize,
    options: &LoadOptions,
) -> Vec<ColumnProfile> {
    let mut profiles: Vec<ColumnProfile> = Vec::new();
    for batch in batches {
        let columns = (first..batch.width).step_by(step);
        profiles.resize_with(profiles.len().max(columns.len()), ColumnProfile::default);
        for (profile, column) in profiles.iter_mut().zip(columns) {
            profile.add_column(&batch, column, options);
        }
    }
    profiles
}
