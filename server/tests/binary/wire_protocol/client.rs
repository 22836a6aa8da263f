//! A client of the PostgreSQL protocol that sends raw bytes, and builders for its messages.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};

use crate::common::{PATIENCE, ServerNode};

pub const CANCEL_CODE: u32 = 80_877_102;

/// A message from the server.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Message {
    pub kind: char,
    pub body: Vec<u8>,
}

impl Message {
    /// The field of an ErrorResponse or NoticeResponse.
    pub fn field(&self, code: u8) -> Option<String> {
        let fields = self.body.split(|byte| *byte == 0);
        fields.filter(|field| field.first() == Some(&code)).map(|field| text(&field[1..])).next()
    }

    /// Values of a DataRow in text.
    pub fn row(&self) -> Vec<Option<String>> {
        assert_eq!(self.kind, 'D');
        let mut rest = &self.body[2..];
        let mut values = Vec::new();
        while let Some((length, after)) = rest.split_first_chunk::<4>() {
            let length = usize::try_from(i32::from_be_bytes(*length));
            let (value, after) = after.split_at(length.unwrap_or(0));
            values.push(length.is_ok().then(|| text(value)));
            rest = after;
        }
        values
    }
}

pub fn address_of(node: &ServerNode) -> SocketAddr {
    SocketAddr::from(([127, 0, 0, 1], node.sql_port()))
}

pub fn text(bytes: &[u8]) -> String {
    String::from_utf8(bytes.to_vec()).expect("text from the server is UTF-8")
}

/// A client that sends exactly the test's bytes.
pub struct Client {
    pub stream: TcpStream,
    pub pid: u32,
    pub secret: Vec<u8>,
}

impl Client {
    pub fn bare(address: SocketAddr) -> Self {
        let stream = TcpStream::connect(address).expect("the server accepts");
        stream.set_read_timeout(Some(PATIENCE)).unwrap();
        stream.set_nodelay(true).unwrap();
        Self { stream, pid: 0, secret: Vec::new() }
    }

    /// A client that is past its start-up.
    pub fn connect(address: SocketAddr) -> Self {
        let mut client = Self::bare(address);
        client.send(&startup(3 << 16, &[("user", "meridian"), ("database", "meridian")]));
        client.finish_startup();
        client
    }

    /// Everything up to the first ReadyForQuery.
    pub fn finish_startup(&mut self) -> Vec<Message> {
        let messages = self.until_ready();
        assert_eq!(kinds(&messages).chars().next(), Some('R'), "{messages:?}");
        let key = messages.iter().find(|message| message.kind == 'K').expect("a cancel key");
        self.pid = u32::from_be_bytes(key.body[..4].try_into().unwrap());
        self.secret = key.body[4..].to_vec();
        messages
    }

    pub fn send(&mut self, bytes: &[u8]) {
        // A server that closed already is seen by the read that follows.
        let _ = self.stream.write_all(bytes);
    }

    pub fn read(&mut self) -> Message {
        self.try_read().expect("a message, not the end of the stream")
    }

    /// `None` at the end of the stream.
    pub fn try_read(&mut self) -> Option<Message> {
        let mut head = [0; 5];
        if let Err(error) = self.stream.read_exact(&mut head) {
            assert_ne!(error.kind(), std::io::ErrorKind::WouldBlock, "no answer within {PATIENCE:?}");
            return None;
        }
        let length = u32::from_be_bytes(head[1..].try_into().unwrap()) as usize;
        let mut body = vec![0; length - 4];
        self.stream.read_exact(&mut body).expect("a whole message");
        Some(Message { kind: char::from(head[0]), body })
    }

    /// Whether something was sent that was not read yet.
    pub fn has_answer(&self) -> bool {
        self.stream.set_nonblocking(true).unwrap();
        let peeked = self.stream.peek(&mut [0]);
        self.stream.set_nonblocking(false).unwrap();
        matches!(peeked, Ok(1))
    }

    pub fn until_ready(&mut self) -> Vec<Message> {
        let mut messages = Vec::new();
        loop {
            messages.push(self.read());
            if messages.last().is_some_and(|message| message.kind == 'Z') {
                return messages;
            }
        }
    }

    pub fn query(&mut self, sql: &str) -> Vec<Message> {
        self.send(&query(sql));
        self.until_ready()
    }

    /// Sends and reads up to ReadyForQuery; the kinds of the answers.
    pub fn exchange(&mut self, messages: &[Vec<u8>]) -> String {
        self.send(&messages.concat());
        kinds(&self.until_ready())
    }

