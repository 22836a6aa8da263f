//! The changes of a table after which its earlier rows can still be read with today's definition (R33).

use meridian_proto::catalog::Table;
use meridian_proto::schema::Column;

/// The table `now` with its compatible changes since `was` taken back. `None` if its columns or its primary key have
/// changed in another way. Queries rely on the primary key, which earlier rows may violate, but on no other constraint.
pub(super) fn without_compatible_changes(was: &Table, now: &Table) -> Option<Table> {
    let is_kept = |(old, new): (&Column, &Column)| {
        let Column { not_null, default, collation, .. } = old.clone();
        *old == Column { not_null, default, collation, ..new.clone() }
    };
    let keeps_columns =
        was.schema.fits_into(&now.schema) && was.schema.columns.iter().zip(&now.schema.columns).all(is_kept);
    let had_key = now.primary_key().is_none_or(|new| was.primary_key().is_some_and(|old| old.columns == new.columns));
    let Table { schema, constraints, generated, in_sync_min, skips_foreign_keys, .. } = was.clone();
    (keeps_columns && had_key).then(|| Table {
        schema,
        constraints,
        generated,
        in_sync_min,
        skips_foreign_keys,
        ..now.clone()
    })
}
