//! The certificates that a node uses: when they expire, and why one is rejected. Their files may be replaced at any
//! time, so each call reads them again.

use std::collections::HashMap;
use std::path::{Path, PathBuf};
use std::time::{Duration, UNIX_EPOCH};

use meridian_cluster::credentials::{read_chain, unusable};
use x509_certificate::X509Certificate;
use x509_certificate::rfc5280::Version;

use crate::failure::CommandFailure;

const DAY: Duration = Duration::from_secs(86_400);
/// Days before a certificate's expiry from which the log warns.
const WARNING_DAYS: i64 = 30;

/// The files, each with its purpose.
#[derive(Clone, Debug, Default)]
pub struct NodeCertificates(pub Vec<(&'static str, PathBuf)>);

impl NodeCertificates {
    /// The expiry of each file's first certificate. A file that cannot be read is left out.
    pub fn ends_us(&self) -> HashMap<String, i64> {
        self.read()
            .map(|(purpose, _, read)| (purpose.to_owned(), read.validity_not_after().timestamp_micros()))
            .collect()
    }

    /// Warns once a day of each certificate that expires soon.
    pub async fn warn_of_ends(self) {
        loop {
            for (_, path, certificate) in self.read() {
                let days_left = days_until(certificate.validity_not_after().timestamp_micros());
                if days_left < WARNING_DAYS {
                    tracing::warn!(file = %path.display(), days_left, "a certificate expires; replace it");
                }
            }
            tokio::time::sleep(DAY).await;
        }
    }

    /// The failure of a start at which a certificate was rejected for this `reason`.
    pub fn failure(&self, reason: String) -> CommandFailure {
        for (purpose, path, certificate) in self.read() {
            let (start, is_authority) = (certificate.validity_not_before(), purpose.ends_with("authority"));
            // A wrong clock at boot is cured by a later start, so this must not count as a wrong configuration.
            if start.timestamp_micros() > now_us() {
                return CommandFailure::failed(unusable(
                    path,
                    format!("it is not valid before {start}; is the clock right?"),
                ));
            }
            if !is_authority && certificate.tbs_certificate().version != Some(Version::V3) {
                let advice = "it is older than version 3 of X.509; sign it again with an extension, such as a \
                              subjectAltName in `openssl x509 -req -extfile`";
                return CommandFailure::usage(unusable(path, advice));
            }
        }
        CommandFailure::usage(reason)
    }

    fn read(&self) -> impl Iterator<Item = (&'static str, &Path, X509Certificate)> {
        self.0.iter().filter_map(|(purpose, path)| {
            Some((*purpose, path.as_path(), X509Certificate::from_der(read_chain(path).ok()?.first()?).ok()?))
        })
    }
}

/// Whole days until a time; negative after it.
pub fn days_until(time_us: i64) -> i64 {
    (time_us - now_us()).div_euclid(DAY.as_micros() as i64)
}

pub fn now_us() -> i64 {
    UNIX_EPOCH.elapsed().map_or(0, |now| now.as_micros() as i64)
}
