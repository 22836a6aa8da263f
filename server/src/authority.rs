//! The certificate authority of a cluster. Each subject gets a directory that is copied to its machine as a whole.
//!
//! ```text
//! <dir>/ca.crt, ca.key, ca.issued                after a revocation, every directory also has ca.crl
//! <dir>/<node>/ca.crt, node.crt, node.key        after a setup, an access node also has superuser.verifier
//! <dir>/<role>/ca.crt, client.crt, client.key    after a setup, the superuser also has password
//! ```

use std::fs::File;
use std::io::Write;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use meridian_cluster::credentials::{CertificateFiles, read_chain, read_key, revocations_of, unusable};
use meridian_cluster::subject::{CertificateSubject, SubjectKind};
use rcgen::{
    BasicConstraints, CertificateParams, CertificateRevocationListParams, DistinguishedName, DnType,
    ExtendedKeyUsagePurpose, IsCa, Issuer, KeyIdMethod, KeyPair, KeyUsagePurpose, RevokedCertParams, SerialNumber,
};

use crate::failure::CommandFailure;

/// File in an access node's directory with the SCRAM verifier of the superuser's first password.
pub const VERIFIER_FILE: &str = "superuser.verifier";
/// File in the directory of the authority with a line for each certificate.
const ISSUED_FILE: &str = "ca.issued";
const AUTHORITY_NAME: &str = "Meridian authority";
/// Life of an authority: twenty years, since a new one must be brought to every node and client.
const AUTHORITY_DAYS: u32 = 7305;
/// Time for which a certificate is valid before its creation, for machines whose clocks are behind.
const CLOCK_SKEW: Duration = Duration::from_secs(3600);
const DAY: Duration = Duration::from_secs(86_400);

pub struct CertificateAuthority {
    directory: PathBuf,
    cluster: String,
    /// Text of `ca.crt`.
    certificate: String,
    issuer: Issuer<'static, KeyPair>,
    /// Lock on the key. Two commands at once would lose lines of [`ISSUED_FILE`].
    _lock: File,
}

/// A line of [`ISSUED_FILE`].
struct IssuedCertificate {
    serial: u64,
    /// Time of the revocation in seconds since 1970; 0 for a valid certificate.
    revoked_s: u64,
    name: String,
}

impl CertificateAuthority {
    /// Creates an authority. An existing one is never replaced, since all its certificates would become useless.
    pub fn create(directory: &Path, cluster: &str) -> Result<Self, CommandFailure> {
        let files = CertificateFiles::of_authority(directory);
        if files.key.exists() || files.certificate.exists() {
            let directory = directory.display();
            return Err(CommandFailure::failed(format!(
                "{directory} has an authority already; `create-node` adds a node to it"
            )));
        }
        let key = KeyPair::generate().map_err(CommandFailure::failed)?;
        let certificate = authority_parameters(cluster)?.self_signed(&key).map_err(CommandFailure::failed)?;
        write_private(&files.key, &key.serialize_pem())?;
        write_private(&files.certificate, &certificate.pem())?;
        write_private(&directory.join(ISSUED_FILE), "")?;
        Self::open(directory)
    }

    pub fn open(directory: &Path) -> Result<Self, CommandFailure> {
        let CertificateFiles { certificate: path, key, .. } = CertificateFiles::of_authority(directory);
        let chain =
            read_chain(&path).map_err(|error| CommandFailure::failed(format!("{error}; `create-ca` creates it")))?;
        let subject = CertificateSubject::of(&chain[0]).filter(|subject| subject.name == AUTHORITY_NAME);
        let cluster =
            subject.ok_or_else(|| CommandFailure::failed(unusable(&path, "it is not from `create-ca`")))?.cluster;
        let pair = read_key(&key).and_then(|der| KeyPair::try_from(&der).map_err(|error| unusable(&key, error)));
        let issuer = Issuer::new(authority_parameters(&cluster)?, pair.map_err(CommandFailure::failed)?);
        let certificate =
            std::fs::read_to_string(&path).map_err(|error| CommandFailure::path("read", &path, &error))?;
        let locked = File::open(&key).and_then(|file| file.lock().map(|()| file));
        let _lock = locked.map_err(|error| CommandFailure::path("lock", &key, &error))?;
        Ok(Self { directory: directory.to_owned(), cluster, certificate, issuer, _lock })
    }

    /// Creates or renews a subject's certificate, and returns the subject's directory.
    pub fn issue(
        &self,
        holder: SubjectKind,
        name: &str,
        hosts: &[String],
        days: u32,
    ) -> Result<PathBuf, CommandFailure> {
        let directory = self.directory.join(name);
        let (node, client) = (CertificateFiles::of_node(&directory), CertificateFiles::of_client(&directory));
        let (files, other) = if holder == SubjectKind::Client { (client, node) } else { (node, client) };
        if other.key.exists() {
            return Err(CommandFailure::failed(format!("a node and a client cannot share {}", directory.display())));
        }
        let mut wanted = parameters(&self.cluster, holder.unit(), name, hosts, days)?;
        wanted.is_ca = IsCa::ExplicitNoCa;
        wanted.use_authority_key_identifier_extension = true;
        wanted.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        wanted.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
        if holder != SubjectKind::Client {
            wanted.extended_key_usages.push(ExtendedKeyUsagePurpose::ServerAuth);
        }
        let key = KeyPair::generate().map_err(CommandFailure::failed)?;
        let mut issued = self.issued()?;
        // Serials follow the clock, so that a directory restored from a backup repeats none.
        let now_us = u64::try_from(since_1970().as_micros()).unwrap_or_default();
        let serial = issued.iter().map(|known| known.serial.saturating_add(1)).fold(now_us, u64::max);
        wanted.serial_number = Some(SerialNumber::from(serial));
        let certificate = wanted.signed_by(&key, &self.issuer).map_err(CommandFailure::failed)?;
        issued.push(IssuedCertificate { serial, revoked_s: 0, name: name.to_owned() });
        self.record(&issued)?;
        if issued.iter().any(|known| known.revoked_s > 0) {
            write_private(&revocations_of(&files.authority), &self.revocation_list(&issued)?)?;
        }
        write_private(&files.authority, &self.certificate)?;
        write_private(&files.key, &key.serialize_pem())?;
        write_private(&files.certificate, &certificate.pem())?;
        Ok(directory)
    }

