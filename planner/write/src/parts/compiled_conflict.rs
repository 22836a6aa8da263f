//! The part of an ON CONFLICT clause that needs no snapshot.

use std::sync::Arc;

use arrow::datatypes::SchemaRef;
use datafusion::common::DFSchema;
use datafusion::physical_expr::PhysicalExpr;
use meridian_planner_base::environment::StatementEnvironment;
use meridian_planner_base::error::SqlError;
use meridian_planner_binder::output::OutputQuery;
use meridian_planner_binder::statement::BoundConflict;
use meridian_planner_generic::clocks::ClockParameters;
use meridian_planner_logical::plan::StatementPlanner;
use meridian_planner_logical::spool::numbered_fields;
use meridian_proto::catalog::Table;

use super::rows::RowMaker;

pub struct CompiledConflict {
    /// Names of the keys whose conflicts the clause handles.
    pub arbiters: Vec<String>,
    /// `None` for DO NOTHING, and for a clause with subqueries.
    pub values: Option<ConflictValues>,
    /// `None` for DO NOTHING.
    pub maker: Option<RowMaker>,
}

/// Expressions over the columns of the existing row, followed by those of the offered one.
pub struct ConflictValues {
    pub values: Vec<Arc<dyn PhysicalExpr>>,
    pub condition: Option<Arc<dyn PhysicalExpr>>,
    pub schema: SchemaRef,
}

impl CompiledConflict {
    pub fn try_new(
        conflict: &BoundConflict,
        table: &Arc<Table>,
        planning: &StatementPlanner,
    ) -> Result<Self, SqlError> {
        let arbiters = planning.arbiters(table, &conflict.key)?;
        let Some(update) = &conflict.update else { return Ok(Self { arbiters, values: None, maker: None }) };
        let values =
            if update.rows.is_scalar() { Some(ConflictValues::try_new(&update.rows, table, planning)?) } else { None };
        let maker = RowMaker::new(Arc::clone(table), (0..table.schema.columns.len()).collect(), planning)?;
        Ok(Self { arbiters, values, maker: Some(maker) })
    }

    pub fn for_statement(
        &self,
        clocks: &ClockParameters,
        environment: &StatementEnvironment,
    ) -> Result<Self, SqlError> {
        Ok(Self {
            arbiters: self.arbiters.clone(),
            values: self.values.as_ref().map(|values| values.for_statement(clocks, environment)).transpose()?,
            maker: self.maker.as_ref().map(|maker| maker.for_statement(clocks, environment)).transpose()?,
        })
    }
}

impl ConflictValues {
    fn try_new(rows: &OutputQuery, table: &Table, planning: &StatementPlanner) -> Result<Self, SqlError> {
        let schema = numbered_fields(&[&table.schema.arrow().fields()[..]; 2].concat());
        let columns = Arc::new(DFSchema::try_from(Arc::clone(&schema))?);
        let values = planning.output_expressions(rows, &columns)?.into_iter();
        let mut values = values.map(|value| planning.compile(value, &columns)).collect::<Result<Vec<_>, _>>()?;
        let condition = if rows.query.condition.is_some() { values.pop() } else { None };
        Ok(Self { values, condition, schema })
    }

    fn for_statement(&self, clocks: &ClockParameters, environment: &StatementEnvironment) -> Result<Self, SqlError> {
        let bind = |value| clocks.bind(value, &self.schema, environment);
        Ok(Self {
            values: self.values.iter().map(bind).collect::<Result<_, _>>()?,
            condition: self.condition.as_ref().map(bind).transpose()?,
            schema: Arc::clone(&self.schema),
        })
    }
}
