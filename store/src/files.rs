//! The files that COPY reads and writes by URL. They lie below the prefixes of `files.urls`, also after symbolic links.

use std::path::PathBuf;

use bytes::{Bytes, BytesMut};
use meridian_proto::Rejection;
use meridian_proto::sqlstate::{
    FEATURE_NOT_SUPPORTED, INSUFFICIENT_PRIVILEGE, INVALID_NAME, SERIALIZATION_FAILURE, UNDEFINED_FILE,
};
use object_store::path::Path;
use object_store::{GetOptions, MultipartUpload, ObjectMeta, ObjectStoreExt};

use crate::file_names::{is_hidden_or_marker, table_format_of};
use crate::location::StoreLocations;
use crate::store::{BlobStore, failure};

/// Size of one read and of one part of an upload. S3 takes 10,000 parts, so a file has at most 78 GiB there.
const PART_BYTES: usize = 8 << 20;

/// One version of a file.
pub struct FileReader {
    store: BlobStore,
    object: ObjectMeta,
    /// Length of the path's beginning that the URL spells out.
    fixed_bytes: usize,
    offset: u64,
}

/// A file that appears only when it is finished.
pub struct FileWriter {
    store: BlobStore,
    path: Path,
    buffer: BytesMut,
    upload: Option<Box<dyn MultipartUpload>>,
}

impl StoreLocations {
    /// The files that match a URL, in the order of their names. A `*` stands for any text within one part of the path,
    /// and a directory for all files below it. Neither finds hidden files or markers.
    pub async fn read_files(&self, url: &str) -> Result<Vec<FileReader>, Rejection> {
        let (store, pattern) = self.open_prefix(url.strip_suffix('/').unwrap_or(url)).await?;
        let fixed: Path = pattern.parts().take_while(|part| !part.as_ref().contains('*')).collect();
        store.check_within(&fixed).await?;
        let mut objects = Vec::new();
        if fixed == pattern {
            objects = store.files_at(&fixed).await?;
        } else {
            store.list(&fixed, |object| objects.extend(matches(&pattern, &object.location).then_some(object))).await?;
        }
        if objects.is_empty() {
            return Err(failure(UNDEFINED_FILE, format!("no file matches {url}")));
        }
        objects.sort_by(|a, b| a.location.cmp(&b.location));
        let fixed_bytes = fixed.as_ref().len();
        Ok(objects
            .into_iter()
            .map(|object| FileReader { store: store.clone(), object, fixed_bytes, offset: 0 })
            .collect())
    }

    pub async fn write_file(&self, url: &str) -> Result<FileWriter, Rejection> {
        let (store, path) = self.open_prefix(url).await?;
        if path.as_ref().contains('*') {
            return Err(failure(INVALID_NAME, "COPY TO writes one file, so its URL cannot contain *".to_owned()));
        }
        store.check_within(&path).await?;
        Ok(FileWriter { store, path, buffer: BytesMut::new(), upload: None })
    }

    async fn open_prefix(&self, url: &str) -> Result<(BlobStore, Path), Rejection> {
        let found =
            self.files.iter().find_map(|prefix| Some((prefix, url.strip_prefix(prefix.url())?.strip_prefix('/')?)));
        let (prefix, rest) = found.ok_or_else(outside)?;
        let invalid = || failure(INVALID_NAME, "the URL has an empty part, \".\" or \"..\"".to_owned());
        let path =
            Path::parse(rest).ok().filter(|path| !rest.is_empty() && path.as_ref() == rest).ok_or_else(invalid)?;
        Ok((prefix.open().await?, path))
    }
}

impl BlobStore {
    /// The file at a path, or else the files below it.
    async fn files_at(&self, path: &Path) -> Result<Vec<ObjectMeta>, Rejection> {
        let head = async {
            match self.objects.head(path).await {
                Err(object_store::Error::NotFound { .. }) => Ok(None),
                answer => answer.map(Some),
            }
        };
        if let Some(object) = self.request("read", path, head).await? {
            return Ok(vec![object]);
        }

        let mut objects = Vec::new();
        self.list(path, |object| objects.push(object)).await?;
        let depth = path.parts().count();
        let mut files = Vec::new();
        for object in objects {
            let names: Vec<_> = object.location.as_ref().split('/').skip(depth).collect();
            if let Some(format) = names.iter().copied().find_map(table_format_of) {
                return Err(Rejection::Catalog {
                    sqlstate: FEATURE_NOT_SUPPORTED.to_owned(),
                    message: format!("{}/{path} is a table of {format}, whose files also hold deleted rows", self.url),
                    hint: Some("Export the table as plain Parquet, or name its current files.".to_owned()),
                });
            }
            // Spark writes an empty file for a task without rows.
            if object.size > 0 && !names.into_iter().any(is_hidden_or_marker) {
                files.push(object);
            }
        }
        Ok(files)
    }

