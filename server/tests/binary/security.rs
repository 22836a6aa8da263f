//! The promises of docs/operating/security.md about logins, secrets, limits and files. `certificates` and
//! `roles` have the rest.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::os::unix::fs::PermissionsExt;

use rand_chacha::ChaCha8Rng;
use rand_chacha::rand_core::{Rng, SeedableRng};

use crate::common::{PATIENCE, ServerNode, TestCerts, assert_rejected, log_in, snapshot};

const SSL_REQUEST: &[u8] = b"\0\0\0\x08\x04\xd2\x16\x2f";

fn open(address: &str) -> TcpStream {
    let socket = TcpStream::connect(address).unwrap();
    socket.set_read_timeout(Some(PATIENCE)).unwrap();
    socket
}

fn open_sql(node: &ServerNode) -> TcpStream {
    open(&format!("127.0.0.1:{}", node.sql_port()))
}

/// Sends bytes, and returns everything that the node answers.
fn exchange(node: &ServerNode, bytes: &[u8]) -> String {
    let (mut socket, mut answer) = (open_sql(node), Vec::new());
    socket.write_all(bytes).unwrap();
    // A node that closes with unread input resets the connection.
    let _ = socket.shutdown(std::net::Shutdown::Write);
    let _ = socket.read_to_end(&mut answer);
    String::from_utf8_lossy(&answer).into_owned()
}

/// All messages of a login with a wrong proof.
fn login_of(user: &str) -> Vec<u8> {
    let message = |kind: &[u8], body: &[u8]| [kind, &(body.len() as u32 + 4).to_be_bytes(), body].concat();
    let startup = message(b"", format!("\0\x03\0\0user\0{user}\0database\0meridian\0\0").as_bytes());
    [startup, message(b"p", b"SCRAM-SHA-256\0\0\0\0\x0bn,,n=,r=abc"), message(b"p", b"c=biws,r=abc,p=AAAA")].concat()
}

/// A node that wants passwords, also without TLS.
fn with_passwords() -> (TestCerts, tempfile::NamedTempFile, ServerNode) {
    let rules = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&rules, "host all all all scram-sha-256").unwrap();
    let (certs, node) = TestCerts::with_node(&[&format!("--set=sql.access_rules={}", rules.path().display())]);
    (certs, rules, node)
}

#[test]
#[ignore = "second suite: needs psql"]
fn an_unknown_role_is_answered_like_a_known_one() {
    let (_certs, _rules, mut node) = with_passwords();
    let rejection = |user: &str| log_in(&node, &format!("user={user} password=wrong"), "").stderr.replace(user, "_");
    assert_eq!(rejection("meridian"), rejection("nobody"));
    let salt = |node: &ServerNode| {
        exchange(node, &login_of("nobody")).split(',').find(|part| part.starts_with("s=")).map(str::to_owned)
    };
    let before = salt(&node).expect("a salt");
    node.restart();
    assert_eq!(salt(&node), Some(before));
}

#[test]
#[ignore = "second suite: needs psql"]
fn malformed_logins_are_rejected() {
    let (certs, _rules, node) = with_passwords();
    let mut random = ChaCha8Rng::seed_from_u64(1);
    for _ in 0..500 {
        let mut bytes = login_of("meridian");
        for _ in 0..=random.next_u32() % 3 {
            let place = random.next_u32() as usize % bytes.len();
            bytes[place] = random.next_u32() as u8;
        }
        assert!(!exchange(&node, &bytes).contains("R\0\0\0\x08\0\0\0\0"), "{bytes:?}");
    }
    assert!(exchange(&node, &[SSL_REQUEST, &login_of("meridian")].concat()).contains("unencrypted data"));
    assert!(exchange(&node, b"\x7f\xff\xff\xff").contains("invalid length of startup packet"));
    let old = format!("sslmode=require ssl_max_protocol_version=TLSv1.2 password={}", certs.password());
    assert_eq!(log_in(&node, &old, "SELECT version FROM pg_stat_ssl").stdout, "TLSv1.2\n");
    node.assert_no_panic();
}

#[tokio::test]
async fn weak_verifiers_are_rejected() {
    let node = ServerNode::start();
    let sql = node.connect().await;
    sql.run("SET scram_iterations = 5000; CREATE USER app PASSWORD 'x'").await;
    let verifier = sql.one("SELECT rolpassword FROM pg_authid WHERE rolname = 'app'").await;
    assert_eq!(sql.fail(&format!("ALTER USER app PASSWORD '{}'", verifier.replace("$5000:", "$1:"))).await.0, "22023");
    assert_eq!(sql.fail("SET scram_iterations = 1").await.0, "22023");
    assert_eq!(sql.fail("ALTER USER app PASSWORD 'md50123456789abcdef0123456789abcdef'").await.0, "0A000");
}

#[tokio::test]
#[ignore = "second suite: needs psql"]
async fn clients_are_limited_before_they_log_in() {
    let node = ServerNode::start_with(&[
        "--set=sql.login_timeout=3s",
        "--set=sql.logins_per_address=1",
        "--set=sql.connections=2",
    ]);
    let mut silent = open_sql(&node);
    silent.write_all(SSL_REQUEST).unwrap();
    silent.read_exact(&mut [0]).unwrap();
    assert!(exchange(&node, &login_of("meridian")).contains("too many logins"));
    assert_eq!(silent.read(&mut [0]).unwrap(), 0, "the timeout ends the connection");
    let (first, _second) = (node.connect().await, node.connect().await);
    assert_eq!(first.one("SHOW max_connections").await, "2");
    assert_rejected(&log_in(&node, "", ""), "too many clients");
}