    /// The tags of a query that must succeed.
    pub fn run(&mut self, sql: &str) -> Vec<String> {
        let messages = self.query(sql);
        assert!(!kinds(&messages).contains('E'), "{sql}: {:?}", failures(&messages));
        messages.iter().filter(|message| message.kind == 'C').map(tag).collect()
    }

    /// First value of the first row.
    pub fn value(&mut self, sql: &str) -> String {
        let messages = self.query(sql);
        let row = messages.iter().find(|message| message.kind == 'D');
        row.unwrap_or_else(|| panic!("{sql}: {:?}", failures(&messages))).row()[0].clone().expect("a value")
    }

    /// Asserts that the server said a last error and closed.
    pub fn assert_dismissed(&mut self, sqlstate: &str, what: &str) {
        let message = self.try_read().unwrap_or_else(|| panic!("{what}: closed without a word"));
        assert_eq!(message.kind, 'E', "{what}");
        assert_eq!(message.field(b'S').as_deref(), Some("FATAL"), "{what}");
        assert_eq!(message.field(b'C').as_deref(), Some(sqlstate), "{what}: {message:?}");
        assert_eq!(self.try_read(), None, "{what}: the server closes");
    }
}

pub fn tag(message: &Message) -> String {
    text(message.body.strip_suffix(b"\0").unwrap())
}

pub fn kinds(messages: &[Message]) -> String {
    messages.iter().map(|message| message.kind).collect()
}

/// SQLSTATE and message of each error.
pub fn failures(messages: &[Message]) -> Vec<(String, String)> {
    let errors = messages.iter().filter(|message| message.kind == 'E');
    errors.map(|error| (error.field(b'C').unwrap(), error.field(b'M').unwrap())).collect()
}

pub fn sqlstates(messages: &[Message]) -> Vec<String> {
    failures(messages).into_iter().map(|(sqlstate, _)| sqlstate).collect()
}

pub fn status(messages: &[Message]) -> char {
    char::from(messages.last().expect("ReadyForQuery").body[0])
}

pub fn message(kind: u8, body: &[u8]) -> Vec<u8> {
    let length = u32::try_from(body.len() + 4).unwrap();
    [&[kind][..], &length.to_be_bytes(), body].concat()
}

pub fn startup(version: u32, parameters: &[(&str, &str)]) -> Vec<u8> {
    let mut body = version.to_be_bytes().to_vec();
    for (name, value) in parameters {
        body.extend_from_slice(format!("{name}\0{value}\0").as_bytes());
    }
    body.push(0);
    let length = u32::try_from(body.len() + 4).unwrap();
    [&length.to_be_bytes()[..], &body].concat()
}

pub fn query(sql: &str) -> Vec<u8> {
    message(b'Q', format!("{sql}\0").as_bytes())
}

pub fn parse(name: &str, sql: &str) -> Vec<u8> {
    message(b'P', format!("{name}\0{sql}\0\0\0").as_bytes())
}

/// Text parameters, text results.
pub fn bind(portal: &str, statement: &str, parameters: &[&str]) -> Vec<u8> {
    let mut body = format!("{portal}\0{statement}\0\0\0").into_bytes();
    body.extend_from_slice(&u16::try_from(parameters.len()).unwrap().to_be_bytes());
    for parameter in parameters {
        body.extend_from_slice(&u32::try_from(parameter.len()).unwrap().to_be_bytes());
        body.extend_from_slice(parameter.as_bytes());
    }
    body.extend_from_slice(&[0, 0]);
    message(b'B', &body)
}

pub fn describe(kind: char, name: &str) -> Vec<u8> {
    message(b'D', format!("{kind}{name}\0").as_bytes())
}

pub fn close(kind: char, name: &str) -> Vec<u8> {
    message(b'C', format!("{kind}{name}\0").as_bytes())
}

pub fn execute(portal: &str, rows_max: u32) -> Vec<u8> {
    message(b'E', &[format!("{portal}\0").as_bytes(), &rows_max.to_be_bytes()].concat())
}

pub fn sync() -> Vec<u8> {
    message(b'S', b"")
}

pub fn copy_data(data: &str) -> Vec<u8> {
    message(b'd', data.as_bytes())
}

pub fn copy_done() -> Vec<u8> {
    message(b'c', b"")
}

pub fn cancel_request(pid: u32, secret: &[u8]) -> Vec<u8> {
    let length = u32::try_from(12 + secret.len()).unwrap();
    [&length.to_be_bytes()[..], &CANCEL_CODE.to_be_bytes(), &pid.to_be_bytes(), secret].concat()
}
