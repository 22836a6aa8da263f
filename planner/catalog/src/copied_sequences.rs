//! The copy of a table takes its numbers from copies of the table's sequences.

use meridian_hyperfunctions::quote_identifier;
use meridian_planner_syntax::literals::map_relation_literals;
use meridian_planner_syntax::name::QualifiedName;
use meridian_planner_syntax::own_columns::unqualify_columns;
use meridian_proto::catalog::Table;
use meridian_proto::constraint::ConstraintKind;
use meridian_proto::object::SchemaObject;

/// Makes the defaults and checks of a table name the second sequence of each pair instead of the first.
pub fn redirect_sequences(table: &mut Table, copies: &[(&SchemaObject, SchemaObject)]) {
    // Earlier releases have stored columns with the name of the original table.
    unqualify_columns(table);
    let path_of_copy = |named: &QualifiedName| {
        let (_, copy) = copies.iter().find(|(old, _)| {
            old.name == named.name && named.schema.as_ref().is_none_or(|schema| *schema == old.namespace)
        })?;
        Some(format!("{}.{}", quote_identifier(&copy.namespace), quote_identifier(&copy.name)))
    };
    let checks = table.constraints.iter_mut().filter_map(|constraint| match &mut constraint.kind {
        ConstraintKind::Check(condition) => Some(condition),
        _ => None,
    });
    for text in table.schema.columns.iter_mut().filter_map(|column| column.default.as_mut()).chain(checks) {
        // An unreadable expression must not cost the table's rows. It fails where it is used.
        if let Ok(redirected) = map_relation_literals(text, &path_of_copy) {
            *text = redirected;
        }
    }
}
