//! Runs the statements of PL/pgSQL that need neither the session nor a batch, without a future. A statement is declined
//! before it has had any effect.

use meridian_planner_base::error::SqlError;
use meridian_planner_syntax::routines::program::{EmbeddedSql, PlLine, PlStatement};

use crate::executor::RoutineInterpreter;
use crate::frame::{CallFrame, VariableValue};
use crate::plain::{PlainType, PlainValue};
use crate::scalar::Scalar;

/// The control flow after a statement.
pub(crate) enum StepFlow {
    Next,
    Exit(Option<String>),
    Continue(Option<String>),
    Return(Option<VariableValue>),
}

pub(crate) enum QuickStep<'a> {
    Done(Result<StepFlow, SqlError>),
    /// An IF has chosen these statements.
    Branch(&'a [PlLine]),
}

impl RoutineInterpreter<'_> {
    /// `None` if the statement is declined.
    pub(crate) fn try_step<'a>(&mut self, frame: &mut CallFrame, step: &'a PlStatement) -> Option<QuickStep<'a>> {
        let flow = match step {
            PlStatement::Assign { target, index: None, value, .. } => {
                let value = self.try_evaluate(frame, value)?;
                self.assign(frame, target, value).map(|()| StepFlow::Next)
            }
            PlStatement::Assign { target, index: Some(index), value, .. } => {
                let VariableValue::Scalar(element) = self.try_evaluate(frame, value)? else { return None };
                let VariableValue::Scalar(Scalar::Plain(PlainType::Int4, subscript)) =
                    self.try_evaluate(frame, index)?
                else {
                    return None;
                };
                frame.set_element(target, subscript.as_integer()?, &element)?;
                Ok(StepFlow::Next)
            }
            PlStatement::Choose { subject: None, branches, otherwise } => {
                for (condition, lines) in branches {
                    if self.try_holds(frame, condition)? {
                        return Some(QuickStep::Branch(lines));
                    }
                }
                return otherwise.as_deref().map(QuickStep::Branch);
            }
            PlStatement::Leave { continues, label, condition } => {
                let leaves = condition.as_ref().map_or(Some(true), |condition| self.try_holds(frame, condition))?;
                Ok(if leaves { StepFlow::leaving(*continues, label) } else { StepFlow::Next })
            }
            PlStatement::Return(None) => Ok(StepFlow::Return(None)),
            PlStatement::Return(Some(value)) => Ok(StepFlow::Return(Some(self.try_evaluate(frame, value)?))),
            _ => return None,
        };
        Some(QuickStep::Done(flow))
    }

    fn try_holds(&self, frame: &CallFrame, condition: &EmbeddedSql) -> Option<bool> {
        match self.try_evaluate(frame, condition)? {
            VariableValue::Scalar(Scalar::Plain(PlainType::Bool, value)) => Some(value == PlainValue::Bool(true)),
            _ => None,
        }
    }
}

impl StepFlow {
    /// CONTINUE or EXIT.
    pub(crate) fn leaving(continues: bool, label: &Option<String>) -> Self {
        if continues { Self::Continue(label.clone()) } else { Self::Exit(label.clone()) }
    }
}
