//! The ways to log in to S3. The configuration names exactly one, and none falls back to another.

use std::error::Error;
use std::fmt;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use chrono::{DateTime, TimeDelta, Utc};
use object_store::CredentialProvider;
use object_store::aws::{AmazonS3Builder, AmazonS3ConfigKey, AwsCredential};
use object_store::client::{HttpClient, HttpRequest, HttpRequestBody};
use reqwest::header::AUTHORIZATION;
use tokio::sync::Mutex;

use crate::retry::RetryingConnector;

/// The agent of ECS, to which `AWS_CONTAINER_CREDENTIALS_RELATIVE_URI` is relative.
const ECS_AGENT: &str = "http://169.254.170.2";
/// Time before their end at which temporary credentials are renewed. A request's repetitions keep its signature.
const RENEW_BEFORE: TimeDelta = TimeDelta::minutes(5);
/// Least time between two questions to an agent while its last key is valid. It may give out that key until its end.
const RENEW_PAUSE: TimeDelta = TimeDelta::seconds(10);
/// Longest wait for a renewal while the last key is valid.
const RENEW_WAIT: Duration = Duration::from_secs(1);

type Reason = Box<dyn Error + Send + Sync>;

#[derive(Clone)]
pub enum S3Credentials {
    Keys {
        id: String,
        secret: String,
        session_token: Option<String>,
    },
    /// The profile `default` of a file in the format of `~/.aws/credentials`. Each request reads it again.
    File(PathBuf),
    /// The role of the machine, from the cloud's metadata service.
    Instance,
    /// The role of a Kubernetes service account (IRSA), from STS.
    WebIdentity {
        token_file: String,
        role_arn: String,
        sts_endpoint: Option<String>,
    },
    /// The role of an ECS task or of an EKS Pod Identity, from their agent.
    Container {
        url: String,
        token_file: Option<String>,
        /// The agent's token, if no file has it.
        token: Option<String>,
    },
}

#[derive(Debug)]
struct FileProvider(PathBuf);

struct ContainerProvider {
    client: HttpClient,
    url: String,
    token_file: Option<String>,
    token: Option<String>,
    cached: Mutex<Option<TemporaryKey>>,
}

struct TemporaryKey {
    credential: Arc<AwsCredential>,
    end: DateTime<Utc>,
    /// The time from which on the agent is asked again.
    renewal: DateTime<Utc>,
}

impl S3Credentials {
    /// Reads the variables that EKS gives to a pod whose service account has a role.
    pub fn web_identity(variable: impl Fn(&str) -> Option<String>) -> Result<Self, String> {
        let needed = |name: &str| variable(name).ok_or_else(|| format!("needs the environment variable {name}"));
        let (token_file, role_arn) = (needed("AWS_WEB_IDENTITY_TOKEN_FILE")?, needed("AWS_ROLE_ARN")?);
        match variable("AWS_ENDPOINT_URL_STS") {
            Some(url) if !is_endpoint(&url) || !url.starts_with("https://") => {
                Err("needs https://host:port in AWS_ENDPOINT_URL_STS".to_owned())
            }
            sts_endpoint => Ok(Self::WebIdentity { token_file, role_arn, sts_endpoint }),
        }
    }

    /// Reads the variables that ECS gives to a task, or EKS to a pod with a Pod Identity.
    pub fn container(variable: impl Fn(&str) -> Option<String>) -> Result<Self, String> {
        let [relative, full] = ["AWS_CONTAINER_CREDENTIALS_RELATIVE_URI", "AWS_CONTAINER_CREDENTIALS_FULL_URI"];
        let of_task = variable(relative).map(|path| format!("{ECS_AGENT}/{}", path.trim_start_matches('/')));
        let url = of_task.or_else(|| variable(full)).filter(|url| url.split('?').next().is_some_and(is_endpoint));
        let url = url.ok_or_else(|| format!("needs a path in {relative} or a URL in {full}"))?;
        let token_file = variable("AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE");
        Ok(Self::Container { url, token_file, token: variable("AWS_CONTAINER_AUTHORIZATION_TOKEN") })
    }

    pub(crate) fn apply(&self, s3: AmazonS3Builder, connector: RetryingConnector) -> Result<AmazonS3Builder, Reason> {
        Ok(match self.clone() {
            Self::Keys { id, secret, session_token } => {
                let s3 = s3.with_access_key_id(id).with_secret_access_key(secret);
                session_token.into_iter().fold(s3, |s3, token| s3.with_token(token))
            }
            Self::File(path) => s3.with_credentials(Arc::new(FileProvider(path))),
            Self::Instance => s3,
            Self::WebIdentity { token_file, role_arn, sts_endpoint } => sts_endpoint
                .into_iter()
                .fold(s3, |s3, url| s3.with_config(AmazonS3ConfigKey::StsEndpoint, url))
                .with_config(AmazonS3ConfigKey::WebIdentityTokenFile, token_file)
                .with_config(AmazonS3ConfigKey::RoleArn, role_arn)
                .with_config(AmazonS3ConfigKey::RoleSessionName, "meridian"),
            Self::Container { url, token_file, token } => {
                // The agent runs on this machine, and its token must reach no proxy.
                let client = connector.wrap(HttpClient::new(reqwest::Client::builder().no_proxy().build()?));
                s3.with_credentials(Arc::new(ContainerProvider {
                    client,
                    url,
                    token_file,
                    token,
                    cached: Mutex::default(),
                }))
            }
        })
    }

