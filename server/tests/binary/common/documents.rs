//! The Markdown files of the repository, and the parts of them that tests generate.

use std::fs;
use std::path::{Path, PathBuf};

/// Directories that hold other people's files. Hidden directories are left out too.
const FOREIGN_DIRECTORIES: [&str; 2] = ["target", "node_modules"];

pub fn repository() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR")).parent().expect("the directory above the package")
}

/// The paths of all Markdown files, relative to the repository, in order.
pub fn documents() -> Vec<PathBuf> {
    let (mut found, mut directories) = (Vec::new(), vec![PathBuf::new()]);
    while let Some(directory) = directories.pop() {
        for entry in fs::read_dir(repository().join(&directory)).expect("a directory").map(Result::unwrap) {
            let name = entry.file_name().display().to_string();
            let is_foreign = name.starts_with('.') || FOREIGN_DIRECTORIES.contains(&name.as_str());
            if name.ends_with(".md") {
                found.push(directory.join(name));
            } else if entry.file_type().expect("a type").is_dir() && !is_foreign {
                directories.push(directory.join(name));
            }
        }
    }
    found.sort();
    found
}

pub fn read_document(path: impl AsRef<Path>) -> String {
    let path = repository().join(path);
    fs::read_to_string(&path).unwrap_or_else(|error| panic!("could not read {}: {error}", path.display()))
}

/// Asserts that a document has this text after its generation marker. With `UPDATE_DOCS` set, writes the text there.
#[track_caller]
pub fn assert_generated(path: &str, test: &str, text: &str) {
    let command = format!("UPDATE_DOCS=1 cargo test --test binary {test}");
    let document = read_document(path);
    let (written, _) = document.split_once("<!-- Generated").expect("the mark of generation");
    let current = format!("{written}<!-- Generated from here on by: {command} -->\n{text}");
    if std::env::var_os("UPDATE_DOCS").is_some() {
        fs::write(repository().join(path), current).expect("a file that may be written");
    } else {
        assert!(document == current, "{path} is out of date; run {command}");
    }
}
