//! Objects come back as they were written, or give an error.

use std::path::PathBuf;

use bytes::Bytes;
use meridian_proto::sqlstate::{DATA_CORRUPTED, DISK_FULL, IO_ERROR, UNDEFINED_FILE};
use meridian_proto::wire::StoredObject;
use tempfile::TempDir;

use super::faulty::{FaultyBackend, InjectedStoreFault, TIMEOUT};
use super::samples::CLUSTER;
use crate::objects::path_of;
use crate::{BlobStore, S3Options, StoreLocation};

const PART: usize = 8 << 20;

async fn in_directory() -> (TempDir, BlobStore) {
    let directory = tempfile::tempdir().unwrap();
    let url = format!("file://{}", directory.path().display());
    let store = StoreLocation::parse(&url, &S3Options::default(), TIMEOUT).unwrap().open().await.unwrap();
    (directory, store)
}

fn file_of(directory: &TempDir, object: &StoredObject) -> PathBuf {
    directory.path().join(path_of(CLUSTER, object).as_ref())
}

/// Bytes whose period divides no part, so that swapped parts would show.
fn pattern(length: usize) -> Bytes {
    Bytes::from((0..251).collect::<Vec<u8>>().repeat(length / 251 + 1)).slice(..length)
}

#[tokio::test]
async fn objects_of_any_size_are_read_back() {
    let (_directory, store) = in_directory().await;
    for length in [0, 1, PART, PART + 1, 2 * PART] {
        let (bytes, mut upload) = (pattern(length), store.upload(CLUSTER, 1).unwrap());
        upload.write(bytes.slice(..length / 3)).await.unwrap();
        upload.write(bytes.slice(length / 3..)).await.unwrap();
        let object = upload.finish().await.unwrap();
        assert_eq!(object.bytes, length as u64);
        assert!(store.inventory(CLUSTER).await.unwrap().has(&object), "{length}");
        assert!(store.read(CLUSTER, &object).await.unwrap() == bytes.to_vec(), "{length}");
    }
    assert_eq!(store.clusters().await.unwrap(), [CLUSTER]);
}

#[tokio::test]
async fn an_unfinished_object_does_not_exist() {
    let (_directory, store) = in_directory().await;
    let mut upload = store.upload(CLUSTER, 1).unwrap();
    upload.write(pattern(PART + 1)).await.unwrap();
    assert!(store.inventory(CLUSTER).await.unwrap().sizes.is_empty());
}

#[tokio::test]
async fn damaged_object_fails_before_its_last_part() {
    let (directory, store) = in_directory().await;
    let object = store.write(CLUSTER, 1, pattern(PART + 1)).await.unwrap();
    let mut damaged = pattern(PART + 1).to_vec();
    damaged[5] ^= 1;
    std::fs::write(file_of(&directory, &object), damaged).unwrap();
    let mut download = store.download(CLUSTER, &object);
    let mut read = 0;
    while read < PART {
        read += download.next().await.unwrap().unwrap().len();
    }
    assert_eq!(download.next().await.unwrap_err().sqlstate(), DATA_CORRUPTED);
}

#[tokio::test]
async fn an_object_that_is_cut_off_or_missing_gives_an_error() {
    let (directory, store) = in_directory().await;
    let object = store.write(CLUSTER, 1, pattern(100)).await.unwrap();
    for length in [99, 0] {
        std::fs::write(file_of(&directory, &object), pattern(length)).unwrap();
        let rejection = store.read(CLUSTER, &object).await.unwrap_err();
        assert_eq!(rejection.sqlstate(), DATA_CORRUPTED);
        assert!(rejection.to_string().ends_with(&format!("it has {length} bytes, not 100")), "{rejection}");
    }
    std::fs::remove_file(file_of(&directory, &object)).unwrap();
    assert_eq!(store.read(CLUSTER, &object).await.unwrap_err().sqlstate(), UNDEFINED_FILE);
}

#[tokio::test]
async fn failures_have_their_codes_and_no_secrets() {
    let faulty = FaultyBackend::default();
    let store = BlobStore { secrets: vec!["hunter2".to_owned(), "AKIATEST".to_owned()].into(), ..faulty.store() };
    faulty.set_faults(&[InjectedStoreFault::Full], 1);
    assert_eq!(store.write(CLUSTER, 1, pattern(1)).await.unwrap_err().sqlstate(), DISK_FULL);
    faulty.set_faults(&[InjectedStoreFault::LostAnswer], 1);
    for rejection in [store.write(CLUSTER, 1, pattern(1)).await.unwrap_err(), store.backups(CLUSTER).await.unwrap_err()]
    {
        assert_eq!(rejection.sqlstate(), IO_ERROR);
        assert!(rejection.to_string().ends_with("the key *** with the secret *** got no answer"), "{rejection}");
    }
}

#[tokio::test]
async fn shared_disk_writes_are_atomic_beside_commits() {
    use std::sync::atomic::{AtomicUsize, Ordering};
    let (directory, store) = in_directory().await;
    let request_count = std::sync::Arc::new(AtomicUsize::new(0));
    let counted = std::sync::Arc::clone(&request_count);
    let is_busy = std::sync::Arc::new(move || counted.fetch_add(1, Ordering::Relaxed) % 5 < 3);
    let store = store.beside(directory.path().to_owned(), is_busy).await;
    for length in [0, 1, 1 << 20, (3 << 20) + 7] {
        let object = store.write(CLUSTER, 1, pattern(length)).await.unwrap();
        assert!(store.read(CLUSTER, &object).await.unwrap() == pattern(length).to_vec(), "{length}");
    }
    assert!(request_count.load(Ordering::Relaxed) > 8, "the bytes went in pieces");
    let mut unfinished = store.upload(CLUSTER, 1).unwrap();
    unfinished.write(pattern(3 << 20)).await.unwrap();
    assert_eq!(store.inventory(CLUSTER).await.unwrap().sizes.len(), 4);
}

#[tokio::test]
async fn any_range_of_an_encrypted_object_is_read_back_and_no_block_can_move() {
    const BLOCK: usize = 64 << 10;
    let (directory, store) = in_directory().await;
    let store = BlobStore { keys: crate::KeyRing::parse(&"ab".repeat(32)).unwrap(), ..store };
    for length in [1, BLOCK, BLOCK + 1, PART, PART + 1] {
        let object = store.write(CLUSTER, 1, pattern(length)).await.unwrap();
        assert!(store.inventory(CLUSTER).await.unwrap().has(&object), "{length}");
        assert!(store.read(CLUSTER, &object).await.unwrap() == pattern(length).to_vec(), "{length}");
        let tail = store.download(CLUSTER, &object).unchecked(length as u64 / 3..length as u64).await.unwrap();
        assert!(tail == pattern(length).slice(length / 3..), "{length}");
    }
    let object = store.write(CLUSTER, 1, pattern(2 * BLOCK)).await.unwrap();
    let mut swapped = std::fs::read(file_of(&directory, &object)).unwrap();
    swapped.rotate_left(BLOCK + 16);
    std::fs::write(file_of(&directory, &object), swapped).unwrap();
    assert_eq!(store.probe(CLUSTER, &object).await.unwrap_err().sqlstate(), DATA_CORRUPTED);
}
