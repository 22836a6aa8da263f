//! Descriptors, their expiry, and the check of a backup.

use std::time::Duration;

use meridian_proto::TimeUs;
use meridian_proto::sqlstate::{DATA_CORRUPTED, FEATURE_NOT_SUPPORTED};
use object_store::ObjectStoreExt;
use object_store::path::Path;
use ring::digest::{SHA256, SHA256_OUTPUT_LEN, digest};

use super::faulty::{FaultyBackend, InjectedStoreFault};
use super::samples::{CLUSTER, backup_at, write_chunk_backup, write_contents};
use crate::objects::path_of;
use crate::{Backup, BackupRetention, BlobStore, VerifyDepth};

const HOUR_US: i64 = 3_600_000_000;

async fn numbers(store: &BlobStore) -> Vec<u64> {
    store.backups(CLUSTER).await.unwrap().backups.iter().map(Backup::number).collect()
}

#[tokio::test]
async fn backups_are_listed_by_number_until_they_are_withdrawn() {
    let store = FaultyBackend::default().store();
    for number in [9, 10, 11] {
        store.publish(&backup_at(number, 0)).await.unwrap();
    }
    assert_eq!(numbers(&store).await, [9, 10, 11]);
    for _ in 0..2 {
        store.withdraw(CLUSTER, 10).await.unwrap();
    }
    assert_eq!(store.backups(CLUSTER).await.unwrap().backups, [backup_at(9, 0), backup_at(11, 0)]);
}

#[tokio::test]
async fn a_descriptor_that_a_later_collector_did_not_see_is_late() {
    let store = FaultyBackend::default().store();
    store.write_roll(CLUSTER, 3, &meridian_proto::wire::BackupRoll { numbers: vec![1] }, &[]).await.unwrap();
    for number in 1..=3 {
        store.publish(&backup_at(number, 0)).await.unwrap();
    }
    assert_eq!(numbers(&store).await, [1, 3]);
    assert_eq!(store.backups(CLUSTER).await.unwrap().late, [2]);
}

#[tokio::test]
async fn a_descriptor_that_the_store_loses_is_not_acknowledged() {
    let faulty = FaultyBackend::default();
    for fault in [InjectedStoreFault::LostWrite, InjectedStoreFault::WrongBytes] {
        faulty.set_faults(&[fault], 1);
        assert!(faulty.store().publish(&backup_at(1, 0)).await.is_err(), "{fault:?}");
    }
}

#[tokio::test]
async fn a_damaged_or_newer_descriptor_is_reported_and_stops_the_collector() {
    let (store, path) =
        (FaultyBackend::default().store(), |number: u64| Path::from(format!("{CLUSTER}/backups/{number}")));
    store.publish(&backup_at(1, 0)).await.unwrap();
    let sound = store.objects.get(&path(1)).await.unwrap().bytes().await.unwrap().to_vec();
    let check = async |number: u64, bytes: Vec<u8>, sqlstate: &str| {
        store.objects.put(&path(number), bytes.into()).await.unwrap();
        let listing = store.backups(CLUSTER).await.unwrap();
        assert_eq!((listing.backups.len(), listing.last_number()), (0, number));
        assert_eq!(listing.unreadable.last().unwrap().1.sqlstate(), sqlstate);
        assert_eq!(
            store.find_garbage(CLUSTER, number, None, &Default::default()).await.unwrap_err().sqlstate(),
            sqlstate
        );
    };
    for at in 0..sound.len() {
        let mut damaged = sound.clone();
        damaged[at] ^= 1;
        check(1, damaged, DATA_CORRUPTED).await;
        check(1, sound[..at].to_vec(), DATA_CORRUPTED).await;
    }
    let mut newer = sound[..sound.len() - SHA256_OUTPUT_LEN].to_vec();
    newer[8..12].copy_from_slice(&(crate::BACKUP_FORMAT_VERSION + 1).to_le_bytes());
    newer.extend_from_slice(digest(&SHA256, &newer).as_ref());
    check(1, newer, FEATURE_NOT_SUPPORTED).await;
    check(2, sound, DATA_CORRUPTED).await;
}

#[test]
fn recent_daily_named_and_newest_backups_do_not_expire() {
    let hours = [1, 2, 23, 25, 47, 49, 60, 70, 71];
    let mut backups: Vec<Backup> = hours.map(|hour| backup_at(hour as u64, hour * HOUR_US)).into();
    backups[1].descriptor.name = "named".to_owned();
    let expired = |keep_all, keep_daily, now: i64| {
        let (keep_all, keep_daily) = (Duration::from_hours(keep_all), Duration::from_hours(keep_daily));
        let expired = BackupRetention { keep_all, keep_daily }.expired(&backups, TimeUs(now * HOUR_US));
        expired.map(Backup::number).collect::<Vec<_>>()
    };
    assert_eq!(expired(12, 100, 72), [1, 25, 49]);
    assert_eq!(expired(12, 30, 72), [1, 23, 25, 49]);
    assert_eq!(expired(0, 0, 1000), [1, 23, 25, 47, 49, 60, 70]);
    assert_eq!(expired(0, 0, 0), [0; 0]);
}

#[tokio::test]
async fn a_listing_shows_missing_objects_and_a_full_check_wrong_bytes() {
    let (store, mut backup) = (FaultyBackend::default().store(), backup_at(1, 0));
    let chunk_backup = write_chunk_backup(&store, 1, Vec::new()).await.unwrap();
    backup.descriptor.contents = Some(write_contents(&store, 1, std::slice::from_ref(&chunk_backup)).await.unwrap());
    let path = path_of(CLUSTER, chunk_backup.manifest.as_ref().unwrap());
    let flaws = async |depth: VerifyDepth| store.verify(&backup, depth, &|_| ()).await.unwrap();
    assert!(flaws(VerifyDepth::Full).await.is_empty());
    store.objects.put(&path, "A MANIFEST".into()).await.unwrap();
    assert!(flaws(VerifyDepth::Listing).await.is_empty());
    assert!(flaws(VerifyDepth::Full).await[0].contains(&format!("{path} is damaged")));
    store.objects.put(&path, "short".into()).await.unwrap();
    assert_eq!(flaws(VerifyDepth::Listing).await, [format!("{path} has 5 bytes, not 10")]);
    store.objects.delete(&path).await.unwrap();
    assert_eq!(flaws(VerifyDepth::Full).await, [format!("{path} is missing")]);
}
