//! The file `view`: the catalog as the node last saw it, for a recovery of the meta group (R29).
//!
//! The file is a whole catalog, then its changes. These overwrite zeros, so a full disk still takes them. When the
//! zeros are used up, the file is replaced. A running node never reads it, so damage to it stops nothing.
//!
//! Layout: "The view of a data node" in `docs/internals/format/shard.md`.

use std::fs::{self, File};
use std::io::ErrorKind;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use meridian_cluster::CatalogView;
use meridian_proto::catalog::CatalogDelta;
use meridian_proto::{frame, wire};
use prost::Message;

use crate::identity::{IdentityError, io_error, replace};

const VIEW_FILE: &str = "view";

/// Type of the records, which is also the version of the format.
const RECORD_TYPE: u8 = 3;

/// Size at which a record ends. It keeps a record far below the frame's limit.
const RECORD_BYTES: usize = 1 << 20;

/// Least room for changes: 2,000 new chunks x 128 bytes. A larger catalog gets its own size, so that its rewrites
/// cost no more than the changes between them.
const ROOM_BYTES_MIN: usize = 256 << 10;

pub struct ViewFile {
    directory: PathBuf,
    /// `None` before the first view of this process, and after a failure.
    open: Option<OpenViewFile>,
}

struct OpenViewFile {
    file: File,
    /// The view that the file's records add up to.
    view: Arc<CatalogView>,
    used_bytes: usize,
    size_bytes: usize,
}

impl ViewFile {
    pub fn new(directory: &Path) -> Self {
        Self { directory: directory.to_owned(), open: None }
    }

    /// Returns once the view is durable. After a failure the file has an earlier view, and the next call replaces it.
    pub fn save(&mut self, view: Arc<CatalogView>) -> Result<(), IdentityError> {
        if let Some(open) = self.open.take() {
            let change = encode(view.delta_since(&open.view));
            let used_bytes = open.used_bytes + change.len();
            if used_bytes <= open.size_bytes {
                let written = open.file.write_all_at(&change, open.used_bytes as u64);
                let synced = written.and_then(|()| open.file.sync_data());
                synced.map_err(io_error("write", &self.directory.join(VIEW_FILE)))?;
                self.open = Some(OpenViewFile { view, used_bytes, ..open });
                return Ok(());
            }
        }
        self.open = Some(self.rewrite(view)?);
        Ok(())
    }

    fn rewrite(&self, view: Arc<CatalogView>) -> Result<OpenViewFile, IdentityError> {
        let mut bytes = encode(view.delta_since(&CatalogView::default()));
        let used_bytes = bytes.len();
        bytes.resize(used_bytes + used_bytes.max(ROOM_BYTES_MIN), 0);
        replace(&self.directory, VIEW_FILE, &bytes).inspect_err(|_| {
            // The unfinished file would keep the last space from rows. If it stays, the next attempt overwrites it.
            let _ = fs::remove_file(self.directory.join(format!("{VIEW_FILE}.new")));
        })?;
        let path = self.directory.join(VIEW_FILE);
        let file = File::options().write(true).open(&path).map_err(io_error("open", &path))?;
        Ok(OpenViewFile { file, view, used_bytes, size_bytes: bytes.len() })
    }
}

/// The view up to the first record that is not whole; the empty view without a file.
pub fn read(directory: &Path) -> Result<CatalogView, IdentityError> {
    let path = directory.join(VIEW_FILE);
    let bytes = match fs::read(&path) {
        Err(error) if error.kind() == ErrorKind::NotFound => Vec::new(),
        read => read.map_err(io_error("read", &path))?,
    };
    let (mut view, mut rest) = (CatalogView::default(), bytes.as_slice());
    while let Some(next) = take_delta(&mut rest).and_then(|delta| view.apply(&delta).ok()) {
        view = next;
    }
    Ok(view)
}

fn encode(delta: CatalogDelta) -> Vec<u8> {
    let (mut bytes, mut payload) = (Vec::new(), Vec::new());
    let head = wire::CatalogDelta { from: delta.from.0, to: delta.to.0, ..Default::default() };
    let removed = delta.removed.into_iter().map(|key| (vec![key.into()], Vec::new()));
    let changed = delta.changed.into_iter().map(|object| (Vec::new(), vec![object.into()]));
    for (removed, changed) in removed.chain(changed) {
        // Messages in a row read as one.
        payload.extend(wire::CatalogDelta { removed, changed, ..Default::default() }.encode_to_vec());
        if payload.len() >= RECORD_BYTES {
            payload.extend(wire::CatalogDelta { is_continued: true, ..head.clone() }.encode_to_vec());
            frame::encode(RECORD_TYPE, &std::mem::take(&mut payload), &mut bytes);
        }
    }
    payload.extend(head.encode_to_vec());
    frame::encode(RECORD_TYPE, &payload, &mut bytes);
    bytes
}

