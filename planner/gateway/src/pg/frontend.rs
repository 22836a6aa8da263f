//! Messages from the client. They are parsed here and not by pgwire, whose decoders accept invalid UTF-8, unterminated
//! strings and surplus bytes. Here every read is checked, and an invalid message gives 08P01.

use bytes::Bytes;
use meridian_pgtypes::TextEncoding;
use meridian_planner_base::error::SqlError;
use meridian_proto::sqlstate::CHARACTER_NOT_IN_REPERTOIRE;

use super::budget::MessageReservation;
use super::failure::violation;

/// Maximum size of Query, Parse, Bind and CopyData, including the length: PostgreSQL's `PQ_LARGE_MESSAGE_LIMIT`.
pub const LARGE_MESSAGE_BYTES_MAX: usize = 0x3fff_fffe;
/// Maximum size of all other messages: PostgreSQL's `PQ_SMALL_MESSAGE_LIMIT`.
pub const SMALL_MESSAGE_BYTES_MAX: usize = 10_000;
/// Size of a message's head: its kind and its length.
pub const HEAD_BYTES: usize = 5;

/// Kind and body length of a message whose head has arrived.
///
/// ```text
/// 0     1         5
/// | kind | length  | body ...      length: u32 big-endian, counts itself and the body
/// ```
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PgMessageHeader {
    pub kind: u8,
    pub body_bytes: usize,
}

impl PgMessageHeader {
    /// Reads a head; `None` if fewer than [`HEAD_BYTES`] have arrived. After an error, the next message cannot be
    /// found.
    pub fn peek(input: &[u8]) -> Result<Option<Self>, SqlError> {
        let Some((&kind, rest)) = input.split_first() else { return Ok(None) };
        let max = match kind {
            b'Q' | b'P' | b'B' | b'F' | b'd' => LARGE_MESSAGE_BYTES_MAX,
            b'C' | b'D' | b'E' | b'H' | b'S' | b'X' | b'c' | b'f' => SMALL_MESSAGE_BYTES_MAX,
            other => return Err(violation(format!("invalid frontend message type {other}"))),
        };
        let Some(length) = rest.first_chunk::<4>() else { return Ok(None) };
        let length = u32::from_be_bytes(*length) as usize;
        if !(4..=max).contains(&length) {
            return Err(violation("invalid message length"));
        }
        Ok(Some(Self { kind, body_bytes: length - 4 }))
    }

    /// Size of the whole message.
    pub fn message_bytes(self) -> usize {
        HEAD_BYTES + self.body_bytes
    }
}

/// A message whose body has not been parsed.
#[derive(Debug)]
pub struct MessageFrame {
    pub kind: u8,
    pub body: Bytes,
    /// Error for a message that was too large for the memory. Its body was skipped.
    pub rejection: Option<SqlError>,
    /// Memory that the message has taken from the budget.
    pub reservation: MessageReservation,
}

#[derive(Debug, PartialEq, Eq)]
pub enum FrontendMessage {
    Query(String),
    Parse {
        name: String,
        sql: String,
        oids: Vec<u32>,
    },
    Bind(BindMessage),
    Describe(DescribeTarget),
    Close(DescribeTarget),
    Execute {
        portal: String,
        rows_max: i32,
    },
    Flush,
    Sync,
    Terminate,
    FunctionCall,
    /// CopyDone or CopyFail outside of a COPY: the end of a COPY that failed earlier on our side.
    CopyTail,
}

#[derive(Debug, Default, PartialEq, Eq)]
pub struct BindMessage {
    pub portal: String,
    pub statement: String,
    /// Format codes of the parameters: none if all are text, one for all, or one for each.
    pub formats: Vec<i16>,
    pub parameters: Vec<Option<Bytes>>,
    /// Format codes of the result's columns, in the same form.
    pub result_formats: Vec<i16>,
}

/// The object of Describe and Close.
#[derive(Debug, PartialEq, Eq)]
pub enum DescribeTarget {
    Statement(String),
    Portal(String),
}

