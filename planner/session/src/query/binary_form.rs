//! The binary form of values that leave a plan as strings: anonymous records, vectors and named OIDs.

use std::sync::Arc;

use arrow::array::{ArrayRef, BinaryBuilder, RecordBatch};
use bytes::{BufMut, BytesMut};
use futures::StreamExt;
use meridian_pgtypes::{FormatSettings, ValueEncoder, from_text, split_array, split_record, to_text, write_array_head};
use meridian_planner_base::catalog_types::CatalogType;
use meridian_planner_base::error::SqlError;
use meridian_planner_base::outcome::{OutputColumn, RowStream};
use meridian_planner_base::wire_type::{WireLayout, WireType};
use meridian_planner_logical::functions::identifiers::ObjectLookup;
use meridian_planner_logical::relations::RelationProvider;
use meridian_proto::SqlType;
use meridian_proto::arrays::ArrayDimension;

use crate::session::Session;

struct BinaryWriter {
    objects: Arc<dyn ObjectLookup>,
    format: FormatSettings,
}

impl Session {
    /// Notes which columns of the next execution the client wants in binary.
    pub fn set_binary_columns(&mut self, columns: &[OutputColumn], binary: &[bool]) {
        let is_named = |column: &OutputColumn| column.catalog_type.is_some_and(CatalogType::is_named);
        self.binary_columns.clear();
        self.binary_columns
            .extend(columns.iter().zip(binary).map(|(column, is_binary)| *is_binary && is_named(column)));
    }

    /// Replaces such strings by the bytes of their binary form, in the columns that are sent in `binary`.
    pub fn in_binary_form(&self, columns: &mut [OutputColumn], binary: &[bool], rows: RowStream) -> RowStream {
        let mut converted = Vec::new();
        for (position, (column, is_binary)) in columns.iter_mut().zip(binary).enumerate() {
            if let Some(wire_type) = column.wire_type.clone().filter(|_| *is_binary) {
                converted.push((position, std::mem::replace(&mut column.sql_type, SqlType::Bytea), wire_type));
            }
        }
        if converted.is_empty() {
            return rows;
        }
        let writer =
            BinaryWriter { objects: RelationProvider::objects(&self.current_catalog()), format: self.format() };
        let convert = move |batch: Result<RecordBatch, SqlError>| -> Result<RecordBatch, SqlError> {
            let mut arrays = batch?.columns().to_vec();
            for (position, held, wire_type) in &converted {
                arrays[*position] = writer.column(&arrays[*position], held, wire_type)?;
            }
            Ok(RecordBatch::try_from_iter(arrays.into_iter().map(|array| ("", array)))?)
        };
        rows.map(convert).boxed()
    }
}

impl BinaryWriter {
    fn column(&self, values: &ArrayRef, held: &SqlType, wire_type: &WireType) -> Result<ArrayRef, SqlError> {
        let (mut column, mut out) = (BinaryBuilder::new(), BytesMut::new());
        for text in (0..values.len()).map(|row| to_text(held, values, row, &self.format)) {
            out.clear();
            text.iter().try_for_each(|text| self.value(text.as_bytes(), wire_type, &mut out))?;
            column.append_option(text.map(|_| &out[..]));
        }
        Ok(Arc::new(column.finish()))
    }

    fn value(&self, text: &[u8], wire_type: &WireType, out: &mut BytesMut) -> Result<(), SqlError> {
        match &wire_type.layout {
            WireLayout::Sql(own) => {
                ValueEncoder::new(own, &from_text(own, text, &self.format)?, &self.format).binary(0, out)
            }
            WireLayout::Catalog(CatalogType::Int2Vector) => {
                self.vector(text, &WireType { oid: SqlType::Int2.oid(), layout: WireLayout::Sql(SqlType::Int2) }, out)?;
            }
            WireLayout::Catalog(CatalogType::OidVector) => {
                let oid = CatalogType::Oid;
                self.vector(text, &WireType { oid: oid.oid(), layout: WireLayout::Catalog(oid) }, out)?;
            }
            WireLayout::Catalog(CatalogType::Char) => out.put_u8(text.first().copied().unwrap_or(0)),
            WireLayout::Catalog(own) if own.arrow().is_integer() => {
                out.put_u32(self.objects.find(*own, &String::from_utf8_lossy(text))?);
            }
            WireLayout::Catalog(_) => out.put_slice(text),
            WireLayout::Array(element) => {
                let (shape, texts) = split_array(text)?;
                self.array(shape.dimensions(), &texts, element, out)?;
            }
            WireLayout::Record(fields) => {
                out.put_i32(count(fields.len()));
                for (text, field) in split_record(text, fields.len(), false)?.iter().zip(fields) {
                    out.put_u32(field.oid);
                    self.field(text.as_deref(), field, out)?;
                }
            }
        }
        Ok(())
    }

    fn vector(&self, text: &[u8], element: &WireType, out: &mut BytesMut) -> Result<(), SqlError> {
        let numbers = text.split(|byte| *byte == b' ').filter(|number| !number.is_empty());
        let texts: Vec<_> = numbers.map(|number| Some(number.to_vec())).collect();
        // An empty array has no dimension, but an empty vector has one.
        self.array(&[ArrayDimension { lower: 0, length: texts.len() as i64 }], &texts, element, out)
    }

    fn array(
        &self,
        dimensions: &[ArrayDimension],
        texts: &[Option<Vec<u8>>],
        element: &WireType,
        out: &mut BytesMut,
    ) -> Result<(), SqlError> {
        write_array_head(dimensions, texts.contains(&None), element.oid, out);
        texts.iter().try_for_each(|text| self.field(text.as_deref(), element, out))
    }

    /// Writes a value after its length, which is -1 for NULL.
    fn field(&self, text: Option<&[u8]>, wire_type: &WireType, out: &mut BytesMut) -> Result<(), SqlError> {
        out.put_i32(-1);
        let (Some(text), start) = (text, out.len()) else { return Ok(()) };
        self.value(text, wire_type, out)?;
        let length = count(out.len() - start);
        out[start - size_of::<i32>()..start].copy_from_slice(&length.to_be_bytes());
        Ok(())
    }
}

fn count(length: usize) -> i32 {
    i32::try_from(length).unwrap_or(i32::MAX)
}
