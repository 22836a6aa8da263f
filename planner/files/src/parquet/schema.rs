//! Changes the annotations of Parquet's columns where the crate's mapping to Arrow would lose a type or a value.

use std::sync::Arc;

use parquet::basic::LogicalType;
use parquet::errors::Result;
use parquet::schema::types::{SchemaDescriptor, Type, TypePtr};

/// A copy of a schema with some of its top-level columns replaced.
pub(super) fn map_columns(
    schema: &SchemaDescriptor,
    replace: impl Fn(usize, &TypePtr) -> Result<TypePtr>,
) -> Result<SchemaDescriptor> {
    let columns = schema.root_schema().get_fields().iter().enumerate().map(|(index, column)| replace(index, column));
    let root = Type::group_type_builder(schema.name()).with_fields(columns.collect::<Result<_>>()?).build()?;
    Ok(SchemaDescriptor::new(Arc::new(root)))
}

/// A copy of a column whose leaves have another logical type.
pub(super) fn annotate(column: &Type, logical: Option<&LogicalType>) -> Result<TypePtr> {
    Ok(Arc::new(match column {
        Type::PrimitiveType { basic_info, physical_type, type_length, .. } => {
            Type::primitive_type_builder(basic_info.name(), *physical_type)
                .with_repetition(basic_info.repetition())
                .with_length(*type_length)
                .with_logical_type(logical.cloned())
                .build()?
        }
        Type::GroupType { basic_info, fields } => Type::GroupType {
            basic_info: basic_info.clone(),
            fields: fields.iter().map(|field| annotate(field, logical)).collect::<Result<_>>()?,
        },
    }))
}
