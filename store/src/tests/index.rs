//! The collector's index, and listings of more than a page.

use super::faulty::FaultyBackend;
use super::samples::{CLUSTER, backup_at, write_chunk_backup, write_contents};
use crate::inventory::PAGE_OBJECTS;
use crate::objects_of;

#[tokio::test]
async fn gc_frees_dropped_backups_at_once_and_orphans_incrementally() {
    let (store, mut chunk_backups) = (FaultyBackend::default().sound_store(), Vec::new());
    while chunk_backups.iter().flat_map(objects_of).count() < PAGE_OBJECTS + 10 {
        chunk_backups.push(write_chunk_backup(&store, 1, Vec::new()).await.unwrap());
    }
    let stray = store.write(CLUSTER, 2, "stray".into()).await.unwrap();
    for (number, has_stray) in [(1, true), (2, true), (3, false)] {
        let (dropped, mut backup) = (chunk_backups.pop().unwrap(), backup_at(number, 0));
        backup.descriptor.contents = Some(write_contents(&store, number, &chunk_backups).await.unwrap());
        store.publish(&backup).await.unwrap();
        store.withdraw(CLUSTER, number - 1).await.unwrap();
        let mut garbage = store.find_garbage(CLUSTER, number, Some(number), &Default::default()).await.unwrap();
        store.record_search(&mut garbage).await.unwrap();
        store.delete_garbage(&garbage).await.unwrap();
        let all = store.inventory(CLUSTER).await.unwrap();
        assert_eq!((all.has(&stray), objects_of(&dropped).any(|object| all.has(object))), (has_stray, false));
        let named: Vec<_> = chunk_backups.iter().flat_map(objects_of).collect();
        let found = store.inventory_of(CLUSTER, &named).await.unwrap();
        assert!(found.sizes.len() == named.len() && named.iter().all(|object| found.has(object)));
    }
}