    async fn check_within(&self, path: &Path) -> Result<(), Rejection> {
        let Some(root) = self.directory.clone() else { return Ok(()) };
        let file = root.join(path.as_ref());
        let check = tokio::task::spawn_blocking(move || resolve_links(&file).starts_with(resolve_links(&root)));
        self.request("open", path, async { Ok(check.await?) }).await?.then_some(()).ok_or_else(outside)
    }
}

impl FileReader {
    #[must_use]
    pub fn url(&self) -> String {
        format!("{}/{}", self.store.url, self.object.location)
    }

    /// The end of the path, from the first part on that the URL does not spell out.
    #[must_use]
    pub fn found_path(&self) -> &str {
        self.object.location.as_ref().get(self.fixed_bytes..).unwrap_or_default()
    }

    pub async fn next_part(&mut self) -> Result<Option<Bytes>, Rejection> {
        let (store, path) = (&self.store, &self.object.location);
        store.check_within(path).await?;
        let range = self.offset..self.object.size.min(self.offset + PART_BYTES as u64);
        if range.is_empty() {
            return Ok(None);
        }
        self.offset = range.end;
        let options =
            GetOptions { range: Some(range.into()), if_match: self.object.e_tag.clone(), ..Default::default() };
        let read = async {
            match store.objects.get_opts(path, options).await {
                Err(object_store::Error::Precondition { .. }) => Ok(None),
                answer => answer?.bytes().await.map(Some),
            }
        };
        let replaced = || failure(SERIALIZATION_FAILURE, format!("{} was replaced while it was read", self.url()));
        store.request("read", path, read).await?.ok_or_else(replaced).map(Some)
    }
}

impl FileWriter {
    pub async fn write(&mut self, mut bytes: &[u8]) -> Result<(), Rejection> {
        while !bytes.is_empty() {
            if self.buffer.len() == PART_BYTES {
                self.write_part().await?;
            }
            let (head, rest) = bytes.split_at(bytes.len().min(PART_BYTES - self.buffer.len()));
            self.buffer.extend_from_slice(head);
            bytes = rest;
        }
        Ok(())
    }

    pub async fn finish(mut self) -> Result<(), Rejection> {
        let Self { store, path, buffer, upload } = &mut self;
        let rest = buffer.split().freeze().into();
        let Some(parts) = upload else {
            return store.request("write", path, store.objects.put(path, rest)).await.map(drop);
        };
        store.request("write", path, parts.put_part(rest)).await?;
        store.request("write", path, parts.complete()).await?;
        *upload = None;
        Ok(())
    }

    async fn write_part(&mut self) -> Result<(), Rejection> {
        let Self { store, path, buffer, upload } = self;
        let upload = match upload {
            Some(upload) => upload,
            none => none.insert(store.request("write", path, store.objects.put_multipart(path)).await?),
        };
        store.request("write", path, upload.put_part(buffer.split().freeze().into())).await
    }
}

impl Drop for FileWriter {
    fn drop(&mut self) {
        // S3 would keep the parts, and charge for them.
        if let (Some(mut upload), Ok(runtime)) = (self.upload.take(), tokio::runtime::Handle::try_current()) {
            runtime.spawn(async move { upload.abort().await });
        }
    }
}

/// The absolute form of a path, with the links of its existing part resolved.
#[must_use]
pub fn resolve_links(path: &std::path::Path) -> PathBuf {
    let path = std::path::absolute(path).unwrap_or_else(|_| path.to_owned());
    let resolved =
        path.ancestors().find_map(|head| Some(head.canonicalize().ok()?.join(path.strip_prefix(head).ok()?)));
    resolved.unwrap_or(path)
}

fn outside() -> Rejection {
    Rejection::Catalog {
        sqlstate: INSUFFICIENT_PRIVILEGE.to_owned(),
        message: "the URL does not lie below a prefix of files.urls".to_owned(),
        hint: Some("Add its prefix to files.urls on every access node, or use psql's \\copy.".to_owned()),
    }
}

fn matches(pattern: &Path, path: &Path) -> bool {
    pattern.parts().count() == path.parts().count()
        && pattern.parts().zip(path.parts()).all(|(pattern, name)| matches_name(pattern.as_ref(), name.as_ref()))
}

fn matches_name(pattern: &str, name: &str) -> bool {
    let Some((head, rest)) = pattern.split_once('*') else { return pattern == name };
    if head.is_empty() && is_hidden_or_marker(name) {
        return false;
    }
    let (middle, tail) = rest.rsplit_once('*').unwrap_or(("", rest));
    let name = name.strip_circumfix(head, tail);
    name.and_then(|name| middle.split('*').try_fold(name, |name, part| Some(name.split_once(part)?.1))).is_some()
}
