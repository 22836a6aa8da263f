//! A bound write without the values of one statement, and the expressions that are compiled from it. Like a generic
//! plan it holds no snapshot, no session and no time.

use std::sync::{Arc, OnceLock};

use crate::properties::WriteProperties;
use arrow::array::ArrayRef;
use arrow::datatypes::SchemaRef;
use datafusion::common::DFSchema;
use datafusion::physical_expr::PhysicalExpr;
use meridian_planner_base::environment::StatementEnvironment;
use meridian_planner_base::error::SqlError;
use meridian_planner_binder::output::OutputQuery;
use meridian_planner_binder::statement::{BoundChange, BoundInsert, BoundOperation, BoundSource, BoundStatement};
use meridian_planner_binder::statement::{ValuesCell, ValuesList};
use meridian_planner_generic::clocks::ClockParameters;
use meridian_planner_logical::generic_plan::GenericPlanBuilder;
use meridian_planner_logical::plan::StatementPlanner;
use meridian_proto::SqlType;
use meridian_proto::catalog::Table;

use crate::parts::compiled_conflict::CompiledConflict;
use crate::parts::rows::{RowMaker, evaluate};

pub struct GenericWrite {
    /// An INSERT without its rows, or an UPDATE or DELETE without its query, whose plan is in the plan cache.
    operation: BoundOperation,
    pub table: Arc<Table>,
    pub schema: SchemaRef,
    /// The columns of VALUES.
    columns: Vec<ValuesColumn>,
    /// `None` for DELETE, and if a default or a check calls a function of the session.
    maker: Option<RowMaker>,
    conflict: Option<CompiledConflict>,
    clocks: ClockParameters,
    /// Filled by the first statement that finds this write in the cache.
    pub properties: OnceLock<WriteProperties>,
}

enum ValuesColumn {
    /// Constants and parameters that are read as this type.
    Plain(SqlType),
    /// One expression, or DEFAULT, in all rows; `None` for a column without a default.
    Repeated(Option<Arc<dyn PhysicalExpr>>),
}

impl GenericWrite {
    /// `insert` is bound without its constants. `planning` must put its plan parameters into `generic`.
    pub fn for_insert(
        insert: Arc<BoundInsert>,
        values: &ValuesList,
        planning: &StatementPlanner,
        generic: &GenericPlanBuilder<'_>,
    ) -> Option<Self> {
        let is_self_contained = insert.queries().all(|rows| rows.is_scalar() && !rows.calls_routine())
            && insert.all_policies().all(|policies| policies.is_self_contained());
        if !is_self_contained || insert.source.query().is_some() || insert.given.len() != values.width {
            return None;
        }

        let table = Arc::clone(&insert.table);
        let conflict = insert.conflict.as_ref().map(|conflict| CompiledConflict::try_new(conflict, &table, planning));
        Some(Self {
            columns: compile_columns(&insert, values, planning).ok()?,
            conflict: conflict.transpose().ok()?,
            maker: RowMaker::new(Arc::clone(&table), insert.given.clone(), planning).ok(),
            clocks: ClockParameters::new(generic),
            schema: table.schema.arrow(),
            operation: BoundOperation::Insert(insert),
            properties: OnceLock::new(),
            table,
        })
    }

    /// Only the query of a change depends on its constants, as long as RETURNING has just columns.
    pub fn for_change(
        change: &BoundChange,
        planning: &StatementPlanner,
        generic: &GenericPlanBuilder<'_>,
    ) -> Option<Self> {
        if change.rows.calls_routine()
            || !change.policies.is_self_contained()
            || change.returning.as_ref().is_some_and(|returning| returning.positions.is_none())
        {
            return None;
        }

        let rows = OutputQuery { query: Arc::default(), uses: Vec::new(), inputs: None };
        Some(Self {
            operation: BoundOperation::Change(Box::new(BoundChange { rows, ..change.clone() })),
            table: Arc::clone(&change.table),
            schema: change.table.schema.arrow(),
            columns: Vec::new(),
            // With a routine in a default or a check, the rows may be changed one by one, which needs the query.
            maker: RowMaker::for_change(change, planning).ok()?,
            conflict: None,
            properties: OnceLock::new(),
            clocks: ClockParameters::new(generic),
        })
    }

    /// The bound form of an UPDATE or a DELETE of this shape.
    pub fn bind_change(&self) -> Option<BoundStatement> {
        let BoundOperation::Change(change) = &self.operation else { return None };
        Some(statement_of(BoundOperation::Change(change.clone())))
    }

    /// The bound form of an INSERT of this shape; `None` if a constant needs a cast.
    pub fn bind_insert(&self, values: &Arc<ValuesList>) -> Option<BoundStatement> {
        let BoundOperation::Insert(insert) = &self.operation else { return None };
        if !self.takes(values) {
            return None;
        }

        let insert = BoundInsert {
            table: Arc::clone(&insert.table),
            access: insert.access.clone(),
            checks: insert.checks.clone(),
            policies: insert.policies.clone(),
            given: insert.given.clone(),
            source: BoundSource::Values(Arc::clone(values), Vec::new()),
            conflict: insert.conflict.clone(),
            returning: insert.returning.clone(),
        };
        Some(statement_of(BoundOperation::Insert(Arc::new(insert))))
    }

    fn takes(&self, values: &ValuesList) -> bool {
        self.columns.iter().enumerate().all(|(index, column)| {
            (0..values.rows).all(|row| match column {
                ValuesColumn::Plain(sql_type) => values.is_plain(row, index, sql_type),
                ValuesColumn::Repeated(_) => values.cell(row, index).is_computed(),
            })
        })
    }

    /// The values of a column of VALUES; `None` if they are read from its cells.
    pub fn column(
        &self,
        index: usize,
        rows: usize,
        environment: &StatementEnvironment,
    ) -> Option<Result<ArrayRef, SqlError>> {
        let ValuesColumn::Repeated(Some(value)) = &self.columns[index] else { return None };
        let value = self.clocks.bind(value, &self.schema, environment);
        Some(value.map_err(SqlError::from).and_then(|value| evaluate(&value, rows)))
    }

    pub fn maker(&self, environment: &StatementEnvironment) -> Option<RowMaker> {
        self.maker.as_ref()?.for_statement(&self.clocks, environment).ok()
    }

    pub(super) fn conflict(&self, environment: &StatementEnvironment) -> Option<CompiledConflict> {
        self.conflict.as_ref()?.for_statement(&self.clocks, environment).ok()
    }
}

fn statement_of(main: BoundOperation) -> BoundStatement {
    BoundStatement { parts: Vec::new(), main, after_main: Vec::new(), cell_parameters: Vec::new(), locked_change: None }
}

fn compile_columns(
    insert: &BoundInsert,
    values: &ValuesList,
    planning: &StatementPlanner,
) -> Result<Vec<ValuesColumn>, SqlError> {
    let column = |(index, position): (usize, &usize)| match values.cell(0, index) {
        ValuesCell::Default => ValuesColumn::Repeated(None),
        _ => ValuesColumn::Plain(planning.type_of(&insert.table.schema.columns[*position])),
    };

    let mut columns: Vec<_> = insert.given.iter().enumerate().map(column).collect();
    let no_input = Arc::new(DFSchema::empty());
    for group in insert.source.cells() {
        for ((_, index), value) in group.places.iter().zip(planning.output_expressions(&group.row, &no_input)?) {
            columns[*index] = ValuesColumn::Repeated(Some(planning.compile(value, &no_input)?));
        }
    }
    Ok(columns)
}
