//! The slots that Meridian chooses by load.

use super::{ConvertError, error, narrow, required};
use crate::chosen_slots::{ChosenSlots, HiddenKey, SlotChoice};
use crate::ids::ColumnId;
use crate::time::TimeUs;
use crate::wire;
use crate::wire::choose_slots::Choice;

impl From<ChosenSlots> for wire::ChosenSlots {
    fn from(chosen: ChosenSlots) -> Self {
        Self {
            hidden_key: chosen.hidden_key.map(Into::into),
            cuts: chosen.cuts.into_iter().map(|cut| cut.0).collect(),
            follows_cluster: chosen.follows_cluster,
        }
    }
}

impl TryFrom<wire::ChosenSlots> for ChosenSlots {
    type Error = ConvertError;

    fn try_from(wire: wire::ChosenSlots) -> Result<Self, ConvertError> {
        if !wire.cuts.is_sorted() {
            return error("the cuts of a table are out of order");
        }

        Ok(Self {
            hidden_key: wire.hidden_key.map(TryInto::try_into).transpose()?,
            cuts: wire.cuts.into_iter().map(TimeUs).collect(),
            follows_cluster: wire.follows_cluster,
            released: Vec::new(),
        })
    }
}

impl From<HiddenKey> for wire::HiddenKey {
    fn from(key: HiddenKey) -> Self {
        Self { columns: raw_columns(key.columns), slots: key.slots }
    }
}

impl TryFrom<wire::HiddenKey> for HiddenKey {
    type Error = ConvertError;

    fn try_from(wire: wire::HiddenKey) -> Result<Self, ConvertError> {
        if wire.slots == 0 {
            return error("a hidden key has no slots");
        }

        Ok(Self { columns: column_ids(wire.columns)?, slots: wire.slots })
    }
}

impl From<SlotChoice> for Choice {
    fn from(choice: SlotChoice) -> Self {
        match choice {
            SlotChoice::HideKey(columns) => Self::HideKey(wire::KeyColumns { ids: raw_columns(columns) }),
            SlotChoice::Raise(slots) => Self::Raise(slots),
            SlotChoice::KeepWhole(starts) => {
                Self::KeepWhole(wire::PeriodStarts { starts: starts.into_iter().map(|start| start.0).collect() })
            }
            SlotChoice::Cut(time) => Self::Cut(time.0),
            SlotChoice::Release(columns) => Self::Release(wire::KeyColumns { ids: raw_columns(columns) }),
        }
    }
}

impl TryFrom<wire::ChooseSlots> for SlotChoice {
    type Error = ConvertError;

    fn try_from(wire: wire::ChooseSlots) -> Result<Self, ConvertError> {
        Ok(match required(wire.choice, "choice of slots")? {
            Choice::HideKey(columns) => Self::HideKey(column_ids(columns.ids)?),
            Choice::Raise(slots) => Self::Raise(slots),
            Choice::KeepWhole(periods) => Self::KeepWhole(periods.starts.into_iter().map(TimeUs).collect()),
            Choice::Cut(time) => Self::Cut(TimeUs(time)),
            Choice::Release(columns) => Self::Release(column_ids(columns.ids)?),
        })
    }
}

fn raw_columns(columns: Vec<ColumnId>) -> Vec<u32> {
    columns.into_iter().map(|column| column.0.into()).collect()
}

pub(super) fn column_ids(columns: Vec<u32>) -> Result<Vec<ColumnId>, ConvertError> {
    columns.into_iter().map(|column| narrow(column, "column id").map(ColumnId)).collect()
}