    /// Revokes all certificates that a subject has had so far. Returns the path of the new list.
    pub fn revoke(&self, name: &str) -> Result<PathBuf, CommandFailure> {
        let mut issued = self.issued()?;
        if issued.iter().all(|known| known.name != name) {
            return Err(CommandFailure::failed(format!(
                "{} has issued no certificate to {name}",
                self.directory.display()
            )));
        }
        for known in issued.iter_mut().filter(|known| known.name == name && known.revoked_s == 0) {
            known.revoked_s = since_1970().as_secs();
        }
        self.record(&issued)?;
        let list = self.revocation_list(&issued)?;
        let path_in = |directory: &Path| revocations_of(&CertificateFiles::of_authority(directory).authority);
        let holders = issued.iter().filter(|known| known.revoked_s == 0).map(|known| self.directory.join(&known.name));
        for directory in holders.chain([self.directory.clone()]).filter(|directory| directory.exists()) {
            write_private(&path_in(&directory), &list)?;
        }
        Ok(path_in(&self.directory))
    }

    fn revocation_list(&self, issued: &[IssuedCertificate]) -> Result<String, CommandFailure> {
        let epoch = rcgen::date_time_ymd(1970, 1, 1);
        let entry = |known: &IssuedCertificate| RevokedCertParams {
            serial_number: SerialNumber::from(known.serial),
            revocation_time: epoch + Duration::from_secs(known.revoked_s),
            reason_code: None,
            invalidity_date: None,
        };
        let revoked_certs: Vec<_> = issued.iter().filter(|known| known.revoked_s > 0).map(entry).collect();
        let list = CertificateRevocationListParams {
            this_update: epoch + since_1970() - CLOCK_SKEW,
            next_update: epoch + since_1970() + DAY * AUTHORITY_DAYS,
            crl_number: SerialNumber::from(revoked_certs.len() as u64),
            issuing_distribution_point: None,
            revoked_certs,
            key_identifier_method: KeyIdMethod::Sha256,
        };
        list.signed_by(&self.issuer).and_then(|list| list.pem()).map_err(CommandFailure::failed)
    }

    fn issued(&self) -> Result<Vec<IssuedCertificate>, CommandFailure> {
        let path = self.directory.join(ISSUED_FILE);
        let text = std::fs::read_to_string(&path).map_err(|error| CommandFailure::path("read", &path, &error))?;
        let parse = |line: &str| {
            let mut words = line.splitn(3, ' ');
            let (serial, revoked_s) = (words.next()?.parse().ok()?, words.next()?.parse().ok()?);
            Some(IssuedCertificate { serial, revoked_s, name: words.next()?.to_owned() })
        };
        text.lines()
            .map(parse)
            .collect::<Option<_>>()
            .ok_or_else(|| CommandFailure::failed(unusable(&path, "a line is damaged")))
    }

    fn record(&self, issued: &[IssuedCertificate]) -> Result<(), CommandFailure> {
        let lines: Vec<_> = issued
            .iter()
            .map(|certificate| format!("{} {} {}\n", certificate.serial, certificate.revoked_s, certificate.name))
            .collect();
        write_private(&self.directory.join(ISSUED_FILE), &lines.concat())
    }
}

fn authority_parameters(cluster: &str) -> Result<CertificateParams, CommandFailure> {
    let mut wanted = parameters(cluster, "authority", AUTHORITY_NAME, &[], AUTHORITY_DAYS)?;
    wanted.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    wanted.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    Ok(wanted)
}

fn parameters(
    cluster: &str,
    unit: &str,
    name: &str,
    hosts: &[String],
    days: u32,
) -> Result<CertificateParams, CommandFailure> {
    let mut wanted = CertificateParams::new(hosts).map_err(CommandFailure::usage)?;
    wanted.distinguished_name = DistinguishedName::new();
    wanted.distinguished_name.push(DnType::OrganizationName, cluster);
    wanted.distinguished_name.push(DnType::OrganizationalUnitName, unit);
    wanted.distinguished_name.push(DnType::CommonName, name);
    let now = rcgen::date_time_ymd(1970, 1, 1) + since_1970();
    wanted.not_before = now - CLOCK_SKEW;
    wanted.not_after = wanted.not_before + DAY * days;
    Ok(wanted)
}

fn since_1970() -> Duration {
    SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default()
}

/// Replaces a file as a whole, so that a running node never reads a part of it. Only the owner may read it.
pub fn write_private(path: &Path, text: &str) -> Result<(), CommandFailure> {
    let directory = path.parent().unwrap_or(path);
    let write = || -> std::io::Result<()> {
        std::fs::DirBuilder::new().recursive(true).mode(0o700).create(directory)?;
        let mut file = tempfile::NamedTempFile::new_in(directory)?;
        file.write_all(text.as_bytes())?;
        file.as_file().sync_all()?;
        file.persist(path)?;
        Ok(())
    };
    write().map_err(|error| CommandFailure::path("write", path, &error))
}
