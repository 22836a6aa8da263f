//! Runs the statements of PL/pgSQL that need neither the session nor a batch, without a future. A statement is declined
//! before it has had any effect.

use meridian_planner_base::error::SqlError;
use meridian_planner_catalog::routines::callee::DeclarationType;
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
            PlStatement::Assign { .. } if self.try_assign_in_place(frame, step).is_some() => Ok(StepFlow::Next),
            PlStatement::Assign { target, index: None, value, .. } => {
                let value = self.try_evaluate(frame, value)?;
                self.assign(frame, target, value).map(|()| StepFlow::Next)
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

    /// Runs the first statements, as long as they only replace plain values. Returns the others.
    pub(crate) fn run_plain_assignments<'a>(&self, frame: &mut CallFrame, lines: &'a [PlLine]) -> &'a [PlLine] {
        let done = lines.iter().take_while(|line| self.try_assign_in_place(frame, &line.step).is_some()).count();
        &lines[done..]
    }

    /// Replaces a plain variable or an element of an array. That cannot fail, and moves no value with its whole type.
    fn try_assign_in_place(&self, frame: &mut CallFrame, step: &PlStatement) -> Option<()> {
        let PlStatement::Assign { target, index, value, .. } = step else { return None };
        if let Some(index) = index {
            let (element_type, element) = self.try_evaluate_plain(frame, value)?;
            let (PlainType::Int4, subscript) = self.try_evaluate_plain(frame, index)? else { return None };
            return frame.set_element(target, subscript.as_integer()?, &Scalar::Plain(element_type, element));
        }

        let (position, None) = frame.find_position(target)? else { return None };
        let variable = &frame.variables[position];
        let DeclarationType::Value(declared) = &variable.declared else { return None };
        let wanted = PlainType::of(declared)?;
        if variable.is_constant || variable.not_null || declared.modifier.is_some() {
            return None;
        }

        let (given, value) = self.try_evaluate_plain(frame, value)?;
        if given != wanted && !given.casts_to(wanted) {
            return None;
        }
        frame.variables[position].replace_plain(wanted, value.cast(given, wanted)?);
        Some(())
    }

    pub(crate) fn try_holds(&self, frame: &CallFrame, condition: &EmbeddedSql) -> Option<bool> {
        let (PlainType::Bool, value) = self.try_evaluate_plain(frame, condition)? else { return None };
        Some(value == PlainValue::Bool(true))
    }
}

impl StepFlow {
    /// CONTINUE or EXIT.
    pub(crate) fn leaving(continues: bool, label: &Option<String>) -> Self {
        if continues { Self::Continue(label.clone()) } else { Self::Exit(label.clone()) }
    }
}