#[test]
#[ignore = "second suite: needs psql"]
fn the_log_has_logins_and_changes_but_no_secrets() {
    let (certs, node) = TestCerts::with_node(&["--set=log.filter=debug,h2=info"]);
    let superuser = format!("password={}", certs.password());
    let shown = log_in(&node, &superuser, "CREATE USER app PASSWORD 'hush-1'; SELECT query FROM pg_stat_activity");
    assert_eq!(shown.stdout, "CREATE USER app PASSWORD \n");
    log_in(&node, &superuser, "ALTER USER nobody PASSWORD $$hush-2$$");
    log_in(&node, &superuser, "CREATE TABLE t (a int); GRANT INSERT ON t TO app");
    assert_rejected(&log_in(&node, "user=app password=hush-1", "SELECT * FROM t"), "permission denied");
    assert_rejected(&log_in(&node, "user=app password=hush-3", ""), "authentication failed");
    let told = node.log() + &node.get("/metrics").unwrap().1;
    for event in ["login address", "login refused", "CREATE ROLE", "CREATE TABLE", "GRANT", "permission denied"] {
        assert!(told.contains(&format!("audit: {event}")), "{event}");
    }
    for secret in ["hush", "SCRAM-SHA-256$", "PRIVATE KEY", &certs.password()] {
        assert!(!told.contains(secret), "{secret}");
    }
}

#[tokio::test]
async fn sql_reaches_no_files_and_programs() {
    let (node, directory) = (ServerNode::start(), tempfile::tempdir().unwrap());
    let (sql, file) = (node.connect().await, directory.path().join("rows.csv").display().to_string());
    std::fs::write(&file, "1\n").unwrap();
    sql.run("CREATE TABLE t (a int)").await;
    for statement in
        ["COPY t FROM '_'", "COPY t TO '_'", "COPY t TO PROGRAM 'true'", "SELECT pg_read_file('_')", "LOAD '_'"]
    {
        assert_eq!(sql.fail(&statement.replace("'_'", &format!("'{file}'"))).await.0, "0A000", "{statement}");
    }
    assert_eq!(sql.fail(&format!("SELECT * FROM \"{file}\"")).await.0, "42P01");
}

#[tokio::test]
async fn files_and_memory_are_kept_from_other_users() {
    let mut node = ServerNode::start_with(&["--set=data.wal_file=1MiB"]);
    node.connect().await.run("CREATE TABLE t (a int); INSERT INTO t VALUES (1)").await;
    let limits = std::fs::read_to_string(format!("/proc/{}/limits", node.process_id())).unwrap();
    assert!(limits.split_whitespace().collect::<String>().contains("corefilesize00bytes"), "{limits}");
    node.stop();
    for (file, _) in snapshot(node.directory()) {
        for path in file.ancestors().take_while(|path| path.starts_with(node.directory())) {
            assert_eq!(path.metadata().unwrap().permissions().mode() & 0o077, 0, "{}", path.display());
        }
    }
}

#[test]
fn http2_announces_its_limits_and_the_admin_port_changes_nothing() {
    let node = ServerNode::start();
    let (mut socket, mut head) = (open(&node.cluster_address()), [0; 9]);
    socket.write_all(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0").unwrap();
    socket.read_exact(&mut head).unwrap();
    let mut settings = vec![0; head[2].into()];
    socket.read_exact(&mut settings).unwrap();
    // SETTINGS_MAX_CONCURRENT_STREAMS and SETTINGS_MAX_HEADER_LIST_SIZE of RFC 9113.
    for expected in [[0, 3, 0, 1, 0, 0], [0, 6, 0, 0, 0x40, 0]] {
        assert!(settings.chunks(6).any(|setting| setting == expected), "{settings:?}");
    }
    for path in ["/health/live", "/health/ready", "/metrics", "/version"] {
        let (mut socket, mut answer) = (open(&node.admin_address()), String::new());
        write!(socket, "POST {path} HTTP/1.0\r\n\r\n").unwrap();
        socket.read_to_string(&mut answer).unwrap();
        assert!(answer.contains(" 405 "), "{answer}");
    }
}

#[test]
#[ignore = "second suite: needs psql"]
fn a_role_keeps_to_its_memory_and_cannot_raise_it() {
    let node = ServerNode::start();
    log_in(&node, "", "CREATE USER app; ALTER ROLE app SET meridian.role_memory = '1MB'");
    let app = |statement| log_in(&node, "user=app options=--meridian.role_memory=0", statement);
    assert_rejected(&app("SET meridian.role_memory = 0"), "cannot be changed");
    assert_rejected(&app("ALTER ROLE app RESET meridian.role_memory"), "permission denied");
    assert_eq!(app("ALTER ROLE app RESET ALL").stderr, "");
    assert_eq!(app("SHOW meridian.role_memory").stdout, "1MB\n");
    let large = "SELECT cardinality(array_agg(n)) FROM generate_series(1, 1000000) n";
    assert_rejected(&app(large), "memory");
    assert_eq!(log_in(&node, "", large).stdout, "1000000\n");
}
