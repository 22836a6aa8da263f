//! Read-ahead of a scan. The pages of several row groups are requested at once, so that the scan waits for the disk
//! once for all of them. No read outlasts its step: one that nobody polls could hold up other readers of the tier.

use std::rc::Rc;

use futures::future::join_all;

use super::ScanStream;
use crate::disk::Disk;
use crate::segment::{AHEAD_BYTES_MAX, ReadAhead, UncachedPages};
use crate::shard::open_row_group::OpenRowGroup;
use crate::strategies::ReadStrategy;

/// Most row groups of one window.
const ROW_GROUPS_MAX: usize = 32;

/// The next row groups of a scan, whose pages were read ahead.
#[derive(Default)]
pub(super) struct ReadAheadWindow {
    pages: Vec<ReadAhead>,
    /// Row groups of the window that the scan has not begun.
    left: usize,
    /// Row groups that the scan has begun. No window is longer, so a scan that stops early wastes at most half of its
    /// reads.
    begun: usize,
}

/// The pages of a new window, each with the bytes that were read for them.
type WindowPages = Vec<Option<(ReadAhead, u64)>>;

impl<D: Disk> ScanStream<D> {
    /// Call this once for each row group that the scan begins. With the last one of a window, it reads the next window.
    /// An error is ignored here, because the row group's own read will report it.
    pub(super) fn read_ahead(&mut self) -> impl Future<Output = Option<WindowPages>> + use<D> {
        self.ahead.begun += 1;
        self.ahead.left = self.ahead.left.saturating_sub(1);
        let is_due = self.ahead.left == 0;
        let (mut reads, mut bytes) = (Vec::new(), 0);
        let wanted = if is_due { self.ahead.begun.min(ROW_GROUPS_MAX) } else { 0 };
        for group in self.row_groups.iter().take(wanted) {
            let pages = self.first_pages(group);
            bytes += pages.bytes();
            // The tier reads ahead by itself, if the requests come in order.
            if self.ahead.left > 0 && (bytes > AHEAD_BYTES_MAX || group.segment.stored.is_object()) {
                break;
            }
            self.ahead.left += 1;
            if pages.bytes() > 0 {
                let reader = Rc::clone(&group.reader);
                reads.push(async move { reader.read_ahead(&pages).await.ok().flatten() });
            }
        }
        async move { if is_due { Some(join_all(reads).await) } else { None } }
    }

    /// Replaces the window's pages by those of the next one, if it was read.
    pub(super) fn keep_ahead(&mut self, window: Option<WindowPages>) {
        let Some(window) = window else { return };
        self.ahead.pages.clear();
        for (pages, bytes) in window.into_iter().flatten() {
            self.statistics.bytes_read += bytes;
            self.ahead.pages.push(pages);
        }
    }

    /// The uncached pages that the read of a row group is sure to request.
    fn first_pages(&self, group: &OpenRowGroup<D>) -> UncachedPages {
        let scan = group.scan(&self.schema, &self.bounds, &self.view, &self.cache);
        match &self.strategy {
            ReadStrategy::Facts(_) if self.facts.is_some() && scan.is_whole() => UncachedPages::default(),
            ReadStrategy::Rows(_) | ReadStrategy::Facts(_) => {
                let columns = scan.first_read(&self.columns, self.series_predicates());
                group.reader.uncached_columns(group.row_group, &columns)
            }
            ReadStrategy::Buckets(search) => scan.bucket_pages(search),
            // The ends of series stay in the scan cache.
            ReadStrategy::Series(_) => UncachedPages::default(),
        }
    }
}
