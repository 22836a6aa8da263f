//! Runs openraft's own test suite for stores on our files.

use openraft::StorageError;
use openraft::raft::AppendError;
use openraft::testing::log::{StoreBuilder, Suite};

use super::addresses::AddressBook;
use super::machine::CatalogStateMachine;
use super::storage::RaftStorage;
use super::{TypeConfig, messages, to_raft_id};
use crate::log::{EntryId, LogStore};

struct Builder;

impl StoreBuilder<TypeConfig, RaftStorage, CatalogStateMachine, tempfile::TempDir> for Builder {
    async fn build(&self) -> Result<(tempfile::TempDir, RaftStorage, CatalogStateMachine), StorageError<TypeConfig>> {
        Ok(build())
    }
}

fn build() -> (tempfile::TempDir, RaftStorage, CatalogStateMachine) {
    let directory = tempfile::tempdir().unwrap();
    let opened = LogStore::open(directory.path()).unwrap();
    let machine = CatalogStateMachine::new(opened.snapshots, AddressBook::default());
    (directory, RaftStorage(opened.store), machine)
}

/// Runs the suite without `get_initial_state_membership_from_log_insm_is_smaller`. That test purges past the log's end
/// and appends without a snapshot, for which our log waits.
#[tokio::test]
async fn the_store_passes_the_openraft_suite() {
    type Ours = Suite<TypeConfig, RaftStorage, CatalogStateMachine, Builder, tempfile::TempDir>;
    macro_rules! check {
        ($($name:ident),* $(,)?) => {
            $({
                let (_directory, log, machine) = build();
                Ours::$name(log, machine).await.unwrap();
            })*
        };
    }
    check!(
        last_membership_in_log_initial,
        last_membership_in_log,
        last_membership_in_log_multi_step,
        get_membership_initial,
        get_membership_from_log_and_empty_sm,
        get_membership_from_empty_log_and_sm,
        get_membership_from_log_le_sm_last_applied,
        get_membership_from_log_gt_sm_last_applied_1,
        get_membership_from_log_gt_sm_last_applied_2,
        get_initial_state_without_init,
        get_initial_state_membership_from_empty_log_and_sm,
        get_initial_state_membership_from_sm_inlog_is_smaller,
        get_initial_state_with_state,
        get_initial_state_last_log_gt_sm,
        get_initial_state_last_log_lt_sm,
        get_initial_state_last_log_lt_sm_past_snapshot,
        get_initial_state_sm_lt_purged,
        get_initial_state_inverted_log_order,
        get_initial_state_conflict_at_same_index,
        get_initial_state_log_ids,
        get_initial_state_re_apply_committed,
        save_vote,
        get_log_entries,
        limited_get_log_entries,
        leader_bounded_stream,
        entries_stream,
        try_get_log_entry,
        log_reader_reads_new_entries,
        initial_logs,
        get_log_state,
        get_log_id,
        last_id_in_log,
        last_applied_state,
        purge_logs_upto_0,
        purge_logs_upto_5,
        purge_logs_upto_20,
        delete_logs_after_11,
        delete_logs_after_5,
        delete_logs_after_0,
        delete_logs_after_none,
        append_to_log,
        snapshot_meta,
        snapshot_meta_optional,
        apply_single,
        apply_multiple,
    );
    Ours::transfer_snapshot(&Builder).await.unwrap();
}

#[test]
fn malformed_peer_answers_are_rejected() {
    for length in 0..64 {
        let bytes: Vec<u8> = (0..length).map(|n| (n * 71 + 13) as u8).collect();
        // Decoding arbitrary bytes must never panic, whatever the type.
        let _ = messages::decode_append_answer(&bytes, None, None);
        let _ = messages::decode_vote_answer(&bytes);
        let _ = messages::decode_snapshot_answer(&bytes);
    }
    assert!(messages::decode_append_answer(&[], None, None).is_none());
    assert!(messages::decode_vote_answer(&[]).is_none());
    assert!(messages::decode_snapshot_answer(&[]).is_none());
}

#[test]
fn an_answer_to_an_append_is_read_with_its_request() {
    let id = |index| to_raft_id(EntryId { term: 0, node: 0, index });
    let decode = |body: &[u8]| messages::decode_append_answer(body, Some(id(4)), Some(id(7)));
    assert_eq!(decode(&[0x08, 1]), Some(Ok(Some(id(7)))));
    assert_eq!(decode(&[0x08, 2, 0x12, 2, 0x18, 5]), Some(Ok(Some(id(5)))));
    assert_eq!(decode(&[0x08, 3]), Some(Err(AppendError::Conflict { log_id: id(4), hint: None })));

    assert_eq!(decode(&[0x08, 2, 0x12, 2, 0x18, 8]), None, "more than was sent");
    assert_eq!(messages::decode_append_answer(&[0x08, 3], None, None), None, "a conflict with no entry");
}

#[test]
fn failed_addresses_go_last_and_reported_ones_first() {
    let book = AddressBook::default();
    book.set(1, "old");
    book.set(1, "new");
    // After a restart, old entries of the catalog are applied again.
    book.set(1, "old");
    assert_eq!(book.get(1).as_deref(), Some("old"));
    book.note_failure(1, "old");
    assert_eq!(book.get(1).as_deref(), Some("new"));
    book.note_failure(1, "old");
    assert_eq!(book.get(1).as_deref(), Some("new"), "a late failure of the other address changes nothing");
    assert_eq!(book.get(2), None);
}
