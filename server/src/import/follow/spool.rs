//! The changes of a range that arrive during its copy, in a temporary file. A run that is killed copies the range
//! again, so the file need not outlast it.

use std::fs::File;
use std::io::{self, BufRead, BufReader, BufWriter, Seek, Write};

use super::positions::SourceXid;
use super::ranges::{RangeChange, StreamedChange};
use crate::failure::CommandFailure;

/// Each change has three lines: its kind with its transaction, its key, and its row.
#[derive(Default)]
pub struct ChangeSpool(Option<BufWriter<File>>);

impl ChangeSpool {
    pub fn push(&mut self, streamed: &StreamedChange) -> Result<(), CommandFailure> {
        let (kind, key, line) = match &streamed.change {
            RangeChange::Insert(line) => ('i', "", line.as_str()),
            RangeChange::Delete(key) => ('d', key.as_str(), ""),
            RangeChange::Update { key, line } => ('u', key.as_str(), line.as_str()),
            RangeChange::Incomplete => ('?', "", ""),
        };
        let file = match &mut self.0 {
            Some(file) => file,
            empty => empty.insert(BufWriter::new(tempfile::tempfile().map_err(spool_failure)?)),
        };
        writeln!(file, "{kind}{}\n{key}\n{line}", streamed.xid.0).map_err(spool_failure)
    }

    pub fn replay(self) -> Result<impl Iterator<Item = Result<StreamedChange, CommandFailure>>, CommandFailure> {
        let mut lines = None;
        if let Some(file) = self.0 {
            let mut file = file.into_inner().map_err(|error| spool_failure(error.into_error()))?;
            file.rewind().map_err(spool_failure)?;
            lines = Some(BufReader::new(file).lines());
        }
        Ok(std::iter::from_fn(move || {
            let lines = lines.as_mut()?;
            let head = lines.next()?;
            Some(read_change(head, lines).map_err(spool_failure))
        }))
    }
}

fn read_change(
    head: io::Result<String>,
    lines: &mut impl Iterator<Item = io::Result<String>>,
) -> io::Result<StreamedChange> {
    let head = head?;
    let mut next_line = || lines.next().unwrap_or_else(|| Err(io::ErrorKind::UnexpectedEof.into()));
    let (key, line) = (next_line()?, next_line()?);
    let (kind, xid) = head.split_at_checked(1).ok_or(io::ErrorKind::InvalidData)?;
    let change = match kind {
        "i" => RangeChange::Insert(line),
        "d" => RangeChange::Delete(key),
        "u" => RangeChange::Update { key, line },
        _ => RangeChange::Incomplete,
    };
    Ok(StreamedChange { xid: SourceXid(xid.parse().map_err(io::Error::other)?), is_compression: false, change })
}

fn spool_failure(error: io::Error) -> CommandFailure {
    CommandFailure::path("spool changes in", &std::env::temp_dir(), &error)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn changes_come_back_in_their_order() {
        let changes = [
            RangeChange::Insert(String::new()),
            RangeChange::Update { key: "1".to_owned(), line: "1\t\\n".to_owned() },
            RangeChange::Delete("\\N".to_owned()),
            RangeChange::Incomplete,
        ];
        let changes = changes.map(|change| StreamedChange { xid: SourceXid(1 << 40), is_compression: false, change });
        let mut spool = ChangeSpool::default();
        changes.iter().for_each(|change| spool.push(change).unwrap());
        assert_eq!(spool.replay().unwrap().collect::<Result<Vec<_>, _>>().unwrap(), changes);
    }
}
