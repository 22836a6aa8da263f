//! The SQL of a table's definition: its defaults, generated columns, checks, policies, and expressions of indexes.

use meridian_planner_base::error::SqlError;
use meridian_planner_syntax::statements::indexes::IndexShape;
use meridian_proto::catalog::Table;
use meridian_proto::constraint::{Constraint, ConstraintKind, GeneratedKind};

/// The word as stored definitions spell it.
const COLLATE: &str = " COLLATE ";

pub(super) fn all_expressions(table: &Table) -> Vec<String> {
    let defaults = table.schema.columns.iter().filter_map(|column| column.default.clone());
    let generated = table.generated.iter().filter_map(|generated| match &generated.kind {
        GeneratedKind::Stored(text) => Some(text.clone()),
        GeneratedKind::Identity { .. } => None,
    });
    let policies = table.row_security.policies.iter().flat_map(|policy| policy.conditions()).cloned();
    defaults.chain(generated).chain(policies).chain(table.constraints.iter().flat_map(constraint_expressions)).collect()
}

pub(super) fn constraint_expressions(constraint: &Constraint) -> Vec<String> {
    match &constraint.kind {
        ConstraintKind::Check(text) => vec![text.clone()],
        ConstraintKind::Key(key) => key.parts.iter().chain(&key.condition).cloned().collect(),
        ConstraintKind::Index(text) => {
            computed_index(text).iter_mut().flat_map(index_expressions).map(std::mem::take).collect()
        }
        ConstraintKind::Foreign(_) => Vec::new(),
    }
}

/// The table with a new text for each expression; `None` if all stay the same.
pub(super) fn with_expressions(
    table: &Table,
    rewrite: &dyn Fn(&str) -> Result<String, SqlError>,
) -> Result<Option<Table>, SqlError> {
    let replace = |text: &mut String| rewrite(text).map(|new| *text = new);
    let mut new = table.clone();
    new.schema.columns.iter_mut().filter_map(|column| column.default.as_mut()).try_for_each(replace)?;
    new.row_security.conditions_mut().try_for_each(replace)?;
    for generated in &mut new.generated {
        if let GeneratedKind::Stored(text) = &mut generated.kind {
            replace(text)?;
        }
    }
    for constraint in &mut new.constraints {
        match &mut constraint.kind {
            ConstraintKind::Check(text) => replace(text)?,
            ConstraintKind::Key(key) => key.parts.iter_mut().chain(&mut key.condition).try_for_each(replace)?,
            ConstraintKind::Index(text) => {
                let Some(before) = computed_index(text) else { continue };
                let mut after = before.clone();
                index_expressions(&mut after).try_for_each(replace)?;
                if after != before {
                    *text = after.stored();
                }
            }
            ConstraintKind::Foreign(_) => {}
        }
    }
    Ok((new != *table).then_some(new))
}

/// `None` for a list of plain columns, which spares each DROP the parsing of most indexes.
fn computed_index(text: &str) -> Option<IndexShape> {
    (text.matches('(').count() > 1 || !text.ends_with(')') || text.contains(COLLATE))
        .then(|| IndexShape::parse(text))?
}

fn index_expressions(index: &mut IndexShape) -> impl Iterator<Item = &mut String> {
    let computed = index.parts.iter_mut().filter(|part| part.column.is_none() || part.value.contains(COLLATE));
    computed.map(|part| &mut part.value).chain(&mut index.condition)
}

/// Spares a DROP or a rename the binding of most definitions in the catalog.
pub(super) fn may_name(text: &str, relation: &str) -> bool {
    let words = relation.to_lowercase();
    words.split(['\'', '"', '\\']).all(|word| text.to_lowercase().contains(word))
}
