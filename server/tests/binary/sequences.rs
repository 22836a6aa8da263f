//! Sequences on several access nodes, each of which reserves values ahead.

use crate::common::ServerCluster;

#[tokio::test(flavor = "multi_thread")]
async fn setval_holds_on_all_access_nodes() {
    let mut cluster = ServerCluster::start(3, 1);
    cluster.wait_voters(3);
    let (first, second) = (cluster.access[0].connect().await, cluster.access[1].connect().await);
    first.run("CREATE SEQUENCE q; CREATE SEQUENCE other").await;
    assert_eq!(second.one("SELECT nextval('q')").await, "1");
    assert_eq!(first.one("SELECT nextval('other')").await, "1");
    // The catalog stands at 32 already, so its position alone would not tell of the call.
    for value in [32, 32, 5, 1000] {
        first.run(&format!("SELECT setval('q', {value})")).await;
        assert_eq!(second.one("SELECT nextval('q')").await, (value + 1).to_string());
        assert_eq!(second.one("SELECT nextval('q')").await, (value + 2).to_string());
    }
    assert_eq!(first.one("SELECT nextval('other')").await, "2");
    cluster.assert_no_panic();
}
