//! The operator that fills gaps, in a logical plan.

use std::cmp::Ordering;
use std::fmt;
use std::sync::Arc;

use datafusion::common::{DFSchema, DFSchemaRef, Result, TableReference, internal_err};
use datafusion::logical_expr::{Expr, LogicalPlan, UserDefinedLogicalNodeCore};
use meridian_fragment::gap_fill::{FillMethod, GapFillSpec};

/// Adds a row for each bucket that a group does not have.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct GapFill {
    /// The rows of an aggregate, followed by the filled columns' inputs.
    rows: Arc<LogicalPlan>,
    /// One row with the bounds, and with values that are the same for all groups.
    settings: Arc<LogicalPlan>,
    pub filling: Arc<GapFillSpec>,
    schema: DFSchemaRef,
}

impl GapFill {
    /// `names` are those of the filled columns.
    pub(crate) fn try_new(
        rows: LogicalPlan,
        settings: LogicalPlan,
        filling: GapFillSpec,
        names: &[String],
    ) -> Result<Self> {
        let own =
            rows.schema().iter().take(filling.columns).map(|(qualifier, field)| (qualifier.cloned(), field.name()));
        let names: Vec<_> = own.chain(names.iter().map(|name| (None, name))).collect();
        let schema = Arc::new(schema_of(rows.schema(), &filling, &names)?);
        Ok(Self { rows: Arc::new(rows), settings: Arc::new(settings), filling: Arc::new(filling), schema })
    }

    pub(crate) fn output(&self) -> &DFSchemaRef {
        &self.schema
    }
}

fn schema_of(rows: &DFSchema, filling: &GapFillSpec, names: &[(Option<TableReference>, &String)]) -> Result<DFSchema> {
    let sources = (0..filling.columns).chain(filling.filled.iter().map(FillMethod::value));
    let field = |(source, (qualifier, name)): (usize, &(Option<TableReference>, &String))| {
        // Every column but the keys is NULL in some gap. Counts are not null below.
        let field = rows.field(source).as_ref().clone().with_name(*name).with_nullable(true);
        (qualifier.clone(), Arc::new(field))
    };
    DFSchema::new_with_metadata(sources.zip(names).map(field).collect(), rows.metadata().clone())
}

// Plans are sorted by DataFusion only to compare them. This operator has no order.
impl PartialOrd for GapFill {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        (self == other).then_some(Ordering::Equal)
    }
}

impl UserDefinedLogicalNodeCore for GapFill {
    fn name(&self) -> &'static str {
        "GapFill"
    }

    fn inputs(&self) -> Vec<&LogicalPlan> {
        vec![&self.rows, &self.settings]
    }

    fn schema(&self) -> &DFSchemaRef {
        &self.schema
    }

    fn expressions(&self) -> Vec<Expr> {
        Vec::new()
    }

    fn fmt_for_explain(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("gap filling")
    }

    fn with_exprs_and_inputs(&self, _exprs: Vec<Expr>, inputs: Vec<LogicalPlan>) -> Result<Self> {
        let Ok([rows, settings]) = <[LogicalPlan; 2]>::try_from(inputs) else {
            return internal_err!("gaps are filled with rows and settings");
        };
        // Types may have changed below. Names stay, since operators above use them.
        let names: Vec<_> = self.schema.iter().map(|(qualifier, field)| (qualifier.cloned(), field.name())).collect();
        let schema = Arc::new(schema_of(rows.schema(), &self.filling, &names)?);
        Ok(Self { rows: Arc::new(rows), settings: Arc::new(settings), filling: Arc::clone(&self.filling), schema })
    }
}
