//! Releases, and the version of the cluster that they run in (R43). A binary runs in a cluster of its own version and
//! in one of any earlier version. It writes nothing new until its view shows its own version.

use std::fmt;
use std::sync::LazyLock;

use crate::rejection::Rejection;
use crate::sqlstate::OBJECT_NOT_IN_PREREQUISITE_STATE;

/// The setting of the catalog that holds the cluster version.
pub const CLUSTER_VERSION: &str = "meridian.cluster_version";
/// With this variable a process acts as the next release, so that tests can mix two versions.
pub const NEXT_RELEASE_VARIABLE: &str = "TEST_MERIDIAN_NEXT_RELEASE";

/// The commands, fields, records and file formats that the nodes of a cluster may write.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct ClusterVersion(pub u32);

/// The binary of a process.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Release {
    /// Version of the package, such as `0.2.0`. Empty for a start under 0.1.0.
    pub number: String,
    /// The newest cluster version that the binary knows.
    pub version: ClusterVersion,
}

impl ClusterVersion {
    /// The version of a catalog that 0.1.0 has left. Its first leader raises it.
    pub const NONE: Self = Self(0);
    /// The version of 0.2.0.
    pub const FIRST: Self = Self(1);
    /// The version of 0.3.0.
    pub const SECOND: Self = Self(2);
    /// The version of 0.4.0.
    pub const THIRD: Self = Self(3);
    /// Raise this in the first release that writes anything which the last release cannot read.
    pub const CURRENT: Self = Self::THIRD;
    pub const NEXT: Self = Self(Self::CURRENT.0 + 1);

    /// The version in the setting [`CLUSTER_VERSION`].
    #[must_use]
    pub fn of_setting(value: Option<&str>) -> Self {
        value.and_then(|value| value.parse().ok()).map_or(Self::NONE, Self)
    }

    /// Rejects `what` in a cluster of this version, if only a later version has it.
    pub fn require(self, needed: Self, what: &str) -> Result<(), Rejection> {
        if needed <= self {
            return Ok(());
        }
        Err(Rejection::Catalog {
            sqlstate: OBJECT_NOT_IN_PREREQUISITE_STATE.to_owned(),
            message: format!("{what} needs cluster version {needed}, and this cluster has version {self}"),
            hint: Some("Upgrade all nodes, then run `meridian cluster upgrade --finalize`.".to_owned()),
        })
    }
}

impl Release {
    /// The release of this process. The catalog never decides by it.
    #[must_use]
    pub fn own() -> &'static Self {
        static OWN: LazyLock<Release> = LazyLock::new(|| {
            let number = env!("CARGO_PKG_VERSION");
            match std::env::var_os(NEXT_RELEASE_VARIABLE) {
                None => Release { number: number.to_owned(), version: ClusterVersion::CURRENT },
                Some(_) => Release { number: format!("{number}+next"), version: ClusterVersion::NEXT },
            }
        });
        &OWN
    }

    /// Rejects a cluster of a later version. Earlier ones are accepted, so that the data of every release opens.
    pub fn check(&self, cluster: ClusterVersion) -> Result<(), Rejection> {
        if cluster <= self.version {
            return Ok(());
        }

        let Self { number, version } = self;
        let message =
            format!("the cluster has version {cluster}, and meridian {number} has {version}; start a newer release");
        Err(Rejection::catalog(OBJECT_NOT_IN_PREREQUISITE_STATE, message))
    }

    /// Whether a process of this release reads the fragments that this process makes.
    #[must_use]
    pub fn shares_fragments(&self) -> bool {
        self.version == ClusterVersion::NONE || self.version == Self::own().version
    }
}

impl fmt::Display for ClusterVersion {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_release_runs_in_its_own_version_and_all_earlier_ones() {
        let release = Release { number: "0.4.0".to_owned(), version: ClusterVersion(3) };
        let runs = (0..5).map(|version| release.check(ClusterVersion(version)).is_ok());
        assert_eq!(runs.collect::<Vec<_>>(), [true, true, true, true, false]);
    }
}
