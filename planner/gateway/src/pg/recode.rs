//! Converts messages for clients whose encoding is not UTF-8. Messages are created in UTF-8, and converted before they
//! are sent. Rows and COPY data are converted by the modules that create them, since only those know which fields are
//! strings.

use bytes::{BufMut, BytesMut};
use meridian_pgtypes::{TextEncoding, ValueError};

use super::backend::{begin_message, end_message};
use super::frontend::HEAD_BYTES;
use super::string_layout::StringLayout;

/// Size of a column's data after its name in a RowDescription: two identifiers, two numbers, a modifier and a format.
const COLUMN_BYTES: usize = 18;

/// Converts the strings of all messages from `start` on. The output must end with a complete message.
pub fn recode(output: &mut BytesMut, start: usize, encoding: TextEncoding) {
    if encoding.is_utf8() || output[start..].is_ascii() {
        return;
    }
    let messages = output.split_off(start).freeze();
    let mut rest = &messages[..];
    while let Some((message, next)) = split_message(rest) {
        rest = next;
        match message[0] {
            // Their fields are strings. Field codes and zero bytes are ASCII, so the whole body can be converted at
            // once.
            b'E' | b'N' | b'S' | b'C' => {
                let place = begin_message(output, message[0]);
                output.put_slice(&encoding.encode_lossy(&String::from_utf8_lossy(&message[HEAD_BYTES..])));
                end_message(output, place);
            }
            b'A' => {
                let (place, (pid, strings)) = (begin_message(output, b'A'), message[HEAD_BYTES..].split_at(4));
                output.put_slice(pid);
                output.put_slice(&encoding.encode_lossy(&String::from_utf8_lossy(strings)));
                end_message(output, place);
            }
            b'T' => recode_columns(message, encoding, output),
            _ => output.put_slice(message),
        }
    }
    output.put_slice(rest);
}

fn split_message(output: &[u8]) -> Option<(&[u8], &[u8])> {
    let length = output.get(1..HEAD_BYTES)?.first_chunk::<4>()?;
    output.split_at_checked(u32::from_be_bytes(*length) as usize + 1)
}

/// Converts the column names of a RowDescription.
fn recode_columns(message: &[u8], encoding: TextEncoding, output: &mut BytesMut) {
    let place = begin_message(output, b'T');
    let (count, mut rest) = message[HEAD_BYTES..].split_at(2);
    output.put_slice(count);
    while let Some(end) = memchr::memchr(0, rest) {
        let (name, column) = rest.split_at(end);
        output.put_slice(&encoding.encode_lossy(&String::from_utf8_lossy(name)));
        let (column, next) = column.split_at((COLUMN_BYTES + 1).min(column.len()));
        output.put_slice(column);
        rest = next;
    }
    end_message(output, place);
}

/// Converts the DataRow at the end of the output. `layouts` has an entry for each column.
pub fn recode_row(
    output: &mut BytesMut,
    start: usize,
    layouts: &[StringLayout],
    encoding: TextEncoding,
) -> Result<(), ValueError> {
    let encode = |string: &[u8]| Ok(encoding.encode(&String::from_utf8_lossy(string))?.into_owned());
    let (count, mut rest) = output[start + HEAD_BYTES..].split_at(2);
    let mut body = count.to_vec();
    for layout in layouts {
        layout.recode_field(&mut rest, &encode, &mut body)?;
    }
    output.truncate(start);
    let place = begin_message(output, b'D');
    output.put_slice(&body);
    end_message(output, place);
    Ok(())
}

#[cfg(test)]
mod tests {
    use meridian_planner_base::command_tag::RowCommand;

    use super::*;
    use crate::pg::backend;
    use meridian_planner_base::error::SqlError;
    use meridian_planner_base::outcome::OutputColumn;
    use meridian_proto::SqlType;

    #[test]
    fn messages_are_rewritten_whole() {
        let rejected = SqlError::new("22P02", "für \u{1f980}");
        let column = OutputColumn::new("größe", SqlType::Int4);
        let mut output = BytesMut::from(&b"before"[..]);
        backend::error(&mut output, backend::ErrorSeverity::Error, &rejected);
        backend::row_description(&mut output, std::slice::from_ref(&column), &[false]);
        backend::command_complete(&mut output, &RowCommand::Select.with_count(1));
        recode(&mut output, 6, TextEncoding::Latin1);
        let mut expected = BytesMut::from(&b"before"[..]);
        let body = b"SERROR\0VERROR\0C22P02\0Mf\xfcr ?\0\0";
        let place = begin_message(&mut expected, b'E');
        expected.put_slice(body);
        end_message(&mut expected, place);
        let place = begin_message(&mut expected, b'T');
        expected.put_slice(b"\0\x01gr\xf6\xdfe\0\0\0\0\0\0\0\0\0\0\x17\0\x04\xff\xff\xff\xff\0\0");
        end_message(&mut expected, place);
        backend::command_complete(&mut expected, &RowCommand::Select.with_count(1));
        assert_eq!(output, expected);
    }

    #[test]
    fn only_string_fields_are_recoded() {
        let mut output = BytesMut::new();
        let place = begin_message(&mut output, b'D');
        output.put_slice(b"\0\x03\0\0\0\x02\xc3\xbc\xff\xff\xff\xff\0\0\0\x02\xc3\xbc");
        end_message(&mut output, place);
        let layouts = [StringLayout::Whole, StringLayout::Whole, StringLayout::None];
        recode_row(&mut output, 0, &layouts, TextEncoding::Win1252).unwrap();
        assert_eq!(&output[HEAD_BYTES..], b"\0\x03\0\0\0\x01\xfc\xff\xff\xff\xff\0\0\0\x02\xc3\xbc");
    }
}
