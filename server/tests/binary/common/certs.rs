//! Certificates from `meridian cert`, and logins by psql.

use std::process::Command;

use super::{NodeSpec, ProgramOutput, ServerNode, binary, run};

/// An authority in a directory of its own.
pub struct TestCerts(tempfile::TempDir);

impl TestCerts {
    /// Runs `meridian cert` with these words in a new directory.
    pub fn new(words: &str) -> Self {
        let certs = Self(tempfile::tempdir().expect("a directory"));
        certs.create(words);
        certs
    }

    /// A ready node `n1` with both roles, and its certificates.
    pub fn with_node(flags: &[&str]) -> (Self, ServerNode) {
        let certs = Self::new("setup --node n1=127.0.0.1");
        let node = ServerNode::start_with(&[&["--certs", &certs.path("n1")], flags].concat());
        (certs, node)
    }

    #[track_caller]
    pub fn create(&self, words: &str) {
        let output = self.meridian(&format!("cert {words}"));
        assert_eq!(output.code, Some(0), "{output:?}");
    }

    /// Runs `meridian` beside the directory `certs`.
    pub fn meridian(&self, words: &str) -> ProgramOutput {
        let mut command = binary();
        command.current_dir(self.0.path()).args(words.split(' '));
        run(command)
    }

    pub fn path(&self, name: &str) -> String {
        self.0.path().join("certs").join(name).display().to_string()
    }

    pub fn password(&self) -> String {
        std::fs::read_to_string(self.path("meridian/password")).expect("a setup").trim().to_owned()
    }

    /// libpq's options for a client that verifies the server.
    pub fn verified(&self) -> String {
        format!("sslmode=verify-full sslrootcert={}", self.path("ca.crt"))
    }

    /// libpq's options for a client that shows the certificate of `role`.
    pub fn shown(&self, role: &str) -> String {
        format!("sslmode=require sslcert={0}/client.crt sslkey={0}/client.key", self.path(role))
    }

    /// A node with the certificate of its name, not yet started.
    pub fn node(&self, role: &'static str, name: &str, join: Option<&ServerNode>) -> ServerNode {
        ServerNode::new(NodeSpec {
            role,
            name: name.to_owned(),
            directory: self.0.path().join(name),
            join: join.map(ServerNode::cluster_address).into_iter().collect(),
            flags: vec!["--shards=1".to_owned(), format!("--certs={}", self.path(name))],
        })
    }
}

/// Runs a statement by psql with libpq's `options`; as `meridian` unless they name a user.
pub fn log_in(node: &ServerNode, options: &str, statement: &str) -> ProgramOutput {
    let mut psql = Command::new("psql");
    psql.arg(format!("host=127.0.0.1 port={} user=meridian dbname=meridian {options}", node.sql_port()));
    psql.args(["-XAtwq", "-c", statement]);
    run(psql)
}

#[track_caller]
pub fn assert_rejected(output: &ProgramOutput, message: &str) {
    assert!(output.code != Some(0) && output.stderr.contains(message), "not \"{message}\": {output:?}");
}
