//! A real S3 server, which `.ci/setup` brings, behind a proxy that logs requests and injects errors and delays.

use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::process::{Child, Command, Stdio};
use std::sync::Arc;
use std::time::Duration;

use nix::sys::signal::Signal;
use parking_lot::Mutex;

use super::{ReservedPort, signal_at_end, until};

/// A server with the bucket `bucket`.
pub struct S3Server {
    pub process: Child,
    pub proxy: HttpProxy,
    pub directory: tempfile::TempDir,
    port: ReservedPort,
}

/// Serves one request on each connection.
pub struct HttpProxy {
    port: ReservedPort,
    state: Arc<Mutex<ProxyState>>,
}

#[derive(Clone, Debug)]
pub struct HttpRequest {
    pub method: String,
    /// The path with the query.
    pub target: String,
    /// The request line and the headers.
    pub head: String,
}

#[derive(Clone, Debug)]
pub enum HttpFault {
    /// An error of S3 with this status and code.
    Error(u16, &'static str),
    /// A success with this body, which the server has not given.
    Answer(String),
    Delay(Duration),
    /// No answer until the client gives up.
    Hang,
    /// The server carries the request out, and half of its answer arrives.
    CutAnswer,
}

type Rule = Box<dyn FnMut(&HttpRequest) -> Option<HttpFault> + Send>;

#[derive(Default)]
struct ProxyState {
    rule: Option<Rule>,
    requests: Vec<HttpRequest>,
}

impl S3Server {
    pub const KEY_ID: &str = "key-of-the-test";
    pub const SECRET: &str = "secret-of-the-test";

    pub async fn start() -> Self {
        let (directory, port) = (tempfile::tempdir().unwrap(), ReservedPort::take());
        let drive = directory.path().join("drive");
        std::fs::create_dir_all(drive.join("bucket")).unwrap();
        let mut command = Command::new(concat!(env!("CARGO_MANIFEST_DIR"), "/../target/s3/bin/minio"));
        command.args(["server", "--quiet", "--address", &port.address()]).arg(drive).env("HOME", directory.path());
        command.envs([("MINIO_ROOT_USER", Self::KEY_ID), ("MINIO_ROOT_PASSWORD", Self::SECRET), ("MINIO_CI_CD", "1")]);
        command.envs(["MINIO_UPDATE", "MINIO_BROWSER", "MINIO_CALLHOME_ENABLE"].map(|name| (name, "off")));
        signal_at_end(command.stdout(Stdio::null()), Signal::SIGKILL);
        let process = command.spawn().expect("the S3 server of .ci/setup");
        let server = Self { process, proxy: HttpProxy::start(port.address()), directory, port };
        let health = || exchange(&server.port.address(), "GET /minio/health/cluster HTTP/1.1\r\nhost: s3\r\n", &[]);
        until("the S3 server is ready", || health().is_ok_and(|answer| answer.starts_with(b"HTTP/1.1 200"))).await;
        server
    }

    /// A further proxy, with its own faults and its own log.
    pub fn add_proxy(&self) -> HttpProxy {
        HttpProxy::start(self.port.address())
    }

    /// The flag that gives a node the proxy as `s3.endpoint`, and the server's key.
    pub fn config_flag(&self) -> String {
        let (endpoint, id, secret) = (self.proxy.url(), Self::KEY_ID, Self::SECRET);
        self.flag_of(&format!("[s3]\nendpoint = '{endpoint}'\naccess_key_id = '{id}'\nsecret_access_key = '{secret}'"))
    }

    /// The flag that names a configuration file with this text.
    pub fn flag_of(&self, text: &str) -> String {
        let (mut file, path) = tempfile::NamedTempFile::new_in(self.directory.path()).unwrap().keep().unwrap();
        file.write_all(text.as_bytes()).unwrap();
        format!("--config={}", path.display())
    }
}

impl Drop for S3Server {
    fn drop(&mut self) {
        let _ = (self.process.kill(), self.process.wait());
    }
}

impl HttpProxy {
    fn start(server: String) -> Self {
        let (port, state) = (ReservedPort::take(), Arc::<Mutex<ProxyState>>::default());
        let (listener, weak) = (TcpListener::bind(port.address()).expect("a port of ours"), Arc::downgrade(&state));
        std::thread::spawn(move || {
            for client in listener.incoming().flatten() {
                let (Some(state), server) = (weak.upgrade(), server.clone()) else { return };
                std::thread::spawn(move || serve(&client, &server, &state));
            }
        });
        Self { port, state }
    }

    pub fn url(&self) -> String {
        format!("http://{}", self.port.address())
    }

    /// Lets `rule` choose the fault of each further request.
    pub fn inject(&self, rule: impl FnMut(&HttpRequest) -> Option<HttpFault> + Send + 'static) {
        self.state.lock().rule = Some(Box::new(rule));
    }

    pub fn heal(&self) {
        self.state.lock().rule = None;
    }

    /// The requests since the last call.
    pub fn take_requests(&self) -> Vec<HttpRequest> {
        std::mem::take(&mut self.state.lock().requests)
    }
}

impl HttpRequest {
    pub fn header(&self, name: &str) -> Option<&str> {
        let mut headers = self.head.lines().filter_map(|line| line.split_once(':'));
        headers.find(|(given, _)| given.eq_ignore_ascii_case(name)).map(|(_, value)| value.trim())
    }

    fn read(client: &TcpStream) -> io::Result<(Self, Vec<u8>)> {
        let mut reader = BufReader::new(client);
        let lines = (&mut reader).lines().map_while(Result::ok).take_while(|line| !line.is_empty());
        let head: String = lines.map(|line| line + "\r\n").collect();
        let word = |at| head.split(' ').nth(at).map(str::to_owned).ok_or(io::ErrorKind::UnexpectedEof);
        let request = Self { method: word(0)?, target: word(1)?, head };
        let mut body = vec![0; request.header("content-length").map_or(0, |length| length.parse().unwrap())];
        reader.read_exact(&mut body).map(|()| (request, body))
    }
}

fn serve(mut client: &TcpStream, server: &str, state: &Mutex<ProxyState>) -> io::Result<()> {
    let (request, body) = HttpRequest::read(client)?;
    let fault = {
        let mut state = state.lock();
        state.requests.push(request.clone());
        state.rule.as_mut().and_then(|rule| rule(&request))
    };
    let forward = || exchange(server, &request.head, &body);
    let answer = match fault {
        None => forward()?,
        Some(HttpFault::Error(status, code)) => response(status, &format!("<Error><Code>{code}</Code></Error>")),
        Some(HttpFault::Answer(body)) => response(200, &body),
        Some(HttpFault::Delay(delay)) => {
            std::thread::sleep(delay);
            forward()?
        }
        Some(HttpFault::Hang) => return io::copy(&mut client, &mut io::sink()).map(drop),
        Some(HttpFault::CutAnswer) => forward().map(|answer| answer[..answer.len() / 2].to_vec())?,
    };
    client.write_all(&answer)
}

fn exchange(server: &str, head: &str, body: &[u8]) -> io::Result<Vec<u8>> {
    let (mut server, mut answer) = (TcpStream::connect(server)?, Vec::new());
    server.write_all(&[head.as_bytes(), b"connection: close\r\n\r\n", body].concat())?;
    server.read_to_end(&mut answer).map(|_| answer)
}

fn response(status: u16, body: &str) -> Vec<u8> {
    format!("HTTP/1.1 {status} Injected\r\nconnection: close\r\ncontent-length: {}\r\n\r\n{body}", body.len()).into()
}
