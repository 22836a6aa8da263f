//! Reads the fields of a protobuf message in place. Generated code would allocate each label and each list of samples.
//! The format is described at <https://protobuf.dev/programming-guides/encoding/>.

/// A message that is cut off, or has a field of the wrong wire type.
#[derive(Debug)]
pub struct MalformedMessage;

#[derive(Clone, Copy)]
pub enum WireValue<'a> {
    Varint(u64),
    Fixed64(u64),
    Bytes(&'a [u8]),
    Fixed32,
}

/// The unread part of a message.
pub struct FieldReader<'a>(pub &'a [u8]);

impl<'a> FieldReader<'a> {
    /// The number and the value of the next field; `None` at the end.
    #[inline]
    pub fn next_field(&mut self) -> Result<Option<(u64, WireValue<'a>)>, MalformedMessage> {
        if self.0.is_empty() { Ok(None) } else { self.field().map(Some).ok_or(MalformedMessage) }
    }

    #[inline]
    fn field(&mut self) -> Option<(u64, WireValue<'a>)> {
        let tag = self.varint().filter(|tag| tag >> 3 != 0)?;
        let value = match tag & 7 {
            0 => WireValue::Varint(self.varint()?),
            1 => WireValue::Fixed64(u64::from_le_bytes(*self.0.split_off(..8)?.first_chunk()?)),
            2 => {
                let length = usize::try_from(self.varint()?).ok()?;
                WireValue::Bytes(self.0.split_off(..length)?)
            }
            5 => self.0.split_off(..4).map(|_| WireValue::Fixed32)?,
            _ => return None,
        };
        Some((tag >> 3, value))
    }

    #[inline]
    fn varint(&mut self) -> Option<u64> {
        let mut value = 0;
        for index in 0..u64::BITS.div_ceil(7) {
            let byte = *self.0.split_off_first()?;
            value |= u64::from(byte & 0x7f) << (7 * index);
            if byte < 0x80 {
                return Some(value);
            }
        }
        None
    }

    /// The next value of a repeated field of messages. Other fields are skipped.
    #[inline]
    pub fn next_message(&mut self, wanted: u64) -> Result<Option<&'a [u8]>, MalformedMessage> {
        loop {
            match self.next_field()? {
                Some((number, _)) if number != wanted => {}
                Some((_, WireValue::Bytes(message))) => return Ok(Some(message)),
                Some(_) => return Err(MalformedMessage),
                None => return Ok(None),
            }
        }
    }
}
