//! One operator of a stage as bytes, without its inputs. A stage is sent operator by operator, so its length is not
//! limited by the nesting that a decoder follows.

use std::fmt;
use std::sync::Arc;

use datafusion::common::{Result, internal_err, plan_err};
use datafusion::execution::{SendableRecordBatchStream, TaskContext};
use datafusion::physical_plan::{
    ChildrenPropertiesMode, DisplayAs, DisplayFormatType, ExecutionPlan, PlanProperties, ReplaceChildrenOptions,
};
use datafusion_proto::physical_plan::{
    DefaultPhysicalProtoConverter, PhysicalPlanDecodeContext, PhysicalPlanNodeExt, PhysicalProtoConverterExtension,
};
use datafusion_proto::protobuf::PhysicalPlanNode;
use datafusion_proto::protobuf::physical_plan_node::PhysicalPlanType;
use prost::Message;

use super::{Codec, DECODING_CONTEXT, Guard, check_kind, unreadable, without_panic};
use crate::allowed::check_stage_operator;
use crate::join::ExecPlanRef;
use crate::operator_methods;

/// The first byte of an operand. No leaf begins with it, since it is no valid tag of a message.
pub(super) const KIND: u8 = b'o';

/// Stands for an input of the operator.
#[derive(Debug)]
pub(super) struct OperandExec {
    pub position: u8,
    properties: Arc<PlanProperties>,
}

/// Rejects an operator that [`check_stage_operator`] rejects.
pub fn encode_operator(operator: &ExecPlanRef) -> Result<Vec<u8>> {
    check_stage_operator(operator.as_ref())?;

    let mut operands: Vec<ExecPlanRef> = Vec::new();
    for (input, position) in operator.children().into_iter().zip(0..) {
        operands.push(Arc::new(OperandExec { position, properties: Arc::clone(input.properties()) }));
    }
    let options = ReplaceChildrenOptions::new(ChildrenPropertiesMode::Keep);
    let alone = Arc::clone(operator).replace_children(operands, options)?;
    Ok(DefaultPhysicalProtoConverter {}.execution_plan_to_proto(&alone, &Codec::default())?.encode_to_vec())
}

/// Decodes an operator over these inputs. Whatever the bytes hold, the result is an error or one allowed operator.
pub fn decode_operator(bytes: &[u8], inputs: &[ExecPlanRef]) -> Result<ExecPlanRef> {
    without_panic(|| {
        let node = PhysicalPlanNode::decode(bytes).map_err(|error| unreadable(&error))?;
        if !matches!(node.physical_plan_type, Some(PhysicalPlanType::HashJoin(_))) {
            check_kind(&node)?;
        }

        let codec = Codec { operands: inputs.to_vec(), ..Codec::default() };
        let context = PhysicalPlanDecodeContext::new(&DECODING_CONTEXT, &codec);
        let operator = node.try_into_physical_plan_with_context(&context, &Guard)?;

        let children = operator.children();
        let has_inputs = children.len() == inputs.len() && children.iter().zip(inputs).all(|(a, b)| Arc::ptr_eq(a, b));
        if !has_inputs {
            return plan_err!("{} does not read the inputs of its step", operator.name());
        }
        check_stage_operator(operator.as_ref())?;
        Ok(operator)
    })
}

impl DisplayAs for OperandExec {
    fn fmt_as(&self, _format: DisplayFormatType, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

impl ExecutionPlan for OperandExec {
    operator_methods!(leaf);

    fn name(&self) -> &'static str {
        "OperandExec"
    }

    fn properties(&self) -> &Arc<PlanProperties> {
        &self.properties
    }

    fn execute(&self, _partition: usize, _context: Arc<TaskContext>) -> Result<SendableRecordBatchStream> {
        internal_err!("an operand has no rows")
    }
}
