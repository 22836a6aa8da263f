//! Where a store is, and how to log in there. Both come from a node's configuration, never from SQL or the catalog.

use std::fmt;
use std::path::PathBuf;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use meridian_proto::Rejection;
use meridian_proto::sqlstate::{IO_ERROR, OBJECT_NOT_IN_PREREQUISITE_STATE};
use object_store::aws::{AmazonS3, AmazonS3Builder, Checksum};
use object_store::local::LocalFileSystem;
use object_store::path::Path;
use object_store::prefix::PrefixStore;
use object_store::{ClientOptions, RetryConfig};

use crate::counters::{RequestEvent, StorePurpose};
use crate::credentials::{S3Credentials, is_endpoint};
use crate::encryption::KeyRing;
use crate::retry::RetryingConnector;
use crate::store::{BlobStore, explain, failure};

/// The stores that a node knows.
#[derive(Clone, Debug, Default)]
pub struct StoreLocations {
    pub backup: Option<StoreLocation>,
    pub restore: Option<StoreLocation>,
    /// The prefixes of the URLs that COPY may name.
    pub files: Vec<StoreLocation>,
    /// Time for which an interrupted restore keeps its chunks; zero: not at all.
    pub resume_within: Duration,
}

/// One of the two keys that name a store.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum UrlSetting {
    Backup,
    Restore,
}

#[derive(Clone)]
pub struct StoreLocation {
    url: String,
    backend: Backend,
    /// Longest wait for one request with all its repetitions. A request carries at most 8 MiB.
    timeout: Duration,
    purpose: StorePurpose,
    keys: KeyRing,
    /// The client of S3 once it is built. It keeps connections and temporary credentials.
    client: Arc<OnceLock<AmazonS3>>,
}

#[derive(Clone, Debug)]
enum Backend {
    Directory(PathBuf),
    S3 { bucket: String, prefix: Path, options: Box<S3Options> },
}

#[derive(Clone, Debug, Default)]
pub struct S3Options {
    /// Address of a server other than Amazon's, with `http://` or `https://`.
    pub endpoint: Option<String>,
    pub region: Option<String>,
    pub credentials: Option<S3Credentials>,
    /// Whether each upload carries a SHA-256, which Object Lock demands.
    pub sends_checksums: bool,
    /// Whether the server lacks DeleteObjects.
    pub deletes_singly: bool,
}

impl StoreLocations {
    pub async fn open(&self, url: UrlSetting) -> Result<BlobStore, Rejection> {
        let (location, key) = match url {
            UrlSetting::Backup => (&self.backup, "backup.url"),
            UrlSetting::Restore => (&self.restore, "restore.url"),
        };
        let missing = || Rejection::Catalog {
            sqlstate: OBJECT_NOT_IN_PREREQUISITE_STATE.to_owned(),
            message: format!("{key} is not configured"),
            hint: Some(format!("Set {key} on every node to the same directory (file:///...) or S3 prefix (s3://...).")),
        };
        location.as_ref().ok_or_else(missing)?.open().await
    }

    /// The stores in which to look for backups. Without any it is the one whose absence should be reported.
    #[must_use]
    pub fn readable(&self) -> Vec<UrlSetting> {
        match (&self.backup, &self.restore) {
            (Some(backup), Some(restore)) if backup.address() != restore.address() => {
                vec![UrlSetting::Backup, UrlSetting::Restore]
            }
            (None, Some(_)) => vec![UrlSetting::Restore],
            _ => vec![UrlSetting::Backup],
        }
    }
}

impl StoreLocation {
    /// Reads `file:///directory` or `s3://bucket/prefix`. An error does not repeat the URL, which may hold a password.
    pub fn parse(url: &str, options: &S3Options, timeout: Duration) -> Result<Self, String> {
        let backend = match url.split_once("://") {
            Some(("file", directory)) if directory.starts_with('/') => Backend::Directory(directory.into()),
            Some(("s3", rest)) => Backend::of_s3(rest, options)?,
            _ => return Err("expected file:///an/absolute/directory or s3://bucket/prefix".to_owned()),
        };
        Ok(Self {
            url: url.trim_end_matches('/').to_owned(),
            backend,
            timeout,
            purpose: StorePurpose::Backup,
            keys: KeyRing::default(),
            client: Arc::default(),
        })
    }

    /// Counts the store's requests under `purpose`, and encrypts its files if there are `keys`.
    #[must_use]
    pub fn used_for(self, purpose: StorePurpose, keys: KeyRing) -> Self {
        Self { purpose, keys, ..self }
    }

    /// A directory must exist. If it were created, backups for an unmounted share would stay on the node's disk.
    pub async fn open(&self) -> Result<BlobStore, Rejection> {
        let location = self.clone();
        let opening = tokio::task::spawn_blocking(move || location.connect());
        let reason = match tokio::time::timeout(self.timeout, opening).await {
            Ok(Ok(Ok(store))) => return Ok(BlobStore { purpose: self.purpose, keys: self.keys.clone(), ..store }),
            Ok(Ok(Err(reason))) => reason,
            Ok(Err(error)) => error.to_string(),
            Err(_) => "it does not answer".to_owned(),
        };
        self.purpose.note(RequestEvent::Failure);
        Err(failure(IO_ERROR, format!("could not open {}: {reason}", self.url)))
    }