fn take_delta(rest: &mut &[u8]) -> Option<CatalogDelta> {
    let (mut changed, mut removed) = (Vec::new(), Vec::new());
    loop {
        let record = frame::decode(rest).ok().filter(|record| record.kind == RECORD_TYPE)?;
        *rest = &rest[record.frame_bytes()..];
        let part = wire::CatalogDelta::decode(record.payload).ok()?;
        let is_continued = part.is_continued;
        let part = CatalogDelta::try_from(part).ok()?;
        changed.extend(part.changed);
        removed.extend(part.removed);
        if !is_continued {
            return Some(CatalogDelta { from: part.from, to: part.to, changed, removed });
        }
    }
}

#[cfg(test)]
mod tests {
    use meridian_proto::CatalogVersion;
    use meridian_proto::catalog::{CatalogObject, ClusterSetting};

    use super::*;

    /// The next view, with these settings.
    fn with(view: &CatalogView, names: &[&str], value: &str) -> Arc<CatalogView> {
        let setting =
            |name: &&str| CatalogObject::Setting(ClusterSetting { name: (*name).to_owned(), value: value.to_owned() });
        let (from, changed) = (view.version(), names.iter().map(setting).collect());
        let delta = CatalogDelta { from, to: CatalogVersion(from.0 + 1), changed, removed: Vec::new() };
        Arc::new(view.apply(&delta).unwrap())
    }

    fn whole(view: &CatalogView) -> CatalogDelta {
        view.delta_since(&CatalogView::default())
    }

    #[test]
    fn the_file_follows_every_view_and_does_not_grow() {
        let directory = tempfile::tempdir().unwrap();
        let (mut file, mut view) = (ViewFile::new(directory.path()), Arc::default());
        for number in 0..30 {
            view = with(&view, &["a"], &format!("{number:02}").repeat(20_000));
            file.save(Arc::clone(&view)).unwrap();
            assert!(whole(&read(directory.path()).unwrap()) == whole(&view), "view {number}");
            assert!(fs::metadata(directory.path().join(VIEW_FILE)).unwrap().len() < 300 << 10);
        }
    }

    #[test]
    fn a_small_change_of_a_large_catalog_writes_little() {
        let directory = tempfile::tempdir().unwrap();
        let mut file = ViewFile::new(directory.path());
        let large = with(&CatalogView::default(), &["a", "b", "c"], &"x".repeat(RECORD_BYTES));
        file.save(Arc::clone(&large)).unwrap();
        let (before, next) = (file.open.as_ref().unwrap().used_bytes, with(&large, &["d"], "1"));
        file.save(Arc::clone(&next)).unwrap();
        assert!(file.open.unwrap().used_bytes - before < 64);
        assert!(whole(&read(directory.path()).unwrap()) == whole(&next));
    }

    #[test]
    fn a_torn_or_damaged_file_gives_an_earlier_view() {
        let directory = tempfile::tempdir().unwrap();
        let mut views = vec![Arc::<CatalogView>::default()];
        let mut file = ViewFile::new(directory.path());
        for name in ["a", "b", "c"] {
            views.push(with(&views[views.len() - 1], &[name], "1"));
            file.save(Arc::clone(&views[views.len() - 1])).unwrap();
        }
        let path = directory.path().join(VIEW_FILE);
        let good = fs::read(&path).unwrap()[..file.open.unwrap().used_bytes].to_vec();
        for at in 0..good.len() {
            let mut flipped = good.clone();
            flipped[at] ^= 1;
            for bytes in [&good[..at], &flipped] {
                fs::write(&path, bytes).unwrap();
                let found = whole(&read(directory.path()).unwrap());
                assert!(views[..3].iter().any(|view| whole(view) == found), "byte {at}");
            }
        }
    }

    #[test]
    fn a_failed_save_is_made_up_for_by_the_next() {
        let directory = tempfile::tempdir().unwrap();
        let missing = directory.path().join("missing");
        let (mut file, first) = (ViewFile::new(&missing), with(&CatalogView::default(), &["a"], "1"));
        assert!(file.save(Arc::clone(&first)).is_err());
        fs::create_dir(&missing).unwrap();
        let second = with(&first, &["b"], "2");
        file.save(Arc::clone(&second)).unwrap();
        assert_eq!(whole(&read(&missing).unwrap()), whole(&second));
    }
}
