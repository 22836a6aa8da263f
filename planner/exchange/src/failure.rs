//! Carries the errors of tasks between nodes. The library keeps only the text of a foreign error, so the fields of a
//! [`SqlError`] travel as JSON in that text.

use datafusion::common::DataFusionError;
use meridian_planner_base::error::{ConflictKind, SqlError};
use meridian_planner_base::errors::translate;

const MARKER: &str = "meridian error ";

/// SQLSTATE, message, detail, hint, context, and whether the error is a conflict.
type ErrorFields = (String, String, Option<String>, Option<String>, Option<String>, bool);

/// The error in the form that reaches another node unchanged.
pub(crate) fn pack(error: &SqlError) -> DataFusionError {
    let SqlError { sqlstate, message, detail, hint, context, .. } = error;
    let fields = serde_json::json!([sqlstate, message, detail, hint, context, error.is_conflict()]);
    DataFusionError::Execution(format!("{MARKER}{fields}"))
}

/// The error that a client would get, whether or not it was packed.
pub(crate) fn unpack(error: &DataFusionError) -> SqlError {
    let Some((sqlstate, message, detail, hint, context, is_conflict)) = packed_fields(error) else {
        return translate(error);
    };
    let conflict = if is_conflict { Some(ConflictKind::Other) } else { None };
    SqlError { detail, hint, context, conflict, ..SqlError::new(&sqlstate, message) }
}

fn packed_fields(error: &DataFusionError) -> Option<ErrorFields> {
    let DataFusionError::Execution(text) = error.find_root() else { return None };
    serde_json::from_str(text.strip_prefix(MARKER)?).ok()
}

#[cfg(test)]
mod tests {
    use std::future::ready;
    use std::sync::Arc;

    use datafusion::execution::{SessionState, TaskContext};
    use datafusion::physical_plan::metrics::ExecutionPlanMetricsSet;
    use datafusion_distributed::grpc::{BoxCloneSyncChannel, create_worker_client};
    use datafusion_distributed::{MaybeEncoded, SetPlanRequest, TaskKey, Worker, WorkerQueryContext};
    use futures::{StreamExt, stream};
    use meridian_planner_base::errors::external;
    use meridian_proto::NodeId;
    use tonic::body::Body;
    use tonic::codegen::http::{HeaderMap, Request};
    use tower::{ServiceExt, service_fn};
    use uuid::Uuid;

    use super::*;
    use crate::channels::url_of;

    #[test]
    fn an_error_keeps_its_fields_within_other_errors() {
        for error in [SqlError::new("22012", "a \"b\"\n").with_hint("c").with_detail("d"), SqlError::conflict("e")] {
            let wrapped = DataFusionError::Shared(Arc::new(pack(&error).context("while it ran")));
            assert_eq!(unpack(&wrapped), error);
        }
    }

    /// The error that the library's client gets if its server fails with `make_error`. No socket lies between the two.
    async fn send_through_library(make_error: fn() -> DataFusionError) -> DataFusionError {
        let fail = move |_: WorkerQueryContext| ready(Err::<SessionState, _>(make_error()));
        let server = Worker::from_session_builder(fail).into_worker_server();
        let channel = service_fn(move |request: Request<Body>| {
            let answer = server.clone().oneshot(request);
            async move { Ok::<_, tonic::transport::Error>(answer.await.unwrap()) }
        });

        let request = SetPlanRequest {
            task_key: TaskKey { query_id: Uuid::new_v4(), stage_id: 1, task_number: 0 },
            task_count: 1,
            plan: MaybeEncoded::Encoded(Vec::new()),
            work_unit_feed_declarations: Vec::new(),
            target_worker_url: url_of(NodeId(1)),
            query_start_time_ns: 0,
        };
        let context = Arc::new(TaskContext::default());
        let metrics = ExecutionPlanMetricsSet::new();
        let mut client = create_worker_client(BoxCloneSyncChannel::new(channel));
        let answer =
            client.coordinator_channel(HeaderMap::new(), request, stream::empty().boxed(), metrics, &context).await;

        let Err(error) = answer else { panic!("the server has accepted the task") };
        error
    }

    fn division_error() -> SqlError {
        SqlError::new("22012", "division by zero")
    }

    #[tokio::test]
    async fn a_packed_error_passes_through_the_library() {
        let received = send_through_library(|| pack(&division_error())).await;
        assert_eq!(unpack(&received), division_error());
    }

    #[tokio::test]
    async fn datafusion_still_needs_this_module() {
        let received = translate(&send_through_library(|| external(division_error())).await);

        assert!(received.message.contains("division by zero"), "{received:?}");
        assert_eq!(received.sqlstate, "XX000", "a foreign error keeps its type between nodes: delete failure.rs");
    }
}
