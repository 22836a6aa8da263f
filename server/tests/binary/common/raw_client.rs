//! Clients of PostgreSQL's protocol that do what drivers do not: they read message by message, or stop reading.

use std::io::{Read, Write};
use std::net::TcpStream;

use super::PATIENCE;

/// A connection whose messages the test reads itself.
pub struct RawClient(TcpStream);

impl RawClient {
    /// Returns when the server waits for the first query.
    pub fn connect(port: u16) -> Self {
        let stream = TcpStream::connect(("127.0.0.1", port)).expect("an open port");
        stream.set_read_timeout(Some(PATIENCE)).expect("a time above zero");
        let mut client = Self(stream);
        client.send(None, b"\0\x03\0\0user\0meridian\0\0");
        while client.next().0 != b'Z' {}
        client
    }

    pub fn query(&mut self, sql: &str) {
        self.send(Some(b'Q'), &[sql.as_bytes(), b"\0"].concat());
    }

    /// Executes a statement for each set of integers before one Sync, as `executemany` does. Returns the count in the
    /// last command tag, or an SQLSTATE.
    pub fn batch<const N: usize>(&mut self, sql: &str, runs: &[[usize; N]]) -> Result<u64, String> {
        const INT4: u32 = 23;
        let count = (N as u16).to_be_bytes();
        let parse = [&[0], sql.as_bytes(), &[0], &count, &INT4.to_be_bytes().repeat(N)].concat();
        let mut all = message(Some(b'P'), &parse);
        for values in runs {
            let binary = values.iter().flat_map(|value| [4, *value as u32]).flat_map(u32::to_be_bytes).collect();
            all.extend(message(Some(b'B'), &[vec![0, 0, 0, 1, 0, 1], count.to_vec(), binary, vec![0, 0]].concat()));
            all.extend(message(Some(b'E'), &[0; 5]));
        }
        all.extend(message(Some(b'S'), &[]));
        self.0.write_all(&all).expect("an open connection");
        let mut result = Ok(0);
        loop {
            let (kind, body) = self.next();
            let text = String::from_utf8_lossy(&body);
            match kind {
                b'C' => result = Ok(text.rsplit([' ', '\0']).find_map(|word| word.parse().ok()).unwrap_or(0)),
                b'E' => result = Err(text.split('\0').find_map(|field| field.strip_prefix('C')).unwrap().to_owned()),
                b'Z' => return result,
                _ => {}
            }
        }
    }

    fn send(&mut self, kind: Option<u8>, body: &[u8]) {
        self.0.write_all(&message(kind, body)).expect("an open connection");
    }

    /// Kind and body of the next message.
    pub fn next(&mut self) -> (u8, Vec<u8>) {
        let mut head = [0; 5];
        self.0.read_exact(&mut head).expect("a message in time");
        let length = u32::from_be_bytes([head[1], head[2], head[3], head[4]]) as usize;
        let mut body = vec![0; length - 4];
        self.0.read_exact(&mut body).expect("the rest of the message");
        (head[0], body)
    }

    /// Whether the server has ended the connection and left nothing to read.
    pub fn is_closed(&mut self) -> bool {
        self.0.read(&mut [0]).is_ok_and(|count| count == 0)
    }
}

fn message(kind: Option<u8>, body: &[u8]) -> Vec<u8> {
    [kind.as_slice(), &(body.len() as u32 + 4).to_be_bytes(), body].concat()
}

/// A client that asks for rows and stops reading when the first ones come, as one behind a full pipe does.
pub struct StalledReader(RawClient);

impl StalledReader {
    /// Returns when rows of the COPY are on their way.
    pub fn begin(port: u16, copy: &str) -> Self {
        let mut client = RawClient::connect(port);
        client.query(copy);
        let (kind, body) = client.next();
        assert_eq!(kind, b'H', "{copy}: {}", String::from_utf8_lossy(&body));
        assert_eq!(client.next().0, b'd');
        Self(client)
    }

    /// Reads on to the end; answers how many rows there were, the first one included.
    pub fn finish(mut self) -> Result<usize, String> {
        let mut rows = 1;
        loop {
            match self.0.next() {
                (b'd', _) => rows += 1,
                (b'E', body) => return Err(String::from_utf8_lossy(&body).into_owned()),
                (b'Z', _) => return Ok(rows),
                _ => {}
            }
        }
    }
}
