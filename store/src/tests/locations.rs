//! Locations are parsed without a request, and show no credentials.

use meridian_proto::sqlstate::IO_ERROR;

use super::faulty::TIMEOUT;
use crate::{S3Credentials, S3Options, StoreLocation};

fn with_keys() -> S3Options {
    let credentials =
        S3Credentials::Keys { id: "AKIATEST".to_owned(), secret: "hunter2".to_owned(), session_token: None };
    S3Options { credentials: Some(credentials), ..S3Options::default() }
}

fn check(url: &str, options: &S3Options, is_valid: bool) {
    let parsed = StoreLocation::parse(url, options, TIMEOUT);
    let shown = format!("{parsed:?}");
    assert_eq!(parsed.is_ok(), is_valid, "{url}: {shown}");
    assert!(!shown.contains("hunter2") && !shown.contains("AKIATEST"), "{shown}");
}

#[test]
fn only_absolute_directories_and_plain_prefixes_are_urls() {
    for url in ["file:///backups", "file:///backups/", "s3://bucket", "s3://my.bucket-1/a/b/"] {
        check(url, &with_keys(), true);
    }
    for url in ["", "/backups", "file://backups", "gs://bucket", "s3://", "s3://bucket/a//b", "s3://bucket/../a"] {
        check(url, &with_keys(), false);
    }
    for url in ["s3://AKIATEST:hunter2@bucket", "s3://AKIATEST/hunter2@bucket", "s3://bucket/a?secret=hunter2"] {
        check(url, &with_keys(), false);
    }
}

#[test]
fn s3_needs_credentials_and_a_plain_endpoint() {
    let at = |endpoint: &str| S3Options { endpoint: Some(endpoint.to_owned()), ..with_keys() };
    check("s3://bucket", &at("http://127.0.0.1:9000"), true);
    check("s3://bucket", &at("127.0.0.1:9000"), false);
    check("s3://bucket", &at("http://AKIATEST:hunter2@127.0.0.1:9000"), false);
    check("s3://bucket", &S3Options { region: Some("eu/central".to_owned()), ..with_keys() }, false);
    check("s3://bucket", &S3Options::default(), false);
    let without_id = S3Credentials::Keys { id: String::new(), secret: "hunter2".to_owned(), session_token: None };
    check("s3://bucket", &S3Options { credentials: Some(without_id), ..S3Options::default() }, false);
}

#[tokio::test]
async fn a_missing_directory_is_not_created() {
    let directory = tempfile::tempdir().unwrap();
    let missing = directory.path().join("unmounted");
    let location =
        StoreLocation::parse(&format!("file://{}", missing.display()), &S3Options::default(), TIMEOUT).unwrap();
    assert_eq!(location.open().await.err().unwrap().sqlstate(), IO_ERROR);
    assert!(!missing.exists());
}
