//! The version of this binary, in one form for `version`, `/version` and the first line of the log.

use std::fmt;

use meridian_proto::release::Release;
use serde_json::json;

/// A warning for whoever starts a binary of the `dev` profile.
pub const BUILD_NOTICE: Option<&str> = if cfg!(debug_assertions) {
    Some("This is a development build, and many times slower. To measure or deploy, build with --release.")
} else {
    None
};

#[derive(Debug)]
pub struct BinaryVersion {
    /// Version of the package.
    pub number: &'static str,
    /// Version of the messages between nodes.
    pub wire: u32,
    /// The newest cluster version that the binary knows.
    pub cluster: u32,
    /// PostgreSQL version that clients are told.
    pub postgres: &'static str,
}

impl BinaryVersion {
    pub fn current() -> Self {
        let Release { number, version } = Release::own();
        Self { number, cluster: version.0, wire: meridian_proto::WIRE_VERSION, postgres: "15" }
    }

    pub fn to_json(&self) -> serde_json::Value {
        json!({ "version": self.number, "wire_version": self.wire, "cluster_version": self.cluster, "postgres_version": self.postgres })
    }
}

impl fmt::Display for BinaryVersion {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "meridian {} (node protocol {}, speaks PostgreSQL {})", self.number, self.wire, self.postgres)
    }
}