    fn connect(&self) -> Result<BlobStore, String> {
        match &self.backend {
            Backend::Directory(directory) if !directory.is_dir() => Err("there is no such directory".to_owned()),
            Backend::Directory(directory) => {
                let files = LocalFileSystem::new_with_prefix(directory).map_err(|error| error.to_string())?;
                let store = BlobStore::on(Arc::new(files.with_fsync(true)), &self.url, self.timeout);
                Ok(BlobStore { directory: Some(directory.clone()), ..store })
            }
            Backend::S3 { bucket, prefix, options } => self.connect_to_s3(bucket, prefix, options),
        }
    }

    fn connect_to_s3(&self, bucket: &str, prefix: &Path, options: &S3Options) -> Result<BlobStore, String> {
        // Without credentials the client would ask the metadata service by itself.
        let credentials = options.credentials.as_ref().ok_or("there are no credentials")?;
        let client = match self.client.get() {
            Some(client) => client,
            None => {
                let built = self.build_client(bucket, options, credentials)?;
                self.client.get_or_init(|| built)
            }
        };
        let objects = PrefixStore::new(client.clone(), prefix.clone());
        Ok(BlobStore {
            secrets: credentials.secrets().into(),
            ..BlobStore::on(Arc::new(objects), &self.url, self.timeout)
        })
    }

    fn build_client(&self, bucket: &str, options: &S3Options, credentials: &S3Credentials) -> Result<AmazonS3, String> {
        // The call fails if the process has a provider already.
        #[expect(deprecated, reason = "the provider with post-quantum keys brings a second library of cryptography")]
        let _ = rustls::crypto::ring::default_provider().install_default();
        let is_plain = options.endpoint.as_ref().is_some_and(|endpoint| endpoint.starts_with("http://"));
        let needs_tls = !is_plain || matches!(credentials, S3Credentials::WebIdentity { .. });
        let client = ClientOptions::new().with_allow_http(is_plain).with_no_system_certificates(!needs_tls);
        let connector = RetryingConnector { purpose: self.purpose, timeout: self.timeout };
        let mut s3 = AmazonS3Builder::new()
            .with_bucket_name(bucket)
            .with_client_options(client.with_timeout(self.timeout))
            .with_http_connector(connector)
            .with_retry(RetryConfig { max_retries: 0, ..RetryConfig::default() })
            .with_disable_bulk_delete(options.deletes_singly);
        if let Some(endpoint) = &options.endpoint {
            s3 = s3.with_endpoint(endpoint);
        }
        if let Some(region) = &options.region {
            s3 = s3.with_region(region);
        }
        if options.sends_checksums {
            s3 = s3.with_checksum_algorithm(Checksum::SHA256);
        }
        credentials.apply(s3, connector).map_err(|error| explain(&*error))?.build().map_err(|error| explain(&error))
    }

    pub(crate) fn url(&self) -> &str {
        &self.url
    }

    /// Buckets on two servers may have the same name.
    fn address(&self) -> (&str, Option<&str>) {
        match &self.backend {
            Backend::Directory(_) => (&self.url, None),
            Backend::S3 { options, .. } => (&self.url, options.endpoint.as_deref()),
        }
    }
}

impl Backend {
    fn of_s3(rest: &str, options: &S3Options) -> Result<Self, String> {
        let (bucket, prefix) = rest.split_once('/').unwrap_or((rest, ""));
        let is_name = |letter: char| letter.is_ascii_alphanumeric() || "._-".contains(letter);
        if bucket.is_empty() || !bucket.chars().all(is_name) || prefix.contains(['?', '@']) {
            return Err("expected s3://bucket/prefix, without credentials or parameters".to_owned());
        }
        if options.credentials.as_ref().is_none_or(|credentials| credentials.secrets().iter().any(String::is_empty)) {
            return Err("S3 needs s3.access_key_id and s3.secret_access_key, s3.credentials_file or s3.role".to_owned());
        }
        if !options.endpoint.as_deref().is_none_or(is_endpoint) {
            return Err("its endpoint must be http://host:port or https://host:port, without credentials".to_owned());
        }
        if !options.region.as_deref().is_none_or(|region| region.chars().all(is_name)) {
            return Err("its region must be a name like eu-central-1".to_owned());
        }
        let prefix = Path::parse(prefix).map_err(|_| "the prefix has an empty part or a forbidden letter")?;
        Ok(Self::S3 { bucket: bucket.to_owned(), prefix, options: Box::new(options.clone()) })
    }
}

impl fmt::Debug for StoreLocation {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.debug_struct("Location").field("backend", &self.backend).field("keys", &self.keys).finish_non_exhaustive()
    }
}
