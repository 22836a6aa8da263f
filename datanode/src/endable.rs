//! Charges the memory of a scan to an account, so that the node can end the scan before it runs out of memory.

use std::future::{Future, poll_fn};
use std::pin::pin;

use futures::future::abortable;
use meridian_fragment::{EndableWork, MemoryAccount, charged};
use meridian_proto::Rejection;
use meridian_proto::sqlstate::OUT_OF_MEMORY;

/// Runs a scan on its shard. `statement` is the account of a statement in this process, which is ended as a whole.
pub(crate) async fn endable<T>(
    statement: Option<MemoryAccount>,
    scan: impl Future<Output = Result<T, Rejection>>,
) -> Result<T, Rejection> {
    let (scan, handle) = abortable(scan);
    let own = statement.is_none().then(|| EndableWork::new(move || handle.abort()));
    let account = statement.as_ref().or(own.as_ref().map(EndableWork::account));
    let mut scan = pin!(scan);
    let ended =
        |_| Rejection::Statement { sqlstate: OUT_OF_MEMORY.to_owned(), message: EndableWork::REASON.to_owned() };
    poll_fn(|context| charged(account, || scan.as_mut().poll(context))).await.map_err(ended)?
}
