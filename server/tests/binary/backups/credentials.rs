//! Each store logs in with its own credentials. The agents of ECS and EKS, and STS, are mocks on loopback.

use std::io::{BufRead, BufReader, Write};
use std::net::TcpListener;
use std::path::Path;
use std::sync::Arc;
use std::thread::JoinHandle;

use rustls::pki_types::PrivatePkcs8KeyDer;
use rustls::{ServerConfig, ServerConnection, StreamOwned};

use crate::common::{HttpFault, HttpRequest, ProgramOutput, S3Server, ServerNode, binary, run};

/// Runs a command with no other environment than this.
fn run_with(arguments: &[&str], variables: &[(&str, &str)]) -> ProgramOutput {
    let mut command = binary();
    command.args(arguments).env_clear().envs(variables.iter().copied());
    run(command)
}

/// The key and the session token of a request.
fn signer(request: &HttpRequest) -> String {
    let id = request.header("authorization").and_then(|value| value.split(['=', '/']).nth(1));
    format!("{} {}", id.unwrap_or("-"), request.header("x-amz-security-token").unwrap_or("-"))
}

/// Answers one request over TLS. Returns its URL, and the thread that ends with the request's head.
fn start_sts(authority: &Path) -> (String, JoinHandle<String>) {
    let certified = rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()]).unwrap();
    std::fs::write(authority, certified.cert.pem()).unwrap();
    let key = PrivatePkcs8KeyDer::from(certified.signing_key.serialize_der());
    #[expect(deprecated, reason = "the provider with post-quantum keys brings a second library of cryptography")]
    let config = ServerConfig::builder_with_provider(Arc::new(rustls::crypto::ring::default_provider()));
    let config = config.with_safe_default_protocol_versions().unwrap().with_no_client_auth();
    let config = Arc::new(config.with_single_cert(vec![certified.cert.der().clone()], key.into()).unwrap());
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("https://{}", listener.local_addr().unwrap());
    let serve = move || {
        let mut stream = StreamOwned::new(ServerConnection::new(config).unwrap(), listener.accept().unwrap().0);
        let head =
            BufReader::new(&mut stream).lines().map_while(Result::ok).take_while(|line| !line.is_empty()).collect();
        let body = "<Response><AssumeRoleWithWebIdentityResult><Credentials><AccessKeyId>of-sts</AccessKeyId>\
            <SecretAccessKey>s</SecretAccessKey><SessionToken>session</SessionToken>\
            <Expiration>2200-01-01T00:00:00Z</Expiration></Credentials></AssumeRoleWithWebIdentityResult></Response>";
        write!(stream, "HTTP/1.1 200 OK\r\ncontent-length: {}\r\n\r\n{body}", body.len()).unwrap();
        head
    };
    (url, std::thread::spawn(serve))
}

#[tokio::test]
#[ignore = "second suite: needs an S3 server"]
async fn tokens_and_roles_sign_the_requests_of_their_own_store() {
    let server = S3Server::start().await;
    let (other, agent) = (server.add_proxy(), server.add_proxy());
    other.inject(|_| Some(HttpFault::Answer("<ListBucketResult></ListBucketResult>".to_owned())));
    let [token, authority] = ["token", "ca.pem"].map(|name| server.directory.path().join(name).display().to_string());
    std::fs::write(&token, "of-the-pod").unwrap();
    let (config, endpoint) = (server.config_flag(), format!("--set=restore.endpoint={}", other.url()));
    let list = ["backup", "list", &config, &endpoint, "--set=backup.url=s3://bucket", "--set=restore.url=s3://bucket"];
    let check = |variables: &[(&str, &str)], expected: &str| {
        let listed = run_with(&list, variables);
        assert_eq!(listed.code, Some(0), "{listed:?}");
        assert_eq!(signer(&server.proxy.take_requests()[0]), format!("{} -", S3Server::KEY_ID));
        assert_eq!(signer(&other.take_requests()[0]), expected);
    };
    let (id, secret) = (("MERIDIAN_RESTORE__ACCESS_KEY_ID", "own"), ("MERIDIAN_RESTORE__SECRET_ACCESS_KEY", "s"));
    check(&[id, secret, ("MERIDIAN_RESTORE__SESSION_TOKEN", "session")], "own session");

    let answer =
        r#"{"AccessKeyId":"of-agent","SecretAccessKey":"s","Token":"session","Expiration":"2200-01-01T00:00:00Z"}"#;
    agent.inject(move |_| Some(HttpFault::Answer(answer.to_owned())));
    let url = agent.url();
    let task = [("MERIDIAN_RESTORE__ROLE", "container"), ("AWS_CONTAINER_CREDENTIALS_FULL_URI", url.as_str())];
    check(&task, "of-agent session");
    check(&[task[0], task[1], ("AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE", &token)], "of-agent session");
    assert_eq!(agent.take_requests().last().unwrap().header("authorization"), Some("of-the-pod"));
    check(&[task[0], task[1], ("AWS_CONTAINER_AUTHORIZATION_TOKEN", "of-the-task")], "of-agent session");
    assert_eq!(agent.take_requests().last().unwrap().header("authorization"), Some("of-the-task"));
    agent.inject(|_| Some(HttpFault::Error(403, "AccessDenied")));
    assert!(run_with(&list, &task).stderr.contains("no credentials from the container's agent: 403"));

    let (url, sts) = start_sts(Path::new(&authority));
    let account = [
        ("MERIDIAN_RESTORE__ROLE", "web_identity"),
        ("AWS_ROLE_ARN", "reader"),
        ("AWS_WEB_IDENTITY_TOKEN_FILE", token.as_str()),
        ("AWS_ENDPOINT_URL_STS", url.as_str()),
        ("SSL_CERT_FILE", authority.as_str()),
    ];
    check(&account, "of-sts session");
    assert!(sts.join().unwrap().contains("WebIdentityToken=of-the-pod"));
}

