//! Projections of very many columns. DataFusion finds a column by comparing its name with all names of the schema.

use std::collections::HashMap;
use std::sync::Arc;

use arrow::datatypes::FieldRef;
use datafusion::common::{Column, DFSchema, ExprSchema, Result};
use datafusion::logical_expr::{Expr, ExprSchemable, LogicalPlan, Projection};

/// Most columns of a schema that is searched by name. Up to here, the searches are a small part of planning.
pub(crate) const NARROW_COLUMNS_MAX: usize = 64;

/// A schema with a hash table of its names.
#[derive(Debug)]
pub(crate) struct IndexedSchema<'a> {
    schema: &'a DFSchema,
    /// `None` for a name that several relations have.
    positions: HashMap<&'a str, Option<usize>>,
}

impl<'a> IndexedSchema<'a> {
    pub(crate) fn new(schema: &'a DFSchema) -> Self {
        let mut positions = HashMap::with_capacity(schema.fields().len());
        for (position, field) in schema.fields().iter().enumerate() {
            positions.entry(field.name().as_str()).and_modify(|known| *known = None).or_insert(Some(position));
        }
        Self { schema, positions }
    }

    pub(crate) fn position_of(&self, column: &Column) -> Result<usize> {
        self.unique_position(column).map_or_else(|| self.schema.index_of_column(column), Ok)
    }

    fn unique_position(&self, column: &Column) -> Option<usize> {
        let position = (*self.positions.get(column.name.as_str())?)?;
        let fits = column.relation.is_none() || column.relation.as_ref() == self.schema.qualified_field(position).0;
        fits.then_some(position)
    }
}

impl ExprSchema for IndexedSchema<'_> {
    fn field_from_column(&self, column: &Column) -> Result<&FieldRef> {
        match self.unique_position(column) {
            Some(position) => Ok(self.schema.field(position)),
            None => self.schema.field_from_column(column),
        }
    }
}

/// Like [`Projection::try_new`], in linear time.
pub(crate) fn projection(items: Vec<Expr>, input: Arc<LogicalPlan>) -> Result<Projection> {
    // Only DataFusion derives functional dependencies. They can save a sort or a DISTINCT.
    let schema = input.schema();
    if items.len().min(schema.fields().len()) <= NARROW_COLUMNS_MAX {
        return Projection::try_new(items, input);
    }
    let output = projected_schema(&items, schema)?;
    Projection::try_new_with_schema(items, input, Arc::new(output))
}

/// The schema of a projection, without functional dependencies.
pub(crate) fn projected_schema(items: &[Expr], input: &DFSchema) -> Result<DFSchema> {
    let indexed = IndexedSchema::new(input);
    let fields = items.iter().map(|item| item.to_field(&indexed)).collect::<Result<_>>()?;
    DFSchema::new_with_metadata(fields, input.metadata().clone())
}

/// The column that an item of a projection passes on, under any name.
pub(crate) fn passed_column(item: &Expr) -> Option<&Column> {
    match item {
        Expr::Alias(alias) => alias.expr.try_as_col(),
        other => other.try_as_col(),
    }
}
