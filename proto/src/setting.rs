//! A setting of the whole cluster, as the catalog stores it.

/// A cluster-wide setting.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClusterSetting {
    pub name: String,
    pub value: String,
}
