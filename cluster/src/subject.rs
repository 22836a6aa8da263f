//! The subject of a certificate, and the calls between nodes that the subject may make.
//!
//! ```text
//! O = name of the cluster, OU = all | access | data | client, CN = name of the node or of the SQL role
//! ```

use std::fmt;

use meridian_proto::Rejection;
use meridian_proto::catalog::NodeRole;
use meridian_proto::command::MetaCommand;
use meridian_proto::placement::{NodeChange, PlacementCommand};
use meridian_proto::role::BOOTSTRAP_NAME;
use meridian_proto::sqlstate::INSUFFICIENT_PRIVILEGE;
use meridian_proto::timeline::TIER_ANNOUNCEMENT;
use x509_certificate::X509Certificate;
use x509_certificate::rfc3280::AttributeTypeAndValue;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CertificateSubject {
    pub cluster: String,
    pub kind: SubjectKind,
    pub name: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SubjectKind {
    /// A process that is an access node and a data node.
    All,
    Access,
    Data,
    Client,
}

impl SubjectKind {
    /// The organizational unit in the certificate.
    #[must_use]
    pub fn unit(self) -> &'static str {
        match self {
            Self::All => "all",
            Self::Access => "access",
            Self::Data => "data",
            Self::Client => "client",
        }
    }

    /// An unknown unit is a client's, since other authorities put the names of departments there.
    #[must_use]
    pub fn of_unit(unit: &str) -> Self {
        [Self::All, Self::Access, Self::Data].into_iter().find(|known| known.unit() == unit).unwrap_or(Self::Client)
    }

    #[must_use]
    pub fn may_be(self, role: NodeRole) -> bool {
        matches!((self, role), (Self::All, _) | (Self::Access, NodeRole::Access) | (Self::Data, NodeRole::Data))
    }
}

impl CertificateSubject {
    /// Reads a certificate in DER without verifying it. `None` if it is malformed or has no common name.
    #[must_use]
    pub fn of(certificate: &[u8]) -> Option<Self> {
        let certificate = X509Certificate::from_der(certificate).ok()?;
        let subject = certificate.subject_name();
        let text = |part: Option<&AttributeTypeAndValue>| part.and_then(|part| part.to_string().ok());
        let cluster = text(subject.iter_organization().next()).unwrap_or_default();
        let unit = text(subject.iter_organizational_unit().next()).unwrap_or_default();
        Some(Self { cluster, kind: SubjectKind::of_unit(&unit), name: certificate.subject_common_name()? })
    }

    /// Checks a call of the gRPC `path` on a node of `cluster`.
    pub fn check_call(&self, cluster: &str, path: &str) -> Result<(), Rejection> {
        self.check(self.cluster == cluster, format_args!("call a node of cluster \"{cluster}\""))?;
        let call = path.trim_start_matches("/meridian.v1.").trim_start_matches('/');
        let is_allowed = match (self.kind, call.split_once('/')) {
            (record_chunk, Some(("Replication", _))) => record_chunk.may_be(NodeRole::Data),
            (SubjectKind::All | SubjectKind::Access, _)
            | (SubjectKind::Data, Some(("DataNode", _) | ("Meta", "Lineage" | "Past")))
            // A data node reads the rows of tasks. Only a gateway gives a node a task.
            | (SubjectKind::Data, Some(("worker.WorkerService", "ExecuteTask")))
            | (SubjectKind::Data, Some(("Meta", "Join" | "Report" | "Watch" | "Timestamp" | "Status" | "Propose"))) => {
                true
            }
            (SubjectKind::Client, Some(("Meta", "Status" | "Lineage" | "InitCluster" | "Leave" | "Propose")))
            | (SubjectKind::Client, Some(("Recovery" | "Founder", _) | ("Usage", "ReadUsage"))) => {
                self.name == BOOTSTRAP_NAME
            }
            _ => false,
        };
        self.check(is_allowed, format_args!("call {call}"))
    }

    /// Checks that the subject joins or starts a node of its own role.
    pub fn check_role(&self, role: NodeRole) -> Result<(), Rejection> {
        self.check(self.kind.may_be(role), format_args!("act as a node of another role"))
    }

    /// Checks a proposal. A data node looks after its chunks, but never changes roles, privileges or users' tables.
    pub fn check_proposal(&self, command: &MetaCommand) -> Result<(), Rejection> {
        if self.kind == SubjectKind::Client {
            use PlacementCommand::{AlterNode, PauseBalancing};
            let is_allowed = matches!(
                command,
                MetaCommand::Placement(AlterNode { change: NodeChange::Draining(_), .. } | PauseBalancing(_))
                    | MetaCommand::RaiseVersion(_)
            );
            return self.check(is_allowed, format_args!("make this change of the catalog"));
        }
        let is_maintenance = match command {
            MetaCommand::StartNode { .. }
            | MetaCommand::Placement(
                PlacementCommand::Propose { .. }
                | PlacementCommand::DiscardReplica { .. }
                | PlacementCommand::HandOver(_),
            )
            | MetaCommand::ReopenChunk { .. }
            | MetaCommand::ForgetChunks { .. }
            | MetaCommand::ChooseSeries { .. }
            | MetaCommand::AllocateChunks { .. }
            | MetaCommand::AllocateProducer => true,
            MetaCommand::SetSetting { name, .. } => name == TIER_ANNOUNCEMENT,
            // Rows of a transaction with a lost outcome are set aside in such a table.
            MetaCommand::CreateTable(create) => create.name.starts_with("undecided_"),
            _ => false,
        };
        self.check(
            is_maintenance || self.kind.may_be(NodeRole::Access),
            format_args!("make this change of the catalog"),
        )
    }

    fn check(&self, is_allowed: bool, what: fmt::Arguments) -> Result<(), Rejection> {
        if is_allowed {
            Ok(())
        } else {
            Err(Rejection::catalog(INSUFFICIENT_PRIVILEGE, format!("{self} may not {what}")))
        }
    }
}

impl fmt::Display for CertificateSubject {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let kind = match self.kind {
            SubjectKind::All => "node",
            SubjectKind::Access => "access node",
            SubjectKind::Data => "data node",
            SubjectKind::Client => "client",
        };
        write!(f, "{kind} \"{}\" of cluster \"{}\"", self.name, self.cluster)
    }
}
