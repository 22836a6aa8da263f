//! The part of an entry in a list of loaded files that all roles may read. A role can recognize a file of its own
//! in it, but cannot read a name, a key or a value.

use meridian_planner_files::load::{FileContents, InputFile};
use ring::digest::{SHA256, digest};
use serde::{Deserialize, Serialize};

use super::sources::{bytes_hash, identity, plain_path};

/// The file in which Linux keeps the name of this machine.
const HOST_NAME_FILE: &str = "/proc/sys/kernel/hostname";

#[derive(Serialize, Deserialize)]
pub(super) struct FileDigests {
    /// The file's [`digest_place`].
    pub place: Option<String>,
    /// The size and the [`digest_bytes`] of the file, and of its decompressed contents.
    pub forms: Vec<(u64, String)>,
}

impl FileDigests {
    pub(super) fn of(input: &InputFile, contents: Option<&FileContents>) -> Self {
        let mut forms = vec![(input.size_bytes, digest_bytes(bytes_hash(&input.identity), input))];
        forms.extend(contents.map(|contents| (contents.size_bytes, digest_bytes(&contents.hash, input))));
        Self { place: digest_place(input), forms }
    }
}

/// Stands for the bytes that have this hash, below the keys of the file's path. The hash itself is not cryptographic.
pub(super) fn digest_bytes(hash: &str, input: &InputFile) -> String {
    digest_text(&identity(hash, &input.keys))
}

/// Stands for the file's path on this machine, since the loggers of a fleet have equal paths. A pipe has no place.
pub(super) fn digest_place(input: &InputFile) -> Option<String> {
    if input.is_pipe() {
        return None;
    }
    let host = std::fs::read_to_string(HOST_NAME_FILE).unwrap_or_default();
    Some(digest_text(&format!("{host}{}", plain_path(input))))
}

fn digest_text(text: &str) -> String {
    digest(&SHA256, text.as_bytes()).as_ref().iter().map(|byte| format!("{byte:02x}")).collect()
}