impl MessageFrame {
    /// Parses the message. `encoding` is that of the client's strings.
    pub fn request(&self, encoding: TextEncoding) -> Result<FrontendMessage, SqlError> {
        if let Some(rejection) = &self.rejection {
            return Err(rejection.clone());
        }
        let mut body = Body { frame: &self.body, rest: &self.body, encoding };
        let request = match self.kind {
            b'Q' => FrontendMessage::Query(body.text()?),
            b'P' => FrontendMessage::Parse { name: body.text()?, sql: body.text()?, oids: body.list(Body::u32)? },
            b'B' => FrontendMessage::Bind(body.bind()?),
            b'D' => FrontendMessage::Describe(body.target("DESCRIBE")?),
            b'C' => FrontendMessage::Close(body.target("CLOSE")?),
            b'E' => FrontendMessage::Execute { portal: body.text()?, rows_max: body.i32()? },
            b'H' => FrontendMessage::Flush,
            b'S' => FrontendMessage::Sync,
            b'X' => FrontendMessage::Terminate,
            b'F' => return Ok(FrontendMessage::FunctionCall),
            b'c' | b'f' => return Ok(FrontendMessage::CopyTail),
            other => return Err(violation(format!("invalid frontend message type {other}"))),
        };
        if body.rest.is_empty() { Ok(request) } else { Err(violation("invalid message format")) }
    }

    /// The reason that the client gives in a CopyFail.
    pub fn copy_fail_reason(&self) -> Result<String, SqlError> {
        Body { frame: &self.body, rest: &self.body, encoding: TextEncoding::Utf8 }.text()
    }
}

/// A message body, with the part that has not been read yet.
struct Body<'a> {
    frame: &'a Bytes,
    rest: &'a [u8],
    encoding: TextEncoding,
}

impl<'a> Body<'a> {
    fn take(&mut self, count: usize) -> Result<&'a [u8], SqlError> {
        let (taken, rest) =
            self.rest.split_at_checked(count).ok_or_else(|| violation("insufficient data left in message"))?;
        self.rest = rest;
        Ok(taken)
    }

    fn array<const N: usize>(&mut self) -> Result<[u8; N], SqlError> {
        let (taken, rest) =
            self.rest.split_first_chunk::<N>().ok_or_else(|| violation("insufficient data left in message"))?;
        self.rest = rest;
        Ok(*taken)
    }

    fn u16(&mut self) -> Result<u16, SqlError> {
        self.array().map(u16::from_be_bytes)
    }

    fn i16(&mut self) -> Result<i16, SqlError> {
        self.array().map(i16::from_be_bytes)
    }

    fn u32(&mut self) -> Result<u32, SqlError> {
        self.array().map(u32::from_be_bytes)
    }

    fn i32(&mut self) -> Result<i32, SqlError> {
        self.array().map(i32::from_be_bytes)
    }

    /// Reads a string that ends with a zero byte.
    fn text(&mut self) -> Result<String, SqlError> {
        let end = memchr::memchr(0, self.rest).ok_or_else(|| violation("invalid string in message"))?;
        let text = self.encoding.decode(self.take(end)?)?;
        let text = utf8(&text)?.to_owned();
        self.take(1)?;
        Ok(text)
    }

    /// Reads a list: a u16 with the number of elements, then the elements.
    fn list<T>(&mut self, element: impl Fn(&mut Self) -> Result<T, SqlError>) -> Result<Vec<T>, SqlError> {
        let count = self.u16()?;
        // An element has two bytes at least, so a wrong count cannot reserve much memory.
        let mut list = Vec::with_capacity(usize::from(count).min(self.rest.len() / 2));
        for _ in 0..count {
            list.push(element(self)?);
        }
        Ok(list)
    }

    fn bind(&mut self) -> Result<BindMessage, SqlError> {
        Ok(BindMessage {
            portal: self.text()?,
            statement: self.text()?,
            formats: self.list(Self::i16)?,
            parameters: self.list(Self::value)?,
            result_formats: self.list(Self::i16)?,
        })
    }

    /// Reads a value: its length, then its bytes. A length of -1 means NULL.
    fn value(&mut self) -> Result<Option<Bytes>, SqlError> {
        match self.i32()? {
            -1 => Ok(None),
            length => {
                let length = usize::try_from(length).map_err(|_| violation("invalid message format"))?;
                Ok(Some(self.frame.slice_ref(self.take(length)?)))
            }
        }
    }

    fn target(&mut self, message: &str) -> Result<DescribeTarget, SqlError> {
        let [kind] = self.array()?;
        let name = self.text()?;
        match kind {
            b'S' => Ok(DescribeTarget::Statement(name)),
            b'P' => Ok(DescribeTarget::Portal(name)),
            other => Err(violation(format!("invalid {message} message subtype {other}"))),
        }
    }
}