    /// Strings that no message may contain.
    pub(crate) fn secrets(&self) -> Vec<String> {
        match self {
            Self::Keys { id, secret, session_token } => session_token.iter().chain([secret, id]).cloned().collect(),
            _ => Vec::new(),
        }
    }
}

#[async_trait]
impl CredentialProvider for FileProvider {
    type Credential = AwsCredential;

    async fn get_credential(&self) -> object_store::Result<Arc<AwsCredential>> {
        self.read().await.map_err(|reason| unavailable(&self.0.display(), &reason))
    }
}

impl FileProvider {
    async fn read(&self) -> Result<Arc<AwsCredential>, Reason> {
        let text = tokio::fs::read_to_string(&self.0).await?;
        let profile = text.lines().map(str::trim).skip_while(|line| *line != "[default]").skip(1);
        let entries = profile.take_while(|line| !line.starts_with('[')).filter_map(|line| line.split_once('='));
        let value = |name: &str| entries.clone().find(|(key, _)| key.trim() == name).map(|(_, value)| value.trim());
        credential(["aws_access_key_id", "aws_secret_access_key", "aws_session_token"].map(value))
    }
}

#[async_trait]
impl CredentialProvider for ContainerProvider {
    type Credential = AwsCredential;

    async fn get_credential(&self) -> object_store::Result<Arc<AwsCredential>> {
        let mut cached = self.cached.lock().await;
        if let Some(key) = cached.as_mut().filter(|key| Utc::now() < key.end) {
            if key.renewal <= Utc::now() {
                key.renewal = Utc::now() + RENEW_PAUSE;
                // The key still works, so an agent that fails must not hold up the request for long.
                if let Ok(Ok(renewed)) = tokio::time::timeout(RENEW_WAIT, self.fetch()).await {
                    *key = renewed;
                }
            }
            return Ok(Arc::clone(&key.credential));
        }

        let fetched = self.fetch().await.map_err(|reason| unavailable(&"the container's agent", &reason))?;
        Ok(Arc::clone(&cached.insert(fetched).credential))
    }
}

impl fmt::Debug for ContainerProvider {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.debug_struct("ContainerProvider").finish_non_exhaustive()
    }
}

impl ContainerProvider {
    async fn fetch(&self) -> Result<TemporaryKey, Reason> {
        let mut request = HttpRequest::new(HttpRequestBody::empty());
        *request.uri_mut() = self.url.parse()?;
        if let Some(path) = &self.token_file {
            let token = tokio::fs::read_to_string(path).await.map_err(|error| format!("{path}: {error}"))?;
            request.headers_mut().insert(AUTHORIZATION, token.trim().parse()?);
        } else if let Some(token) = &self.token {
            request.headers_mut().insert(AUTHORIZATION, token.trim().parse()?);
        }
        let (head, body) = self.client.execute(request).await?.into_parts();
        if !head.status.is_success() {
            return Err(head.status.to_string().into());
        }
        let answer: serde_json::Value = serde_json::from_slice(&body.bytes().await?)?;
        let end = DateTime::parse_from_rfc3339(answer["Expiration"].as_str().ok_or("it names no expiration")?)?;
        let credential = credential(["AccessKeyId", "SecretAccessKey", "Token"].map(|name| answer[name].as_str()))?;
        let renewal = (end.to_utc() - RENEW_BEFORE).max(Utc::now() + RENEW_PAUSE);
        Ok(TemporaryKey { credential, end: end.to_utc(), renewal })
    }
}

impl fmt::Debug for S3Credentials {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str(match self {
            Self::Keys { .. } => "Keys",
            Self::File(_) => "File",
            Self::Instance => "Instance",
            Self::WebIdentity { .. } => "WebIdentity",
            Self::Container { .. } => "Container",
        })
    }
}

pub(crate) fn is_endpoint(url: &str) -> bool {
    reqwest::Url::parse(url).is_ok_and(|url| ["http", "https"].contains(&url.scheme()))
        && !url.contains(['?', '@', ' '])
}

/// The parts are a key's id, its secret and its session token. They must be fit for a header.
fn credential(parts: [Option<&str>; 3]) -> Result<Arc<AwsCredential>, Reason> {
    if !parts.iter().flatten().all(|part| part.bytes().all(|byte| byte.is_ascii_graphic())) {
        return Err("its key has other than visible ASCII characters".into());
    }
    match parts.map(|part| part.filter(|part| !part.is_empty()).map(str::to_owned)) {
        [Some(key_id), Some(secret_key), token] => Ok(Arc::new(AwsCredential { key_id, secret_key, token })),
        _ => Err("it lacks the key's id or its secret".into()),
    }
}

fn unavailable(source: &dyn fmt::Display, reason: &Reason) -> object_store::Error {
    object_store::Error::Generic { store: "S3", source: format!("no credentials from {source}: {reason}").into() }
}
