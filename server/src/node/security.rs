//! The protection of a node: limits of its process, its certificates, and the rules for its clients.

use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;

use meridian_cluster::credentials::{CertificateFiles, TlsCredentials};
use meridian_cluster::subject::SubjectKind;
use meridian_planner::pg::{AdmissionOptions, DefaultRules, LoginChecks};
use nix::sys::resource::{Resource, getrlimit, setrlimit};
use nix::sys::stat::{Mode, umask};
use nix::unistd::geteuid;
use tracing::warn;

use crate::authority::VERIFIER_FILE;
use crate::certificates::NodeCertificates;
use crate::config::{NodeConfig, ProcessRole};
use crate::failure::CommandFailure;

/// Keeps the node's files and memory from other users, and allows as many sockets as the system does.
pub fn confine() {
    umask(Mode::S_IRWXG | Mode::S_IRWXO);
    // A core dump would hold keys and passwords. Lowering a limit cannot fail.
    let _ = setrlimit(Resource::RLIMIT_CORE, 0, 0);
    // A node also runs with the limit that it was given.
    let _ = getrlimit(Resource::RLIMIT_NOFILE).and_then(|(_, hard)| setrlimit(Resource::RLIMIT_NOFILE, hard, hard));
}

/// All certificates that the configuration names.
pub fn certificates(config: &NodeConfig) -> NodeCertificates {
    let own = config.certs.as_deref().map(CertificateFiles::of_node);
    let own = own.into_iter().flat_map(|files| [("node", files.certificate), ("authority", files.authority)]);
    let of_sql = [("sql", &config.sql_certificate), ("client_authority", &config.sql_client_ca)];
    let of_sql = of_sql.into_iter().filter(|_| config.role.has_access());
    NodeCertificates(own.chain(of_sql.filter_map(|(purpose, path)| Some((purpose, path.clone()?)))).collect())
}

/// The node's certificate, which must be for its role.
pub fn credentials(config: &NodeConfig) -> Result<Option<Arc<TlsCredentials>>, CommandFailure> {
    let Some(directory) = &config.certs else { return Ok(None) };
    let credentials = TlsCredentials::open(CertificateFiles::of_node(directory));
    let credentials = credentials.map_err(|reason| certificates(config).failure(reason))?;
    let subject = credentials.subject();
    match (subject.kind, config.role) {
        (SubjectKind::All, _) | (SubjectKind::Access, ProcessRole::Access) | (SubjectKind::Data, ProcessRole::Data) => {
            Ok(Some(Arc::new(credentials)))
        }
        _ => Err(CommandFailure::usage(format!(
            "{} has the certificate of {subject}, but this process has the role {}",
            directory.display(),
            config.role.name()
        ))),
    }
}

/// The checks of clients. The node's own certificate and authority serve them unless `sql` names others.
pub fn admission(config: &NodeConfig) -> Result<LoginChecks, CommandFailure> {
    let mut options = AdmissionOptions {
        certificate: config.sql_certificate.clone(),
        key: config.sql_key.clone(),
        client_authority: config.sql_client_ca.clone(),
        rules: config.access_rules.clone(),
        default_rules: match (&config.certs, &config.password_file) {
            (Some(_), _) => DefaultRules::Tls,
            (None, Some(_)) => DefaultRules::Passwords,
            (None, None) => DefaultRules::TrustLoopback,
        },
        login_timeout: config.login_timeout,
        logins_per_address: config.logins_per_address,
    };
    if let Some(own) = config.certs.as_deref().map(CertificateFiles::of_node) {
        if options.certificate.is_none() && options.key.is_none() {
            (options.certificate, options.key) = (Some(own.certificate), Some(own.key));
        }
        options.client_authority.get_or_insert(own.authority);
    }
    LoginChecks::load(options).map_err(|reason| certificates(config).failure(reason))
}

/// The verifier of the superuser's first password: that of `meridian cert setup`, or else of `sql.password_file`.
pub fn first_verifier(config: &NodeConfig) -> Result<Option<String>, CommandFailure> {
    let read = |file: &Path| std::fs::read_to_string(file).map_err(|error| CommandFailure::path("read", file, &error));
    if let Some(file) =
        config.certs.as_ref().map(|directory| directory.join(VERIFIER_FILE)).filter(|file| file.exists())
    {
        return Ok(Some(read(&file)?.trim().to_owned()));
    }
    let Some(file) = &config.password_file else { return Ok(None) };
    match read(file)?.lines().next().filter(|password| !password.is_empty()) {
        Some(password) => Ok(Some(meridian_planner::default_verifier(password))),
        None => Err(CommandFailure::usage(format!(
            "{} (`sql.password_file`) has no password in its first line",
            file.display()
        ))),
    }
}

/// A sentence for the greeting about who may connect.
pub fn who_may_connect(config: &NodeConfig) -> String {
    match (&config.access_rules, &config.certs) {
        (Some(rules), _) => format!("{} says who may connect", rules.display()),
        (None, Some(_)) => "every client needs TLS, and a password or a certificate".to_owned(),
        (None, None) if config.password_file.is_some() => "every client needs a password".to_owned(),
        (None, None) => "connections from this machine are trusted, all others need a password".to_owned(),
    }
}

/// Warns of risks that earlier releases allowed, and that therefore do not stop a start.
pub fn warn_of_risks(config: &NodeConfig, cluster_address: &str) {
    if geteuid().is_root() {
        warn!("this node runs as root; give it a user of its own");
    }
    if config.certs.is_none() && cluster_address.parse().is_ok_and(|address: SocketAddr| !address.ip().is_loopback()) {
        warn!("whoever reaches {cluster_address} can read and change all data; see `meridian cert setup --help`");
    }
}
