//! An HTTP client that keeps its connection, as Telegraf and Prometheus do.

use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpStream;

pub struct HttpSender(BufReader<TcpStream>);

impl HttpSender {
    pub async fn connect(address: &str) -> Self {
        let stream = TcpStream::connect(address).await.unwrap();
        stream.set_nodelay(true).unwrap();
        Self(BufReader::new(stream))
    }

    /// Returns the status and the body of the answer. Each of the `headers` must end its line.
    pub async fn post(&mut self, path: &str, headers: &str, body: &[u8]) -> (u16, String) {
        let head = format!("POST {path} HTTP/1.1\r\nHost: node\r\n{headers}Content-Length: {}\r\n\r\n", body.len());
        self.0.write_all(&[head.as_bytes(), body].concat()).await.unwrap();

        let status = self.read_line().await.split(' ').nth(1).expect("a status").parse().unwrap();
        let mut length = 0;
        loop {
            let line = self.read_line().await.to_lowercase();
            if line.is_empty() {
                break;
            }
            if let Some(value) = line.strip_prefix("content-length: ") {
                length = value.parse().unwrap();
            }
        }

        let mut answer = vec![0; length];
        self.0.read_exact(&mut answer).await.unwrap();
        (status, String::from_utf8(answer).unwrap())
    }

    async fn read_line(&mut self) -> String {
        let mut line = String::new();
        self.0.read_line(&mut line).await.unwrap();
        line.trim_end().to_owned()
    }
}
