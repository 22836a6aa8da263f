//! The description of a gap filling: which columns are the time, the groups and the filled values.

use arrow::datatypes::Schema;

/// Roles of the columns in gap filling. All numbers are places of columns.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct GapFillSpec {
    /// Number of the aggregate's columns. They come first, in the rows and in the output.
    pub columns: usize,
    /// The column of the buckets.
    pub time: usize,
    /// Columns that have one value in a group.
    pub groups: Vec<usize>,
    /// Columns by which groups are told apart.
    pub keys: Vec<usize>,
    /// Columns of the output after those of the aggregate.
    pub filled: Vec<FillMethod>,
    /// Whether the settings have a time zone after the width.
    pub has_zone: bool,
    pub starts: Vec<FillBound>,
    pub finishes: Vec<FillBound>,
    /// A column that is NULL in a row which only names a group without rows.
    pub presence: Option<usize>,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum FillMethod {
    /// `locf`: the value of the row before.
    Last { value: usize, before: Option<FillLookup>, null_is_missing: bool },
    /// `interpolate`: a value on the line between the rows around the gap.
    Line { value: usize, before: Option<FillLookup>, after: Option<FillLookup> },
}

impl FillMethod {
    #[must_use]
    pub fn value(&self) -> usize {
        match self {
            Self::Last { value, .. } | Self::Line { value, .. } => *value,
        }
    }
}

/// Where a value from outside of the range is found.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum FillLookup {
    /// A column of the rows, since it depends on the group.
    Row(usize),
    Setting(usize),
}

/// A bound of the range, from an argument or a condition.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct FillBound {
    pub setting: usize,
    /// Whether the range begins, or ends, one unit of time after the value.
    pub is_after: bool,
}

impl GapFillSpec {
    /// Whether the inputs have all the columns that the filling names.
    pub(super) fn fits(&self, rows: &Schema, settings: &Schema) -> bool {
        let in_rows = |column: usize| column < rows.fields().len();
        let in_settings = |column: usize| column < settings.fields().len();
        let is_found = |lookup| match lookup {
            FillLookup::Row(column) => in_rows(column),
            FillLookup::Setting(column) => in_settings(column),
        };
        let lookups = self.filled.iter().flat_map(|filled| match *filled {
            FillMethod::Last { before, .. } => [before, None],
            FillMethod::Line { before, after, .. } => [before, after],
        });
        self.time < self.columns
            && in_rows(self.columns - 1)
            && in_settings(1)
            && self
                .keys
                .iter()
                .copied()
                .chain(self.presence)
                .chain(self.filled.iter().map(FillMethod::value))
                .all(in_rows)
            && self.starts.iter().chain(&self.finishes).all(|bound| in_settings(bound.setting))
            && lookups.flatten().all(is_found)
    }
}