/// Checks that a text is valid UTF-8. The error 22021 shows the invalid bytes as PostgreSQL does.
pub fn utf8(bytes: &[u8]) -> Result<&str, SqlError> {
    std::str::from_utf8(bytes).map_err(|error| {
        let bad = &bytes[error.valid_up_to()..];
        let shown = bad.iter().take(error.error_len().unwrap_or(bad.len()).max(1));
        let shown = shown.map(|byte| format!("0x{byte:02x}")).collect::<Vec<_>>().join(" ");
        SqlError::new(CHARACTER_NOT_IN_REPERTOIRE, format!("invalid byte sequence for encoding \"UTF8\": {shown}"))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn request(kind: u8, body: &'static [u8]) -> Result<FrontendMessage, SqlError> {
        MessageFrame {
            kind,
            body: Bytes::from_static(body),
            rejection: None,
            reservation: MessageReservation::default(),
        }
        .request(TextEncoding::Utf8)
    }

    fn rejected(kind: u8, body: &'static [u8]) -> (String, String) {
        let error = request(kind, body).unwrap_err();
        (error.sqlstate, error.message)
    }

    #[test]
    fn a_head_waits_for_its_five_bytes() {
        assert_eq!(PgMessageHeader::peek(b""), Ok(None));
        assert_eq!(PgMessageHeader::peek(b"Q\0\0\0"), Ok(None));
        assert_eq!(PgMessageHeader::peek(b"Q\0\0\0\x08sel"), Ok(Some(PgMessageHeader { kind: b'Q', body_bytes: 4 })));
    }

    #[test]
    fn invalid_headers_are_rejected() {
        for bytes in
            [&b"p\0\0\0\x08"[..], b"\x00", b"Q\0\0\0\x03", b"Q\xff\xff\xff\xff", b"S\0\0\x27\x11", b"Q\x40\0\0\0"]
        {
            assert_eq!(PgMessageHeader::peek(bytes).unwrap_err().sqlstate, "08P01", "{bytes:?}");
        }
    }

    #[test]
    fn requests_are_read() {
        assert_eq!(request(b'Q', b"SELECT 1\0"), Ok(FrontendMessage::Query("SELECT 1".to_owned())));
        assert_eq!(
            request(b'P', b"s\0SELECT $1\0\0\x01\0\0\0\x17"),
            Ok(FrontendMessage::Parse { name: "s".to_owned(), sql: "SELECT $1".to_owned(), oids: vec![23] })
        );
        assert_eq!(
            request(b'B', b"p\0s\0\0\x01\0\x01\0\x02\0\0\0\x02hi\xff\xff\xff\xff\0\x01\0\x01"),
            Ok(FrontendMessage::Bind(BindMessage {
                portal: "p".to_owned(),
                statement: "s".to_owned(),
                formats: vec![1],
                parameters: vec![Some(Bytes::from_static(b"hi")), None],
                result_formats: vec![1],
            }))
        );
        assert_eq!(request(b'E', b"\0\0\0\0\x05"), Ok(FrontendMessage::Execute { portal: String::new(), rows_max: 5 }));
        assert_eq!(request(b'D', b"Sx\0"), Ok(FrontendMessage::Describe(DescribeTarget::Statement("x".to_owned()))));
        assert_eq!(request(b'C', b"P\0"), Ok(FrontendMessage::Close(DescribeTarget::Portal(String::new()))));
    }

    #[test]
    fn malformed_bodies_are_rejected_without_a_panic() {
        assert_eq!(rejected(b'Q', b"SELECT 1").1, "invalid string in message");
        assert_eq!(rejected(b'Q', b"a\0b").1, "invalid message format");
        assert_eq!(rejected(b'B', b"\0\0\0\x09").1, "insufficient data left in message");
        assert_eq!(rejected(b'B', b"\0\0\0\0\0\x01\x7f\xff\xff\xff").1, "insufficient data left in message");
        assert_eq!(rejected(b'B', b"\0\0\0\0\0\x01\xff\xff\xff\xfe").1, "invalid message format");
        assert_eq!(rejected(b'P', b"\0x\0\xff\xff").1, "insufficient data left in message");
        assert_eq!(rejected(b'D', b"Z\0").1, "invalid DESCRIBE message subtype 90");
        assert_eq!(
            rejected(b'Q', b"\xe2\x82\0"),
            ("22021".to_owned(), "invalid byte sequence for encoding \"UTF8\": 0xe2 0x82".to_owned())
        );
    }

    #[test]
    fn truncated_binds_are_rejected() {
        let whole = b"p\0s\0\0\x01\0\x01\0\x02\0\0\0\x02hi\xff\xff\xff\xff\0\x01\0\x01";
        for end in 0..whole.len() {
            assert!(request(b'B', &whole[..end]).is_err(), "cut at {end}");
        }
    }
}
