//! Makes a generic write from the syntax of a statement, and binds later statements of its shape by it.

use meridian_planner_binder::statement::{BoundOperation, BoundStatement};
use meridian_planner_logical::generic_plan::GenericPlanBuilder;
use meridian_planner_logical::plan::StatementPlanner;
use meridian_planner_syntax::statements::insert::{InsertSource, InsertStatement};
use meridian_planner_syntax::statements::writes::WriteSyntax;
use meridian_planner_write::executors::GenericWrite;

/// `model` is the statement without its constants. `planning` must put its plan parameters into `generic`.
pub(super) fn generalize_insert(
    model: &InsertStatement,
    planning: &StatementPlanner,
    generic: &GenericPlanBuilder<'_>,
) -> Option<GenericWrite> {
    let values = model.simple_values()?;
    let BoundOperation::Insert(insert) = planning.bind_insert(model).ok()?.main else { return None };
    GenericWrite::for_insert(insert, values, planning, generic)
}

/// The bound form of a statement with the write's shape; `None` if a constant needs a cast.
pub(super) fn bind_generic(generic: &GenericWrite, syntax: WriteSyntax<'_>) -> Option<BoundStatement> {
    let WriteSyntax::Insert(insert) = syntax else { return generic.bind_change() };
    let InsertSource::Values(values, None) = &insert.source else { return None };
    generic.bind_insert(values)
}
