//! Errors of values, with PostgreSQL's messages.

use arrow::error::ArrowError;
use meridian_proto::arrays::ArrayError;
use meridian_proto::sqlstate::{
    INVALID_BINARY_REPRESENTATION, INVALID_TEXT_REPRESENTATION, NUMERIC_VALUE_OUT_OF_RANGE, PROTOCOL_VIOLATION,
};

/// A value that was rejected. `message`, `detail`, `hint` and `context` are PostgreSQL's fields M, D, H and W.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct ValueError {
    pub sqlstate: &'static str,
    pub message: String,
    pub detail: Option<String>,
    pub hint: Option<String>,
    pub context: Option<String>,
}

impl From<ArrayError> for ValueError {
    fn from(error: ArrayError) -> Self {
        Self::new(error.sqlstate, error.message)
    }
}

impl From<ArrowError> for ValueError {
    fn from(error: ArrowError) -> Self {
        ArrayError::from(error).into()
    }
}

impl ValueError {
    #[must_use]
    pub fn new(sqlstate: &'static str, message: impl Into<String>) -> Self {
        Self { sqlstate, message: message.into(), detail: None, hint: None, context: None }
    }

    #[must_use]
    pub fn with_detail(mut self, detail: impl Into<String>) -> Self {
        self.detail = Some(detail.into());
        self
    }

    #[must_use]
    pub fn with_hint(mut self, hint: impl Into<String>) -> Self {
        self.hint = Some(hint.into());
        self
    }

    #[must_use]
    pub(crate) fn with_context(mut self, context: impl Into<String>) -> Self {
        self.context = Some(context.into());
        self
    }

    /// `invalid input syntax for type integer: "x"`
    #[must_use]
    pub(crate) fn syntax(type_name: &str, input: &[u8]) -> Self {
        Self::new(
            INVALID_TEXT_REPRESENTATION,
            format!("invalid input syntax for type {type_name}: \"{}\"", lossy(input)),
        )
    }

    /// `value "99999999999" is out of range for type integer`
    #[must_use]
    pub(crate) fn range(type_name: &str, input: &[u8]) -> Self {
        Self::new(
            NUMERIC_VALUE_OUT_OF_RANGE,
            format!("value \"{}\" is out of range for type {type_name}", lossy(input)),
        )
    }

    /// The error for a binary value without any bytes.
    #[must_use]
    pub(crate) fn no_data() -> Self {
        Self::new(PROTOCOL_VIOLATION, "no data left in message")
    }

    /// The error for a binary value of a wrong length.
    #[must_use]
    pub(crate) fn binary_length(given: usize, wanted: usize) -> Self {
        if given < wanted {
            Self::new(PROTOCOL_VIOLATION, "insufficient data left in message")
        } else {
            Self::new(INVALID_BINARY_REPRESENTATION, "incorrect binary data format")
        }
    }
}

/// Bytes as text for an error message.
pub(crate) fn lossy(input: &[u8]) -> std::borrow::Cow<'_, str> {
    String::from_utf8_lossy(input)
}
