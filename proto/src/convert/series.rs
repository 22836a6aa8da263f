//! The series columns of hypertables.

use super::chosen_slots::column_ids;
use super::{ConvertError, error};
use crate::command::MetaCommand;
use crate::ids::{SchemaVersion, TableId};
use crate::series::{SeriesLayout, SeriesReason};
use crate::time::TimeUs;
use crate::wire;

impl From<SeriesLayout> for wire::SeriesLayout {
    fn from(SeriesLayout { columns, reason, since }: SeriesLayout) -> Self {
        let columns = columns.into_iter().map(|column| column.0.into()).collect();
        Self { columns, reason: wire::SeriesReason::from(reason).into(), since: since.0 }
    }
}

impl TryFrom<wire::SeriesLayout> for SeriesLayout {
    type Error = ConvertError;

    fn try_from(wire: wire::SeriesLayout) -> Result<Self, ConvertError> {
        Ok(Self { reason: wire.reason().try_into()?, columns: column_ids(wire.columns)?, since: TimeUs(wire.since) })
    }
}

impl TryFrom<wire::ChooseSeries> for MetaCommand {
    type Error = ConvertError;

    fn try_from(wire: wire::ChooseSeries) -> Result<Self, ConvertError> {
        Ok(Self::ChooseSeries {
            table: TableId(wire.table),
            schema_version: SchemaVersion(wire.schema_version),
            reason: wire.reason().try_into()?,
            columns: column_ids(wire.columns)?,
        })
    }
}

impl From<SeriesReason> for wire::SeriesReason {
    fn from(reason: SeriesReason) -> Self {
        match reason {
            SeriesReason::SegmentBy => Self::SegmentBy,
            SeriesReason::SpaceKey => Self::SpaceKey,
            SeriesReason::UniqueKey => Self::UniqueKey,
            SeriesReason::Index => Self::Index,
            SeriesReason::RepeatedTimes => Self::RepeatedTimes,
            SeriesReason::Size => Self::Size,
        }
    }
}

impl TryFrom<wire::SeriesReason> for SeriesReason {
    type Error = ConvertError;

    fn try_from(wire: wire::SeriesReason) -> Result<Self, ConvertError> {
        Ok(match wire {
            wire::SeriesReason::Unspecified => return error("series columns without a reason"),
            wire::SeriesReason::SegmentBy => Self::SegmentBy,
            wire::SeriesReason::SpaceKey => Self::SpaceKey,
            wire::SeriesReason::UniqueKey => Self::UniqueKey,
            wire::SeriesReason::Index => Self::Index,
            wire::SeriesReason::RepeatedTimes => Self::RepeatedTimes,
            wire::SeriesReason::Size => Self::Size,
        })
    }
}
