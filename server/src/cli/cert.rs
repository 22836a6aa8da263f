//! `meridian cert`: creates the certificates of a cluster, one by one or all at once, and revokes them.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use clap::{Args, Subcommand};
use meridian_cluster::subject::SubjectKind;
use meridian_proto::role::BOOTSTRAP_NAME;
use tokio_rustls::rustls::pki_types::ServerName;

use super::print_line;
use crate::authority::{CertificateAuthority, VERIFIER_FILE, write_private};
use crate::failure::CommandFailure;

pub const EXAMPLES: &str = "\
Examples:
  meridian cert setup --node db=db.example.com
  meridian cert setup --access an1=10.0.0.1 --data dn1=10.0.0.11 dn2=10.0.0.12";

#[derive(Debug, Args)]
pub struct CertArgs {
    /// Directory of the authority; each node and client gets a directory in it
    #[arg(long, global = true, value_name = "DIR", default_value = "certs")]
    dir: PathBuf,
    /// Days until the certificate of a node or client expires
    #[arg(long, global = true, default_value_t = 1826, value_parser = clap::value_parser!(u32).range(..=7305))]
    days: u32,
    #[command(subcommand)]
    verb: CertVerb,
}

#[derive(Debug, Subcommand)]
enum CertVerb {
    /// Create everything at once: the authority, certificates of nodes, the superuser's certificate and password
    #[command(after_help = EXAMPLES)]
    Setup {
        #[command(flatten)]
        cluster: ClusterName,
        #[command(flatten)]
        nodes: Nodes,
    },
    /// Create the authority of a cluster
    #[command(after_help = "Example: meridian cert create-ca --cluster-name production")]
    CreateCa(ClusterName),
    /// Create or renew certificates of nodes
    #[command(after_help = "Example: meridian cert create-node --data dn3=10.0.0.13,dn3.example.com")]
    CreateNode(Nodes),
    /// Create or renew the certificate of a SQL role; that of `meridian` may also change the cluster
    #[command(after_help = "Example: meridian cert create-client grafana")]
    CreateClient {
        /// Name of the role
        #[arg(value_parser = parse_name)]
        role: String,
    },
    /// Revoke all certificates that a node or role has had so far
    #[command(after_help = "Example: meridian cert revoke grafana")]
    Revoke {
        /// Name of the node or role
        name: String,
    },
}

#[derive(Debug, Args)]
struct ClusterName {
    /// Name of the cluster in all its certificates
    #[arg(long, value_name = "NAME", default_value = "meridian", value_parser = parse_name)]
    cluster_name: String,
}

#[derive(Debug, Args)]
#[group(required = true, multiple = true)]
struct Nodes {
    /// Access nodes, each with the addresses and host names by which it is reached
    #[arg(long, value_name = "NAME=HOST,...", num_args = 1.., value_parser = parse_node)]
    access: Vec<NodeHosts>,
    /// Data nodes
    #[arg(long, value_name = "NAME=HOST,...", num_args = 1.., value_parser = parse_node)]
    data: Vec<NodeHosts>,
    /// Processes with both roles
    #[arg(long, value_name = "NAME=HOST,...", num_args = 1.., value_parser = parse_node)]
    node: Vec<NodeHosts>,
}

#[derive(Clone, Debug)]
struct NodeHosts {
    name: String,
    hosts: Vec<String>,
}

pub fn run(CertArgs { dir, days, verb }: CertArgs) -> Result<(), CommandFailure> {
    match verb {
        CertVerb::Setup { cluster, nodes } => set_up(&dir, &cluster.cluster_name, &nodes.list()?, days),
        CertVerb::CreateCa(cluster) => create_authority(&dir, &cluster.cluster_name).map(drop),
        CertVerb::CreateNode(nodes) => {
            let (nodes, authority) = (nodes.list()?, CertificateAuthority::open(&dir)?);
            nodes.iter().try_for_each(|(holder, node)| create_node(&authority, *holder, node, days).map(drop))
        }
        CertVerb::CreateClient { role } => create_client(&CertificateAuthority::open(&dir)?, &role, days).map(drop),
        CertVerb::Revoke { name } => {
            let list = CertificateAuthority::open(&dir)?.revoke(&name)?;
            print_line(&format!("{}: copy it beside ca.crt on every node; each then rejects {name}", list.display()))
        }
    }
}

