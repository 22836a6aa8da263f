//! Records, which are Arrow structs.

use std::sync::Arc;

use arrow::datatypes::DataType;
use datafusion::logical_expr::{Expr, Operator, lit};
use meridian_hyperfunctions::quote_identifier;
use meridian_planner_base::catalog_types::CatalogType;
use meridian_planner_binder::types::{BoundRecord, ExprType, Typmod, record_of};
use meridian_proto::SqlType;
use meridian_proto::modifier::ARRAY_OID_BIT;

use super::value::DeclaredType;
use super::value::joined;
use super::{LoweredExpr, QueryLowering, Result, lost};
use crate::functions::convert::{from_text, to_text};
use crate::functions::records::{self, ROW_OF};

impl QueryLowering<'_> {
    /// The OID for the rows of a table or view, which is the relation's own, or for an array of them.
    pub(super) fn row_type_oid(&self, row_type: &ExprType) -> Result<Option<u32>> {
        let ExprType::Record(record) = row_type.innermost() else { return Ok(None) };
        let Some(name) = record.name.as_ref().filter(|_| record.composite.is_none()) else { return Ok(None) };
        let path: Vec<_> = name.schema.iter().chain([&name.name]).map(|part| quote_identifier(part)).collect();
        let oid = self.catalog().objects().find(CatalogType::Regclass, &path.join("."))?;
        Ok(Some(if row_type.element().is_some() { oid | ARRAY_OID_BIT } else { oid }))
    }

    /// A record of these fields, or NULL where `is_there` does not hold.
    pub(super) fn row(&mut self, is_there: Expr, fields: Vec<LoweredExpr>) -> Result<LoweredExpr> {
        let kernel = records::row_of(record_of(fields.iter().map(|field| field.data_type.clone())));
        self.invoke(&kernel, [vec![LoweredExpr::flag(is_there)], fields].concat())
    }

    pub(super) fn field(&mut self, record: LoweredExpr, position: usize) -> Result<LoweredExpr> {
        let DataType::Struct(fields) = &record.data_type else { return Err(lost("a record")) };
        let data_type = fields.get(position).ok_or_else(|| lost("a field"))?.data_type().clone();
        match record.expr {
            Expr::ScalarFunction(mut row) if row.name() == ROW_OF && row.args[0] == lit(true) => {
                Ok(LoweredExpr::new(row.args.swap_remove(position + 1), data_type))
            }
            _ => self.invoke(&records::field_of(data_type), vec![record, LoweredExpr::constant(position as u64)]),
        }
    }

    /// Builds an expression from whether a record is there, and from its fields.
    pub(super) fn with_fields(
        &mut self,
        record: LoweredExpr,
        body: impl FnOnce(&mut Self, Expr, Vec<LoweredExpr>) -> Result<LoweredExpr>,
    ) -> Result<LoweredExpr> {
        let DataType::Struct(fields) = record.data_type.clone() else { return Err(lost("a record")) };
        if let Expr::ScalarFunction(row) = &record.expr
            && row.name() == ROW_OF
        {
            let values = row.args[1..]
                .iter()
                .zip(&fields)
                .map(|(expr, field)| LoweredExpr::new(expr.clone(), field.data_type().clone()));
            return body(self, row.args[0].clone(), values.collect());
        }
        self.once(record, |lowering, record| {
            let values = (0..fields.len()).map(|at| lowering.field(record.clone(), at)).collect::<Result<_>>()?;
            body(lowering, record.expr.is_not_null(), values)
        })
    }

    /// A record IS NULL if all its fields are, and IS NOT NULL if none is.
    pub(super) fn test_record(&mut self, record: LoweredExpr, is_null: bool) -> Result<LoweredExpr> {
        self.with_fields(record, |_, is_there, fields| {
            let test = if is_null { Expr::is_null } else { Expr::is_not_null };
            let all = joined(fields.into_iter().map(|field| test(field.expr)).collect(), Operator::And);
            Ok(LoweredExpr::flag(if is_null { is_there.is_not_true().or(all) } else { is_there.is_true().and(all) }))
        })
    }

    /// A value of a composite type, or an array of them, as tables and results hold it.
    pub(super) fn packed(&mut self, value: LoweredExpr, value_type: &ExprType) -> Result<LoweredExpr> {
        self.invoke(&records::pack(value_type.sql_type(None)), vec![value])
    }

    /// A column's value as plans hold it.
    pub(super) fn unpacked(&mut self, value: LoweredExpr, value_type: &ExprType) -> Result<LoweredExpr> {
        match value_type.composite().map(|_| value_type.sql_type(None)) {
            Some(packed) if packed.arrow() == value.data_type => self.invoke(&records::unpack(packed), vec![value]),
            _ => Ok(value),
        }
    }

    pub(super) fn cast_record(
        &mut self,
        record: LoweredExpr,
        from: &BoundRecord,
        to: &BoundRecord,
    ) -> Result<LoweredExpr> {
        self.with_fields(record, |lowering, is_there, fields| {
            let types = from.fields.iter().zip(&to.fields);
            let cast =
                |(value, (from, to)): (LoweredExpr, (_, _))| lowering.cast(value, Into::into(from), Into::into(to));
            let fields = fields.into_iter().zip(types).map(cast).collect::<Result<_>>()?;
            lowering.row(is_there, fields)
        })
    }

    pub(super) fn write_record(&mut self, record: LoweredExpr, record_type: &BoundRecord) -> Result<LoweredExpr> {
        self.with_fields(record, |lowering, is_there, fields| {
            let texts =
                fields.into_iter().zip(&record_type.fields).map(|(value, field)| lowering.output(value, field.into()));
            let texts = texts.collect::<Result<Vec<_>>>()?;
            lowering.invoke(&records::record_out(), [vec![LoweredExpr::flag(is_there)], texts].concat())
        })
    }

    /// A field that is too long is rejected, where a cast would cut it.
    pub(super) fn read_field(&mut self, text: LoweredExpr, to: DeclaredType<'_>) -> Result<LoweredExpr> {
        let is_limited = matches!(to.typmod, Some(Typmod::Length(_)));
        let text = if is_limited { self.checked_as(text, to.value_type.sql_type(to.typmod)) } else { text };
        self.input(text, to)
    }

    /// A text after it was read as a column of this type would read it.
    fn checked_as(&self, text: LoweredExpr, sql_type: SqlType) -> LoweredExpr {
        let read = from_text(text.expr, sql_type.clone(), &self.statement.environment.format);
        LoweredExpr::text(to_text(read, sql_type, &Arc::default()))
    }

    pub(super) fn read_record(&mut self, text: LoweredExpr, record_type: &BoundRecord) -> Result<LoweredExpr> {
        let text = match &record_type.composite {
            Some(composite) => self.checked_as(text, SqlType::Record(Arc::clone(composite))),
            None => text,
        };
        let texts =
            self.invoke(&records::record_in(), vec![text, LoweredExpr::constant(record_type.fields.len() as u64)])?;
        self.once(texts, |lowering, texts| {
            let mut fields = Vec::with_capacity(record_type.fields.len());
            for (number, field) in (1_i64..).zip(&record_type.fields) {
                let text = lowering.kernel("array_subscript", vec![texts.clone(), LoweredExpr::constant(number)])?;
                fields.push(lowering.read_field(text, field.into())?);
            }
            lowering.row(texts.expr.is_not_null(), fields)
        })
    }
}