#[tokio::test]
#[ignore = "second suite: needs an S3 server"]
async fn a_new_key_needs_no_restart() {
    let server = S3Server::start().await;
    let (file, agent) = (server.directory.path().join("credentials"), server.add_proxy());
    let own = format!("--set=backup.credentials_file={}", file.display());
    let config = server.config_flag();
    let flags = [config.as_str(), "--set=backup.url=s3://bucket", &own];
    let node = ServerNode::start_with(&flags);
    let (sql, id, secret) = (node.connect().await, S3Server::KEY_ID, S3Server::SECRET);
    assert!(sql.fail("CALL backup_cluster()").await.1.contains("no credentials from"));
    for (given, works) in [("outdated", false), (secret, true)] {
        std::fs::write(&file, format!("[default]\naws_access_key_id = {id}\naws_secret_access_key = {given}\n"))
            .unwrap();
        assert_eq!(sql.try_rows("CALL backup_cluster()").await.is_ok(), works);
    }
    // The first credentials have expired when they are needed again.
    let mut year = 1800;
    agent.inject(move |_| {
        year += 200;
        let end = format!("{year}-01-01T00:00:00Z");
        Some(HttpFault::Answer(
            serde_json::json!({ "AccessKeyId": id, "SecretAccessKey": secret, "Expiration": end }).to_string(),
        ))
    });
    let verify = ["backup", "verify", flags[0], flags[1], "--set=backup.role=container"];
    let verified = run_with(&verify, &[("AWS_CONTAINER_CREDENTIALS_FULL_URI", &agent.url())]);
    assert_eq!((verified.code, agent.take_requests().len()), (Some(0), 2), "{verified:?}");

    // A key that ends soon outlasts its agent.
    let end = sql.one("SELECT to_json(now() + interval '4 minutes') #>> '{}'").await;
    let mut key = Some(serde_json::json!({ "AccessKeyId": id, "SecretAccessKey": secret, "Expiration": end }));
    agent.inject(move |_| {
        Some(key.take().map_or(HttpFault::Error(403, "Gone"), |key| HttpFault::Answer(key.to_string())))
    });
    let verified = run_with(&verify, &[("AWS_CONTAINER_CREDENTIALS_FULL_URI", &agent.url())]);
    assert_eq!(verified.code, Some(0), "{verified:?}");
}

/// `config check` opens no store.
#[test]
fn incomplete_credentials_are_rejected() {
    for (variable, value, reason) in [
        ("MERIDIAN_S3__ROLE", "container", "AWS_CONTAINER_CREDENTIALS_RELATIVE_URI"),
        ("MERIDIAN_TIER__ROLE", "web_identity", "AWS_WEB_IDENTITY_TOKEN_FILE"),
        ("MERIDIAN_BACKUP__SESSION_TOKEN", "token", "needs `backup.access_key_id`"),
        ("MERIDIAN_RESTORE__ACCESS_KEY_ID", "id", "needs `restore.secret_access_key`"),
    ] {
        let checked = run_with(&["config", "check"], &[(variable, value)]);
        assert!(checked.code == Some(2) && checked.stderr.contains(reason), "{checked:?}");
    }
}
