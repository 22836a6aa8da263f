//! Damaged, locked and foreign directories of a member.

use super::*;

/// The directory of a stopped member that was the only one in its cluster.
async fn stopped_member() -> AccessNode {
    let mut node = AccessNode::new(BootstrapMode::Init { replication_factor: 1 });
    node.start().await;
    node.ready().await;
    node.stop().await;
    node
}

fn flip(path: &Path, position: usize) {
    let mut bytes = std::fs::read(path).unwrap();
    bytes[position] ^= 1;
    std::fs::write(path, bytes).unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_damaged_directory_is_reported_and_left_unchanged() {
    for (file, position) in [("vote", 20), ("identity", 20), ("log/00000000000000000000.log", 60)] {
        let node = stopped_member().await;
        let path = node.directory.path().join("meta").join(file);
        flip(&path, position);
        let damaged = std::fs::read(&path).unwrap();
        let error = MetaMember::start(node.options()).await.err().unwrap().to_string();
        let named = path.to_str().unwrap();
        assert!(error.contains(named) && error.contains("damaged at byte"), "{file}: {error}");
        assert_eq!(std::fs::read(&path).unwrap(), damaged);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn member_recovers_from_a_torn_log() {
    let mut node = stopped_member().await;
    let path = node.directory.path().join("meta/log/00000000000000000000.log");
    let mut bytes = std::fs::read(&path).unwrap();
    let torn = bytes[bytes.len() - 30..].to_vec();
    let mut record = Vec::new();
    meridian_proto::frame::encode(2, &torn, &mut record);
    bytes.extend_from_slice(&record[..record.len() - 5]);
    std::fs::write(&path, bytes).unwrap();
    node.start().await;
    assert_eq!(node.ready().await, NodeId(1));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_directory_that_lost_a_file_is_rejected() {
    for file in ["vote", "identity"] {
        let node = stopped_member().await;
        std::fs::remove_file(node.directory.path().join("meta").join(file)).unwrap();
        let error = MetaMember::start(node.options()).await.err().unwrap().to_string();
        assert!(error.contains(file), "{file}: {error}");
    }
    // Even without any log files, the identity shows that there was a log.
    let node = stopped_member().await;
    std::fs::remove_file(node.directory.path().join("meta/vote")).unwrap();
    std::fs::remove_dir_all(node.directory.path().join("meta/log")).unwrap();
    assert!(matches!(MetaMember::start(node.options()).await.err(), Some(MetaError::Lost { name: "vote", .. })));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn locked_and_foreign_directories_are_rejected() {
    let mut node = AccessNode::new(BootstrapMode::Init { replication_factor: 1 });
    node.start().await;
    node.ready().await;
    assert!(matches!(MetaMember::start(node.options()).await.err(), Some(MetaError::InUse(_))));

    // There are two clusters, and a node of the second one has a peer in the first.
    let mut lab = Lab::new(2).await;
    lab.stop_all().await;
    let stray = &mut lab.nodes[1];
    stray.peers = vec![node.address.clone()];
    let identity = std::fs::read(stray.directory.path().join("meta/identity")).unwrap();
    let error = MetaMember::start(stray.options()).await.err().expect("another cluster's directory");
    assert!(error.to_string().contains("of cluster"), "{error}");
    assert_eq!(std::fs::read(stray.directory.path().join("meta/identity")).unwrap(), identity, "no start is counted");

    // If the peer starts later than the node, the node finds it while it is running.
    node.stop().await;
    stray.start().await;
    node.start().await;
    let error = tokio::time::timeout(PATIENCE, stray.member().ready()).await.expect("in time").unwrap_err();
    assert!(error.to_string().contains("of cluster"), "{error}");
}
