//! A projection with both `n` and `n + 1` gives DataFusion an equivalence class: the second column equals the first
//! plus one. Each operator from there on compares all classes in pairs, also on the data nodes. So in a long list,
//! either the later items or the passed columns become copies, whose values DataFusion cannot trace.

use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;

use datafusion::common::metadata::FieldMetadata;
use datafusion::common::tree_node::{Transformed, TransformedResult};
use datafusion::common::{Column, ExprSchema, Result};
use datafusion::logical_expr::expr_rewriter::NamePreserver;
use datafusion::logical_expr::{Expr, LogicalPlan, Projection, lit, when};
use meridian_fragment::TreeWalk;
use meridian_planner_syntax::output_names::HIDDEN;

use crate::wide_schemas::{IndexedSchema, passed_column, projection};

/// Most items of a projection that get an equivalence class. 128 classes take 8,128 comparisons.
const CLASSES_MAX: usize = 128;

/// Must run after the optimizer, which would remove the copies.
pub(crate) fn limit_equivalences(plan: LogicalPlan) -> Result<LogicalPlan> {
    let limited = plan.transform_up(|node| match node {
        LogicalPlan::Projection(list) if list.expr.len() > CLASSES_MAX => {
            Ok(over_copies(list)?.update_data(LogicalPlan::Projection))
        }
        node => Ok(Transformed::no(node)),
    });
    limited.data()
}

fn over_copies(mut list: Projection) -> Result<Transformed<Projection>> {
    let (positions, input) = (excess_items(&list.expr), Arc::clone(list.input.schema()));
    if positions.is_empty() {
        return Ok(Transformed::no(list));
    }
    // Each copy that an item reads has a class of its own. A passed column loses its order by being copied.
    let read: HashSet<Column> = positions.iter().flat_map(|at| list.expr[*at].column_refs()).cloned().collect();
    if 2 * read.len() > positions.len() {
        return Ok(Transformed::yes(passing_copies(list, &read)?));
    }
    let (schema, names, mut copies) =
        (IndexedSchema::new(&input), NamePreserver::new_for_projection(), BTreeMap::new());
    for position in positions {
        let item = std::mem::take(&mut list.expr[position]);
        let name = names.save(&item);
        let item = item.transform_up(|part| {
            let Expr::Column(column) = part else { return Ok(Transformed::no(part)) };
            let source = schema.position_of(&column)?;
            copies.insert(source, column);
            Ok(Transformed::yes(Expr::Column(Column::new_unqualified(copy_name(source)))))
        })?;
        list.expr[position] = name.restore(item.data);
    }
    let mut columns: Vec<Expr> = input.columns().into_iter().map(Expr::Column).collect();
    for (source, column) in copies {
        let metadata = FieldMetadata::from(schema.field_from_column(&column)?.metadata());
        columns.push(copy_of(column)?.alias_with_metadata(copy_name(source), Some(metadata)));
    }
    list.input = Arc::new(LogicalPlan::Projection(projection(columns, list.input)?));
    Ok(Transformed::yes(list))
}

fn passing_copies(mut list: Projection, columns: &HashSet<Column>) -> Result<Projection> {
    for (item, (relation, field)) in list.expr.iter_mut().zip(list.schema.iter()) {
        if let Some(column) = passed_column(item).filter(|column| columns.contains(column)) {
            let metadata = Some(FieldMetadata::from(field.metadata()));
            *item = copy_of(column.clone())?.alias_qualified_with_metadata(relation.cloned(), field.name(), metadata);
        }
    }
    Ok(list)
}

/// A CASE with a constant condition returns the array itself, and every data node knows it.
fn copy_of(column: Column) -> Result<Expr> {
    when(lit(true), Expr::Column(column.clone())).otherwise(Expr::Column(column))
}

/// The positions of the items that would get a class beyond the limit.
fn excess_items(items: &[Expr]) -> Vec<usize> {
    let passed: HashSet<&Column> = items.iter().filter_map(passed_column).collect();
    let has_class = |item: &Expr| {
        let read = item.column_refs();
        passed_column(item).is_none() && !read.is_empty() && read.is_subset(&passed) && !item.is_volatile()
    };
    (0..items.len()).filter(|at| has_class(&items[*at])).skip(CLASSES_MAX).collect()
}

fn copy_name(source: usize) -> String {
    format!("copy{HIDDEN}of{source}")
}

#[cfg(test)]
mod tests {
    use datafusion::common::Result;
    use datafusion::physical_plan::ExecutionPlanProperties;
    use datafusion::prelude::{col, dataframe, lit};

    #[tokio::test]
    async fn datafusion_still_needs_this_module() -> Result<()> {
        let list = dataframe!("n" => [1, 2])?.select([col("n"), col("n") + lit(1)])?;
        let plan = list.create_physical_plan().await?;

        assert!(!plan.equivalence_properties().eq_group().is_empty(), "no class arises: delete column_copies.rs");
        Ok(())
    }
}
