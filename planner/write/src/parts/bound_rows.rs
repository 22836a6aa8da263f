//! Rows of a prepared INSERT that are read from the bytes of their parameters straight into columns, as COPY reads its
//! rows. This serves tables whose rows need no check beyond their types, NOT NULL and unique columns.

use std::any::Any;
use std::sync::Arc;

use arrow::array::{ArrayRef, NullArray};
use bytes::Bytes;
use datafusion::scalar::ScalarValue;
use meridian_pgtypes::{ColumnBuilder, FormatSettings, ValueError};
use meridian_planner_binder::statement::{ValuesCell, ValuesList};
use meridian_proto::SqlType;

use super::rows::RowMaker;

/// Initial capacity of a column.
const ROWS_EXPECTED: usize = 128;

/// The parameters of one execution, as the client has sent them in UTF-8.
pub struct RawParameters<'a> {
    /// Types that the client declared; 0 or absent where it declared none.
    pub oids: &'a [u32],
    pub values: &'a [Option<Bytes>],
    pub is_binary: &'a [bool],
}

/// A statement in the form in which the host knows it. This crate only keeps it, and compares its address.
pub type StatementHandle = Arc<dyn Any + Send + Sync>;

/// The number of a parameter that cannot be read, and the reason.
pub type BadParameter = (usize, ValueError);

#[derive(Default)]
pub struct BoundRows {
    /// One builder for each provided column; empty before the first row.
    columns: Vec<ColumnBuilder>,
    /// The statement that `sources` belongs to.
    statement: Option<StatementHandle>,
    /// For each provided column, its parameter; `None` if the statement needs the general way.
    sources: Option<Vec<Source>>,
}

struct Source {
    parameter: usize,
    not_null: bool,
    /// Size of an integer that is narrower than its column. Drivers declare the smallest type that holds the value.
    narrow_bytes: Option<usize>,
}

impl BoundRows {
    /// Prepares for an execution of a statement whose parameters have these `types`.
    pub fn select(
        &mut self,
        statement: &Arc<impl Any + Send + Sync>,
        values: &ValuesList,
        types: &[SqlType],
        oids: &[u32],
        maker: &RowMaker,
    ) {
        let is_known = |known: &StatementHandle| std::ptr::addr_eq(Arc::as_ptr(known), Arc::as_ptr(statement));
        if !self.statement.as_ref().is_some_and(is_known) {
            self.statement = Some(Arc::clone(statement) as _);
            self.sources = find_sources(values, types, oids, maker);
        }
    }

    /// Adds a row, or returns false if it needs the general way. After an error the columns are unusable.
    pub fn push(
        &mut self,
        bound: &RawParameters<'_>,
        maker: &RowMaker,
        format: &FormatSettings,
    ) -> Result<bool, BadParameter> {
        let Some(sources) = self.sources.as_ref().filter(|sources| take_all(sources, bound)) else { return Ok(false) };
        if self.columns.is_empty() {
            let builder =
                |position: &usize| ColumnBuilder::new(&maker.table.schema.columns[*position].sql_type, ROWS_EXPECTED);
            self.columns = maker.given.iter().map(builder).collect();
        }

        sources.iter().zip(&mut self.columns).try_for_each(|(source, column)| source.push(bound, column, format))?;
        Ok(true)
    }

    /// The table's columns for a row that [`Self::push`] would take, with values only at the positions of `keys`.
    pub fn keys(
        &self,
        bound: &RawParameters<'_>,
        keys: &[usize],
        maker: &RowMaker,
        format: &FormatSettings,
    ) -> Option<Vec<ArrayRef>> {
        let sources = self.sources.as_ref().filter(|sources| take_all(sources, bound))?;
        let mut columns = vec![Arc::new(NullArray::new(1)) as ArrayRef; maker.types.len()];
        for position in keys {
            let mut column = ColumnBuilder::new(&maker.table.schema.columns[*position].sql_type, 1);
            let source = &sources[maker.given.iter().position(|given| given == position)?];
            source.push(bound, &mut column, format).ok()?;
            columns[*position] = column.finish();
        }
        Some(columns)
    }

    /// The provided columns of the rows since the last call; none if there is no row.
    pub fn take(&mut self) -> Vec<ArrayRef> {
        self.columns.drain(..).map(|mut column| column.finish()).collect()
    }
}

impl Source {
    fn push(
        &self,
        bound: &RawParameters<'_>,
        column: &mut ColumnBuilder,
        format: &FormatSettings,
    ) -> Result<(), BadParameter> {
        let Some(bytes) = &bound.values[self.parameter] else {
            column.push_null();
            return Ok(());
        };

        let pushed = match (bound.is_binary[self.parameter], self.narrow_bytes) {
            (false, _) => column.push_text(bytes, format),
            (true, None) => column.push_binary(bytes),
            (true, Some(_)) => column.push_text(integer(bytes).to_string().as_bytes(), format),
        };
        pushed.map_err(|error| (self.parameter + 1, error))
    }

    /// Whether the value is sure to mean the same for its declared type and for its column.
    fn takes(&self, value: Option<&[u8]>, is_binary: bool) -> bool {
        match (value, self.narrow_bytes) {
            (None, _) => !self.not_null,
            (Some(bytes), Some(size)) => is_binary && bytes.len() == size,
            (Some(_), None) => true,
        }
    }
}

fn take_all(sources: &[Source], bound: &RawParameters<'_>) -> bool {
    sources
        .iter()
        .all(|source| source.takes(bound.values[source.parameter].as_deref(), bound.is_binary[source.parameter]))
}

fn find_sources(values: &ValuesList, types: &[SqlType], oids: &[u32], maker: &RowMaker) -> Option<Vec<Source>> {
    use SqlType::{Float8, Int2, Int4, Int8, Text, Varchar};
    let source = |(index, position): (usize, &usize)| {
        let column = &maker.table.schema.columns[*position];
        let ValuesCell::Parameter(number) = values.cell(0, index) else { return None };
        let sent = types
            .get(number - 1)
            .filter(|sent| oids.get(number - 1).is_none_or(|oid| [0, sent.oid()].contains(oid)))?;
        let narrow_bytes = match (sent, &column.sql_type) {
            (Int2, Int4 | Int8 | Float8) => Some(2),
            (Int4, Int8 | Float8) => Some(4),
            (Text | Varchar(None), Text | Varchar(None)) => None,
            (sent, wanted) if sent == wanted => None,
            _ => return None,
        };
        if !values.is_plain(0, index, &column.sql_type) {
            return None;
        }
        Some(Source { parameter: number - 1, not_null: column.not_null, narrow_bytes })
    };

    if values.rows != 1 || values.width == 0 {
        return None;
    }
    maker.given.iter().enumerate().map(source).collect()
}

/// A signed big-endian integer of at most 8 bytes.
fn integer(bytes: &[u8]) -> i64 {
    bytes.iter().fold(-i64::from(bytes[0] >> 7), |high, byte| (high << 8) | i64::from(*byte))
}

/// The values of a batch's executions.
pub enum BatchValues {
    Parameters(Vec<ScalarValue>),
    /// From `InsertBuffer::decode_executions`.
    Columns(Vec<ArrayRef>),
}
