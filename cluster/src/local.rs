//! Nodes in this process that are called without messages: a data node, which returns its own record batches, and a
//! member of the meta group.

use std::any::Any;
use std::sync::{Arc, Weak};

use arrow::array::{ArrayRef, RecordBatch, Scalar};
use bytes::Bytes;
use futures::stream::BoxStream;
use meridian_proto::{CatalogVersion, Rejection, Ts, wire};

/// The calls of the data path, as the data node's service offers them.
#[tonic::async_trait]
pub trait LocalDataNode: Send + Sync {
    async fn write(&self, request: wire::WriteRequest) -> Result<wire::WriteResponse, Rejection>;

    async fn write_many(&self, request: wire::WriteManyRequest) -> wire::WriteManyResponse;

    async fn confirm_intent(
        &self,
        request: wire::ConfirmIntentRequest,
    ) -> Result<wire::ConfirmIntentResponse, Rejection>;

    async fn resolve_many(&self, request: wire::ResolveManyRequest) -> wire::ResolveManyResponse;

    async fn find_taken_keys(&self, request: wire::FindTakenKeysRequest) -> wire::FindTakenKeysResponse;

    async fn decide(&self, request: wire::DecideRequest) -> Result<wire::DecideResponse, Rejection>;

    async fn resolve(&self, request: wire::ResolveRequest) -> Result<wire::ResolveResponse, Rejection>;

    async fn lock(&self, request: wire::LockRequest) -> Result<wire::LockResponse, Rejection>;

    async fn lock_many(&self, request: wire::LockManyRequest) -> wire::LockManyResponse;

    fn unlock(&self, transactions: Vec<wire::Transaction>) -> Result<(), Rejection>;

    /// Dropping the stream ends the scan. With a `plan` object, the request's own plan is empty.
    async fn scan(&self, request: wire::ScanRequest, plan: Option<PlanObject>) -> Result<ScanParts, Rejection>;
}

/// A fragment that is passed as an object. Only its maker and the data node know its type.
pub type PlanObject = Arc<dyn Any + Send + Sync>;

/// A fragment, in the forms in which it can be sent.
pub trait SendableFragment: Send + Sync {
    /// The form for a data node in this process; `None` for a plan that cannot be shared between executions.
    fn object(&self) -> Option<PlanObject>;

    fn encoded(&self) -> Result<Bytes, Rejection>;

    /// The read that the fragment amounts to, if it only selects rows by their values.
    fn point_read(&self) -> Option<PointRead<'_>> {
        None
    }
}

/// A read of the rows that have given values.
pub struct PointRead<'a> {
    /// Values by the positions of their columns in the table.
    pub values: Vec<(usize, Scalar<ArrayRef>)>,
    pub projection: &'a [usize],
}

/// Weak, so that a node can shut down while callers still know it.
pub type WeakDataNode = Weak<dyn LocalDataNode>;

pub type ScanParts = BoxStream<'static, Result<ScanPart, Rejection>>;

/// A member of the meta group.
#[tonic::async_trait]
pub trait LocalMember: Send + Sync {
    /// A timestamp (R1) while this member leads the group; `None` when the caller must ask the group.
    async fn timestamp(&self) -> Option<(Ts, CatalogVersion)>;

    /// A timestamp that needs no wait, since this member is the whole group.
    fn timestamp_at_once(&self) -> Option<(Ts, CatalogVersion)>;

    /// A timestamp from the leader that this member follows and confirms (R62), with that leader's address.
    async fn timestamp_from_leader(&self) -> Option<((Ts, CatalogVersion), String)>;
}

pub type WeakMember = Weak<dyn LocalMember>;

/// A part of a scan's answer.
#[derive(Clone, Debug)]
pub enum ScanPart {
    Rows(RecordBatch),
    /// Portions of a change, after their rows for RETURNING.
    Round(wire::Round),
    /// The counters of a finished scan. They precede its last rows, since a reader with a LIMIT stops at those.
    Statistics(wire::ScanStatistics),
}
