//! `min_n`, `max_n`, `min_n_by` and `max_n_by`: the least or the greatest values, each with the data of its row.

use prost::Message;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ValueType {
    Float = 0,
    Integer = 1,
    Time = 2,
}

#[derive(Clone, PartialEq, Message)]
pub(super) struct ExtremeValues {
    #[prost(uint64, tag = "1")]
    pub capacity: u64,
    #[prost(bool, tag = "2")]
    pub keeps_greatest: bool,
    /// A [`ValueType`].
    #[prost(int32, tag = "3")]
    pub value_type: i32,
    #[prost(bool, tag = "4")]
    pub has_data: bool,
    /// After [`Self::compact`] the most extreme one is first, and among equal ones the earliest row.
    #[prost(message, repeated, tag = "5")]
    pub entries: Vec<ExtremeEntry>,
}

#[derive(Clone, PartialEq, Message)]
pub(super) struct ExtremeEntry {
    /// An integer, a time, or the [`float_key`] of a float.
    #[prost(sfixed64, tag = "1")]
    pub key: i64,
    /// In text form.
    #[prost(string, optional, tag = "2")]
    pub data: Option<String>,
}

impl ExtremeValues {
    pub(super) fn has_parameters_of(&self, other: &Self) -> bool {
        let parameters =
            |extremes: &Self| (extremes.capacity, extremes.keeps_greatest, extremes.value_type, extremes.has_data);
        parameters(self) == parameters(other)
    }

    /// Sorts only when the entries have doubled, so that single rows cost no more than a batch.
    pub(super) fn extend(&mut self, entries: impl IntoIterator<Item = ExtremeEntry>) {
        for entry in entries {
            self.entries.push(entry);
            if self.entries.len() as u64 / 2 >= self.capacity {
                self.compact();
            }
        }
    }

    pub(super) fn compact(&mut self) {
        let keeps_greatest = self.keeps_greatest;
        self.entries.sort_by_key(|entry| if keeps_greatest { !entry.key } else { entry.key });
        self.entries.truncate(self.capacity.try_into().unwrap_or(usize::MAX));
    }

    pub(super) fn type_name(&self) -> &'static str {
        const NAMES: [[&str; 3]; 4] = [
            ["minfloats", "minints", "mintimes"],
            ["maxfloats", "maxints", "maxtimes"],
            ["minbyfloats", "minbyints", "minbytimes"],
            ["maxbyfloats", "maxbyints", "maxbytimes"],
        ];
        NAMES[usize::from(self.has_data) * 2 + usize::from(self.keeps_greatest)][self.value_type.clamp(0, 2) as usize]
    }

    /// Takes the first entry's data for the length of all, since counting them would take long.
    pub(super) fn heap_bytes(&self) -> usize {
        let data_bytes = self.entries.first().and_then(|entry| entry.data.as_ref()).map_or(0, String::len);
        self.entries.capacity() * size_of::<ExtremeEntry>() + self.entries.len() * data_bytes
    }
}

/// An integer that sorts as the float does in SQL, where NaN is the greatest value.
pub(super) fn float_key(value: f64) -> i64 {
    flip_negative(if value.is_nan() { f64::NAN } else { value }.to_bits().cast_signed())
}

pub(super) fn float_of(key: i64) -> f64 {
    f64::from_bits(flip_negative(key).cast_unsigned())
}

fn flip_negative(bits: i64) -> i64 {
    if bits < 0 { bits ^ i64::MAX } else { bits }
}
