//! A store with a key file holds no readable row or name, and says which key a node lacks.

use std::os::unix::fs::PermissionsExt;

use super::BackupDirectory;
use crate::common::{ServerCluster, ServerNode, meridian, snapshot};

#[tokio::test]
async fn encrypted_backups_need_their_key_and_survive_its_rotation() {
    let (directory, keys) = (BackupDirectory::new(), tempfile::NamedTempFile::new().unwrap());
    let (old, new) = ("0a".repeat(32), "1B".repeat(32));
    let key_flag = format!("--set=backup.key_file={}", keys.path().display());
    let flags = ["--set", directory.setting.as_str(), key_flag.as_str()];
    let verify = |text: &str| {
        std::fs::write(&keys, text).unwrap();
        meridian(&[&["backup", "verify", "--full"], &flags[..]].concat())
    };
    assert!(verify("hush").stderr.contains("line 1 is not 64 hexadecimal digits"));
    std::fs::write(&keys, &old).unwrap();
    let mut cluster = ServerCluster::start_with(1, 1, &flags);
    let sql = cluster.connect().await;
    sql.run("CREATE TABLE classified AS SELECT 'classified' a, gen_random_uuid() b FROM generate_series(1, 80000)")
        .await;
    sql.run("CALL backup_cluster('classified')").await;
    let is_readable = |bytes: &[u8]| bytes.windows(10).any(|bytes| bytes == b"classified");
    assert!(!snapshot(directory.directory.path()).iter().any(|(_, bytes)| is_readable(bytes)));
    assert!(!directory.is_sound());
    assert!(verify(&new).stderr.contains("which this node lacks"));
    assert_eq!(verify(&format!("# newest first\n{new}\n{old}\n")).code, Some(0));

    cluster.data[0].restart();
    assert_eq!(sql.fail("CALL backup_cluster()").await.0, "55000");
    cluster.access[0].restart();
    let sql = cluster.connect().await;
    sql.run("CALL backup_cluster()").await;
    sql.run("CALL restore_table('classified', 'copy', 'classified')").await;
    sql.run("CALL drop_backup('classified')").await;
    assert_eq!(verify(&new).code, Some(0));
    let node = ServerNode::start_with(&["--set", &directory.setting.replace("backup.url", "restore.url"), &key_flag]);
    let restored = node.connect().await;
    restored.run("CALL restore_cluster()").await;
    let ends = |table: &str| format!("SELECT count(a), min(b::text) FROM {table}");
    assert_eq!(restored.one(&ends("classified")).await, sql.one(&ends("copy")).await);

    super::flip_bit(&directory.largest_file());
    assert!(verify(&new).stdout.contains("it cannot be decrypted"));
    std::fs::set_permissions(&keys, PermissionsExt::from_mode(0o644)).unwrap();
    assert!(verify(&new).stderr.contains("every user has access"));
}

#[test]
fn an_encrypted_backup_of_format_3_stays_readable() {
    let (directory, keys) = (BackupDirectory::new(), tempfile::NamedTempFile::new().unwrap());
    let fixture = std::fs::File::open(concat!(env!("CARGO_MANIFEST_DIR"), "/../store/fixtures/backup-v3.tar.gz"));
    tar::Archive::new(flate2::read::GzDecoder::new(fixture.unwrap())).unpack(directory.directory.path()).unwrap();
    std::fs::write(&keys, "0a".repeat(32)).unwrap();
    let key_flag = format!("--set=backup.key_file={}", keys.path().display());
    let verified = meridian(&["backup", "verify", "--full", "--set", &directory.setting, &key_flag]);
    assert_eq!(verified.code, Some(0), "{verified:?}");
}
