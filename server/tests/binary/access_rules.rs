//! Access rules mean what they mean in PostgreSQL's `pg_hba.conf`, and a rule that is not understood lets nobody in.

use std::path::Path;

use crate::common::{ServerNode, SqlClient, sqlstate_of};

/// Rules before one that trusts everybody, and whether they reject `guest` from the database `staff`.
const RULES: &[(&str, bool)] = &[
    ("host all @banned 127.0.0.1/32 reject", true),
    ("host all \"@banned\" all reject", false),
    ("host samerole guest all reject", true),
    ("host \"samerole\",sameuser,replication guest all reject", false),
    ("host samegroup all all reject", true),
    ("host all \"all\" all reject", false),
    ("host all reader, guest all reject", true),
    ("host all \"reader,guest\" all reject", false),
    ("host all \"a # b\",gu\"es\"t all reject# why", true),
    ("host all \"+staff\" all reject", false),
    ("host all +\"staff\" all reject", true),
    ("# a comment \\\nhost all all all reject", false),
    ("host all gu\\\r\nest \\\n all reject", true),
    ("host all all 127.0.0.2 255.0.0.255 reject", false),
    ("host all all 127.9.9.1 255.0.0.255 reject", true),
    ("host all all .localhost reject", false),
    ("host all all LocalHost reject", true),
    ("host all all ::/0 reject", false),
    ("host all all samehost reject", true),
    ("host \"all\" all all reject", false),
    ("host all all samenet reject", true),
    ("hostssl all all all reject", false),
    ("\u{feff}host all all 0.0.0.0/0 reject", true),
];

/// A new file has a new inode, so the node sees the change however coarse the clock is.
fn replace(file: &Path, text: &str) {
    let new = file.with_extension("new");
    std::fs::write(&new, text).unwrap();
    std::fs::rename(new, file).unwrap();
}

fn start(rules: &Path) -> ServerNode {
    replace(rules, "host all all all trust");
    ServerNode::start_with(&[&format!("--set=sql.access_rules={}", rules.display())])
}

async fn is_rejected(node: &ServerNode) -> bool {
    let login = SqlClient::try_connect_as(node.sql_port(), "guest", "staff").await;
    login.inspect_err(|error| assert_eq!(sqlstate_of(error), "28000")).is_err()
}

#[tokio::test]
async fn rules_match_as_in_postgresql() {
    let directory = tempfile::tempdir().unwrap();
    let path = |name: &str| directory.path().join(name);
    let node = start(&path("rules"));
    let sql = node.connect().await;
    sql.run("CREATE ROLE staff; CREATE USER guest IN ROLE staff").await;
    sql.run("CREATE DATABASE staff").await;
    replace(&path("banned"), "ann bob # former staff\n@more");
    replace(&path("more"), "eve,guest");
    for (rule, rejects) in RULES {
        replace(&path("rules"), &format!("{rule}\nhost all all all trust"));
        assert_eq!(is_rejected(&node).await, *rejects, "{rule}");
    }
    replace(&path("rules"), "host all @banned all trust");
    assert!(!is_rejected(&node).await);
    replace(&path("more"), "");
    assert!(is_rejected(&node).await, "an included file is read again");
}

#[test]
fn a_rule_that_is_not_understood_stops_the_start() {
    let directory = tempfile::tempdir().unwrap();
    let rules = directory.path().join("rules");
    let mut node = start(&rules);
    node.stop();
    replace(&directory.path().join("empty"), "# nobody");
    for (rule, reason) in [
        ("host all @absent all reject", "cannot read"),
        ("host all @rules all reject", "levels deep"),
        ("host all @empty all reject", "is empty"),
        ("host @empty all all scram-sha-256", "is empty"),
        ("host all all 0x7f000001 reject", "no address"),
        ("host all all 127.0.0.0X1 reject", "no address"),
        ("host all /^guest all reject", "regular expression"),
        ("host all \"guest all reject", "not closed"),
        ("host all all 127.0.0.256 reject", "no address"),
        ("host all all ::1 255.0.0.0 reject", "no address"),
        ("host all all samehost,samenet reject", "only one address"),
        ("include more", "unknown connection type"),
    ] {
        replace(&rules, &format!("# first\n{rule}\nhost all all all trust"));
        let told = node.run_to_failure().stderr;
        assert!(told.contains("line 2") && told.contains(reason), "{rule}: {told}");
    }
}
