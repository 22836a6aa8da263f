//! Tasks as bytes, within the library's own encoding of a stage. The library decodes with DataFusion's defaults, which
//! know neither our functions nor our list of operators. So it gets to see no operator of a task's plan.

use std::sync::Arc;

use bytes::Bytes;
use datafusion::common::{Result, internal_datafusion_err, internal_err};
use datafusion::execution::TaskContext;
use datafusion_proto::physical_plan::{PhysicalExtensionCodec, PhysicalProtoConverterExtension};
use meridian_fragment::join::ExecPlanRef;
use meridian_fragment::{decode_schema, encode_schema};
use meridian_proto::Rejection;
use prost::Message;

use crate::failure::pack;
use crate::fingerprint::FINGERPRINT;
use crate::host::{RoleLimit, TaskHost};
use crate::relay::TaskEnd;
use crate::task::{HostedTask, TaskExec, TaskPlanExec, properties_of};

#[derive(Debug)]
pub(crate) struct TaskCodec {
    /// The node that will run a decoded task, and the end of that task. `None` at the gateway, which only encodes.
    pub destination: Option<(Arc<TaskHost>, TaskEnd)>,
}

#[derive(Clone, PartialEq, prost::Message)]
struct TaskMessage {
    #[prost(string, tag = "1")]
    fingerprint: String,
    #[prost(bytes = "bytes", tag = "2")]
    schema: Bytes,
    #[prost(uint32, tag = "3")]
    output_count: u32,
    #[prost(uint32, tag = "4")]
    lane_count: u32,
    #[prost(message, optional, tag = "5")]
    role: Option<RoleLimit>,
}

impl PhysicalExtensionCodec for TaskCodec {
    fn try_encode(
        &self,
        node: ExecPlanRef,
        bytes: &mut Vec<u8>,
        _converter: &dyn PhysicalProtoConverterExtension,
    ) -> Result<()> {
        if let Some(leaf) = node.downcast_ref::<TaskPlanExec>() {
            bytes.extend_from_slice(&leaf.plan);
            return Ok(());
        }
        let Some(task) = node.downcast_ref::<TaskExec>() else { return internal_err!("{} is no task", node.name()) };

        let message = TaskMessage {
            fingerprint: FINGERPRINT.clone(),
            schema: encode_schema(&node.schema())?,
            output_count: task.properties.partitioning.partition_count() as u32,
            lane_count: task.lane_count as u32,
            role: task.role.clone(),
        };
        bytes.extend(message.encode_to_vec());
        Ok(())
    }

    fn try_decode(
        &self,
        bytes: &[u8],
        inputs: &[ExecPlanRef],
        _context: &TaskContext,
        _converter: &dyn PhysicalProtoConverterExtension,
    ) -> Result<ExecPlanRef> {
        if inputs.is_empty() {
            return Ok(TaskPlanExec::of(Bytes::copy_from_slice(bytes)));
        }
        let Some((host, end)) = self.destination.clone() else { return internal_err!("a gateway runs no task") };

        let message = TaskMessage::decode(bytes).map_err(|error| internal_datafusion_err!("invalid task: {error}"))?;
        if message.fingerprint != *FINGERPRINT {
            let reason =
                format!("a data node shuffles as {}, and the gateway as {}", *FINGERPRINT, message.fingerprint);
            return Err(pack(&Rejection::Unavailable(reason).into()));
        }
        Ok(Arc::new(TaskExec {
            children: inputs.to_vec(),
            lane_count: message.lane_count.max(1) as usize,
            role: message.role,
            properties: properties_of(decode_schema(&message.schema)?, message.output_count as usize),
            hosted: Some(HostedTask::new(host, end)),
        }))
    }
}
