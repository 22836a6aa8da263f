//! A model of an S3 bucket in memory. It can be full, and it can deny objects that it has.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::ops::Range;
use std::sync::Arc;

use axum::Router;
use axum::extract::DefaultBodyLimit;
use axum::http::{HeaderMap, Method, StatusCode, Uri, header};
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::oneshot;

use super::ReservedPort;

/// Serves from a thread of its own, since tests block theirs while a command runs.
pub struct MemoryStore {
    bucket: Arc<Mutex<MemoryBucket>>,
    config: tempfile::NamedTempFile,
    _port: ReservedPort,
    _stop: oneshot::Sender<()>,
}

#[derive(Default)]
pub struct MemoryBucket {
    pub objects: BTreeMap<String, Bytes>,
    /// Uploads fail if the objects take at least so many bytes.
    pub quota: Option<usize>,
    /// The reads so far.
    pub reads: u64,
    /// The reads that get the status 404, with its code.
    pub denial: Option<(Range<u64>, &'static str)>,
    /// The key of an object that is given out only once more.
    pub lost_after_read: Option<String>,
    /// Uploads of the keys with this text fail.
    pub barred: Option<&'static str>,
}

impl MemoryStore {
    pub fn start() -> Self {
        let (port, bucket) = (ReservedPort::take(), Arc::<Mutex<MemoryBucket>>::default());
        let listener = std::net::TcpListener::bind(port.address()).expect("a port of ours");
        listener.set_nonblocking(true).unwrap();

        let served = Arc::clone(&bucket);
        let answer = move |method: Method, uri: Uri, headers: HeaderMap, body: Bytes| {
            std::future::ready(served.lock().answer(&method, &uri, &headers, body))
        };
        let router: Router = Router::new().fallback(answer).layer(DefaultBodyLimit::disable());
        let (stop, stopped) = oneshot::channel();
        std::thread::spawn(move || {
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
            runtime.block_on(async {
                let listener = tokio::net::TcpListener::from_std(listener).unwrap();
                tokio::select! {
                    _ = axum::serve(listener, router).into_future() => {}
                    _ = stopped => {}
                }
            });
        });

        let config = tempfile::NamedTempFile::new().unwrap();
        let address = port.address();
        let settings = format!("[s3]\nendpoint = 'http://{address}'\naccess_key_id = 'ID'\nsecret_access_key = 'HUSH'");
        std::fs::write(&config, settings).unwrap();
        Self { bucket, config, _port: port, _stop: stop }
    }

    /// The flag that gives a node this server. Its bucket is `s3://bucket`.
    pub fn config_flag(&self) -> String {
        format!("--config={}", self.config.path().display())
    }

    pub fn bucket(&self) -> MutexGuard<'_, MemoryBucket> {
        self.bucket.lock()
    }
}

impl MemoryBucket {
    pub fn bytes(&self) -> usize {
        self.objects.values().map(Bytes::len).sum()
    }

    fn answer(&mut self, method: &Method, uri: &Uri, headers: &HeaderMap, body: Bytes) -> Response {
        let key = uri.path().trim_start_matches("/bucket").trim_start_matches('/');
        let query: HashMap<_, _> = form_urlencoded::parse(uri.query().unwrap_or("").as_bytes()).into_owned().collect();
        if method == Method::PUT && self.barred.is_some_and(|barred| key.contains(barred)) {
            return error(StatusCode::FORBIDDEN, "AccessDenied");
        }

        match method.as_str() {
            "GET" if key.is_empty() => self.list(&query).into_response(),
            "GET" | "HEAD" => self.read(key, headers),
            "PUT" if self.quota.is_some_and(|quota| self.bytes() >= quota) => {
                error(StatusCode::FORBIDDEN, "QuotaExceeded")
            }
            "PUT" => {
                let tag = tag_of(&body);
                self.objects.insert(key.to_owned(), body);
                [(header::ETAG, tag)].into_response()
            }
            "DELETE" => {
                self.objects.remove(key);
                StatusCode::NO_CONTENT.into_response()
            }
            "POST" if query.contains_key("delete") => self.delete_all(&body).into_response(),
            _ => error(StatusCode::NOT_IMPLEMENTED, "NotImplemented"),
        }
    }

    fn read(&mut self, key: &str, headers: &HeaderMap) -> Response {
        let number = self.reads;
        self.reads += 1;
        if let Some((denied, code)) = &self.denial
            && denied.contains(&number)
        {
            return error(StatusCode::NOT_FOUND, code);
        }

        let Some(bytes) = self.objects.get(key).cloned() else { return error(StatusCode::NOT_FOUND, "NoSuchKey") };
        if self.lost_after_read.as_deref() == Some(key) {
            self.objects.remove(key);
        }

        let tag = (header::ETAG, tag_of(&bytes));
        let Some(range) = headers.get(header::RANGE) else { return ([tag], bytes).into_response() };
        let (first, last) = range.to_str().unwrap().trim_start_matches("bytes=").split_once('-').unwrap();
        let first: usize = first.parse().unwrap();
        let last = last.parse().unwrap_or(usize::MAX).min(bytes.len() - 1);
        let range = (header::CONTENT_RANGE, format!("bytes {first}-{last}/{}", bytes.len()));
        (StatusCode::PARTIAL_CONTENT, [tag, range], bytes.slice(first..=last)).into_response()
    }

    fn list(&self, query: &HashMap<String, String>) -> String {
        let given = |name: &str| query.get(name).map_or("", String::as_str);
        let (mut contents, mut directories) = (Vec::new(), BTreeSet::new());
        for (key, bytes) in self.objects.iter().filter(|(key, _)| key.as_str() > given("start-after")) {
            let Some(rest) = key.strip_prefix(given("prefix")) else { continue };
            match rest.split_once('/') {
                Some((directory, _)) if query.contains_key("delimiter") => {
                    let prefix = given("prefix");
                    directories
                        .insert(format!("<CommonPrefixes><Prefix>{prefix}{directory}/</Prefix></CommonPrefixes>"));
                }
                _ => contents.push(format!(
                    "<Contents><Key>{key}</Key><Size>{}</Size><ETag>{}</ETag>\
                     <LastModified>2026-01-01T00:00:00Z</LastModified></Contents>",
                    bytes.len(),
                    tag_of(bytes)
                )),
            }
        }
        format!("<ListBucketResult>{}{}</ListBucketResult>", contents.concat(), String::from_iter(directories))
    }

    fn delete_all(&mut self, request: &[u8]) -> String {
        let mut deleted = Vec::new();
        for element in std::str::from_utf8(request).unwrap().split("<Key>").skip(1) {
            let (key, _) = element.split_once('<').unwrap();
            self.objects.remove(key);
            deleted.push(format!("<Deleted><Key>{key}</Key></Deleted>"));
        }
        format!("<DeleteResult>{}</DeleteResult>", deleted.concat())
    }
}

fn tag_of(bytes: &Bytes) -> String {
    let mut hasher = DefaultHasher::new();
    bytes.hash(&mut hasher);
    format!("{:x}", hasher.finish())
}

fn error(status: StatusCode, code: &str) -> Response {
    (status, format!("<Error><Code>{code}</Code></Error>")).into_response()
}
