//! Settings of a client and of a writer.

use std::time::Duration;

/// Where and how a client connects.
#[derive(Clone)]
#[must_use]
pub struct Options {
    pub(crate) urls: String,
    pub(crate) user: String,
    pub(crate) password: String,
    pub(crate) database: Option<String>,
    pub(crate) root_certificates: Option<Vec<u8>>,
    pub(crate) identity: Option<(Vec<u8>, Vec<u8>)>,
    pub(crate) deadline: Option<Duration>,
    pub(crate) retry_for: Duration,
}

/// Longest time for retries. Servers forget an idle producer after a week, and would then apply its batch again.
pub(crate) const RETRY_MAX: Duration = Duration::from_secs(24 * 3600);

impl Options {
    /// `urls` names access nodes of one cluster, separated by commas. `https` selects TLS.
    pub fn new(urls: impl Into<String>) -> Self {
        Self {
            urls: urls.into(),
            user: "meridian".to_owned(),
            password: String::new(),
            database: None,
            root_certificates: None,
            identity: None,
            deadline: None,
            retry_for: Duration::from_secs(60),
        }
    }

    /// The SQL role and its password; `meridian` without a password by default. Only TLS hides the password.
    pub fn credentials(self, user: impl Into<String>, password: impl Into<String>) -> Self {
        Self { user: user.into(), password: password.into(), ..self }
    }

    /// The database; `meridian` by default.
    pub fn database(self, name: impl Into<String>) -> Self {
        Self { database: Some(name.into()), ..self }
    }

    /// PEM certificates to trust instead of the system's bundle.
    pub fn root_certificates(self, pem: impl Into<Vec<u8>>) -> Self {
        Self { root_certificates: Some(pem.into()), ..self }
    }

    /// The client's own certificate and key in PEM, for access rules that ask for one.
    pub fn certificate(self, certificate: impl AsRef<[u8]>, key: impl AsRef<[u8]>) -> Self {
        Self { identity: Some((certificate.as_ref().to_vec(), key.as_ref().to_vec())), ..self }
    }

    /// Limit for a whole call, with its retries and the reading of its rows; none by default.
    pub fn deadline(self, deadline: Duration) -> Self {
        Self { deadline: Some(deadline), ..self }
    }

    /// Time after which a failing call is no longer retried; a minute by default, a day at most.
    pub fn retry_for(self, time: Duration) -> Self {
        Self { retry_for: time.min(RETRY_MAX), ..self }
    }
}

impl<T: AsRef<str>> From<T> for Options {
    fn from(urls: T) -> Self {
        Self::new(urls.as_ref())
    }
}

/// How a writer forms and sends batches. A count of 0 is read as 1.
#[derive(Clone, Copy, Debug)]
pub struct WriterOptions {
    /// Rows at which a batch is sent; 65,536 by default.
    pub batch_rows: usize,
    /// Size at which a batch is sent; 6 MiB by default, 16 MiB at most.
    pub batch_bytes: usize,
    /// Age at which a batch is sent although it is not full; 100 ms by default.
    pub linger: Duration,
    /// Waiting batches at which writes block; 2 by default.
    pub queue_batches: usize,
    /// Batches in flight; 3 by default. With 1, batches commit in the order of their rows.
    pub concurrency: usize,
}

impl Default for WriterOptions {
    fn default() -> Self {
        let linger = Duration::from_millis(100);
        // From 8 MiB on, the server's allocator takes new pages from the kernel for each request.
        Self { batch_rows: 65_536, batch_bytes: 6 << 20, linger, queue_batches: 2, concurrency: 3 }
    }
}
