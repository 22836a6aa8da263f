//! The operator that fills gaps, as a message in a fragment.

use std::sync::Arc;

use arrow::datatypes::Schema;
use datafusion::common::{Result, ScalarValue, plan_err};
use datafusion::physical_plan::ExecutionPlan;
use datafusion_proto::protobuf;

use super::filling::{FillBound, FillLookup, FillMethod, GapFillSpec};
use super::operator::{GapFillExec, GapFillSettings};

#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct GapFillMessage {
    #[prost(uint64, tag = "1")]
    columns: u64,
    #[prost(uint64, tag = "2")]
    time: u64,
    #[prost(uint64, repeated, tag = "3")]
    groups: Vec<u64>,
    #[prost(uint64, repeated, tag = "4")]
    keys: Vec<u64>,
    #[prost(message, repeated, tag = "5")]
    filled: Vec<GapColumn>,
    #[prost(bool, tag = "6")]
    has_zone: bool,
    #[prost(message, repeated, tag = "7")]
    starts: Vec<GapBound>,
    #[prost(message, repeated, tag = "8")]
    finishes: Vec<GapBound>,
    #[prost(message, repeated, tag = "9")]
    settings: Vec<protobuf::ScalarValue>,
    #[prost(message, optional, tag = "10")]
    schema: Option<protobuf::Schema>,
    #[prost(uint64, optional, tag = "11")]
    presence: Option<u64>,
}

#[derive(Clone, Copy, PartialEq, prost::Message)]
struct GapColumn {
    #[prost(bool, tag = "1")]
    is_line: bool,
    #[prost(uint64, tag = "2")]
    value: u64,
    #[prost(message, optional, tag = "3")]
    before: Option<GapLookup>,
    #[prost(message, optional, tag = "4")]
    after: Option<GapLookup>,
    #[prost(bool, tag = "5")]
    null_is_missing: bool,
}

#[derive(Clone, Copy, PartialEq, prost::Message)]
struct GapLookup {
    #[prost(uint64, tag = "1")]
    column: u64,
    #[prost(bool, tag = "2")]
    is_of_row: bool,
}

#[derive(Clone, Copy, PartialEq, prost::Message)]
struct GapBound {
    #[prost(uint64, tag = "1")]
    setting: u64,
    #[prost(bool, tag = "2")]
    is_after: bool,
}

impl GapFillMessage {
    pub(crate) fn of(node: &GapFillExec) -> Result<Self> {
        let GapFillSettings::Known(row) = &node.settings else { return plan_err!("a fragment cannot compute bounds") };
        let mut settings = Vec::new();
        for column in row.columns() {
            settings.push(protobuf::ScalarValue::try_from(&ScalarValue::try_from_array(column, 0)?)?);
        }
        let bound = |bound: &FillBound| GapBound { setting: bound.setting as u64, is_after: bound.is_after };
        let filling = node.filling();
        Ok(Self {
            columns: filling.columns as u64,
            time: filling.time as u64,
            groups: filling.groups.iter().map(|column| *column as u64).collect(),
            keys: filling.keys.iter().map(|column| *column as u64).collect(),
            filled: filling.filled.iter().map(GapColumn::of).collect(),
            has_zone: filling.has_zone,
            presence: filling.presence.map(|column| column as u64),
            starts: filling.starts.iter().map(bound).collect(),
            finishes: filling.finishes.iter().map(bound).collect(),
            settings,
            schema: Some(protobuf::Schema::try_from(node.schema().as_ref())?),
        })
    }

    pub(crate) fn over(self, rows: Arc<dyn ExecutionPlan>) -> Result<GapFillExec> {
        let bound = |bound: &GapBound| FillBound { setting: bound.setting as usize, is_after: bound.is_after };
        let filling = GapFillSpec {
            columns: self.columns as usize,
            time: self.time as usize,
            groups: self.groups.iter().map(|column| *column as usize).collect(),
            keys: self.keys.iter().map(|column| *column as usize).collect(),
            filled: self.filled.into_iter().map(GapColumn::filled).collect(),
            has_zone: self.has_zone,
            presence: self.presence.map(|column| column as usize),
            starts: self.starts.iter().map(bound).collect(),
            finishes: self.finishes.iter().map(bound).collect(),
        };
        let settings = self.settings.iter().map(ScalarValue::try_from).collect::<Result<Vec<_>, _>>()?;
        let schema = Schema::try_from(&self.schema.unwrap_or_default())?;
        GapFillExec::try_new(rows, GapFillSettings::known(&settings)?, Arc::new(filling), Arc::new(schema))
    }
}

impl GapColumn {
    fn of(filled: &FillMethod) -> Self {
        let lookup = |lookup| match lookup {
            FillLookup::Row(column) => GapLookup { column: column as u64, is_of_row: true },
            FillLookup::Setting(column) => GapLookup { column: column as u64, is_of_row: false },
        };
        let (is_line, before, after, null_is_missing) = match *filled {
            FillMethod::Last { before, null_is_missing, .. } => (false, before, None, null_is_missing),
            FillMethod::Line { before, after, .. } => (true, before, after, false),
        };
        let (before, after) = (before.map(lookup), after.map(lookup));
        Self { is_line, value: filled.value() as u64, before, after, null_is_missing }
    }

    fn filled(self) -> FillMethod {
        let lookup = |GapLookup { column, is_of_row }| match is_of_row {
            true => FillLookup::Row(column as usize),
            false => FillLookup::Setting(column as usize),
        };
        let (value, before) = (self.value as usize, self.before.map(lookup));
        match self.is_line {
            true => FillMethod::Line { value, before, after: self.after.map(lookup) },
            false => FillMethod::Last { value, before, null_is_missing: self.null_is_missing },
        }
    }
}