fn set_up(dir: &Path, cluster: &str, nodes: &[(SubjectKind, NodeHosts)], days: u32) -> Result<(), CommandFailure> {
    let authority = create_authority(dir, cluster)?;
    let (password, verifier) = meridian_planner::random_password();
    for (holder, node) in nodes {
        let directory = create_node(&authority, *holder, node, days)?;
        if *holder != SubjectKind::Data {
            write_private(&directory.join(VERIFIER_FILE), &verifier)?;
        }
    }
    let file = create_client(&authority, BOOTSTRAP_NAME, days)?.join("password");
    write_private(&file, &format!("{password}\n"))?;
    print_line(&format!("{}: the first password of the superuser {BOOTSTRAP_NAME}", file.display()))
}

fn create_authority(dir: &Path, cluster: &str) -> Result<CertificateAuthority, CommandFailure> {
    let authority = CertificateAuthority::create(dir, cluster)?;
    print_line(&format!("{}: the authority of cluster {cluster}; keep ca.key off the nodes", dir.display()))?;
    Ok(authority)
}

fn create_node(
    authority: &CertificateAuthority,
    holder: SubjectKind,
    node: &NodeHosts,
    days: u32,
) -> Result<PathBuf, CommandFailure> {
    let directory = authority.issue(holder, &node.name, &node.hosts, days)?;
    let (shown, host, role) = (directory.display(), &node.hosts[0], holder.unit());
    print_line(&format!("{shown}: copy to {host}, for `meridian start --role {role} --certs {shown}`"))?;
    Ok(directory)
}

fn create_client(authority: &CertificateAuthority, role: &str, days: u32) -> Result<PathBuf, CommandFailure> {
    let directory = authority.issue(SubjectKind::Client, role, &[], days)?;
    print_line(&format!("{}: the certificate of the role {role}", directory.display()))?;
    Ok(directory)
}

impl Nodes {
    /// All nodes with their roles. Names are directories, so they must differ.
    fn list(self) -> Result<Vec<(SubjectKind, NodeHosts)>, CommandFailure> {
        let roles = [(SubjectKind::Access, self.access), (SubjectKind::Data, self.data), (SubjectKind::All, self.node)];
        let all: Vec<_> = roles.into_iter().flat_map(|(holder, nodes)| std::iter::repeat(holder).zip(nodes)).collect();
        let mut taken = BTreeSet::from([BOOTSTRAP_NAME.to_owned()]);
        match all.iter().find(|(_, node)| !taken.insert(node.name.clone())) {
            Some((_, node)) => {
                Err(CommandFailure::usage(format!("another node or the superuser is called {}", node.name)))
            }
            None => Ok(all),
        }
    }
}

fn parse_node(text: &str) -> Result<NodeHosts, String> {
    let (name, hosts) = text.split_once('=').ok_or("wants a name and hosts, such as an1=10.0.0.1")?;
    if let Some(wrong) = hosts.split(',').find(|host| ServerName::try_from(*host).is_err()) {
        return Err(format!("\"{wrong}\" is no IP address or host name; leave out the port"));
    }
    Ok(NodeHosts { name: parse_name(name)?, hosts: hosts.split(',').map(str::to_owned).collect() })
}

fn parse_name(text: &str) -> Result<String, String> {
    let is_plain = !text.starts_with('.') && !text.contains(|letter: char| letter == '/' || letter.is_control());
    if is_plain && (1..=63).contains(&text.len()) {
        return Ok(text.to_owned());
    }
    Err("a name has 1 to 63 bytes, no slash, and no dot at its start".to_owned())
}
