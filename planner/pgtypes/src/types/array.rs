//! Arrays: `{1,2,NULL,"a b"}`, `{{1,2},{3,4}}` and `[0:1]={1,2}`.

use bytes::{BufMut, BytesMut};
use meridian_proto::arrays::{ArrayDimension, ArrayShape};
use meridian_proto::packed::PackedType;
use meridian_proto::sqlstate::{
    ARRAY_SUBSCRIPT_ERROR, DATATYPE_MISMATCH, INVALID_BINARY_REPRESENTATION, INVALID_TEXT_REPRESENTATION,
    PROTOCOL_VIOLATION,
};
use meridian_proto::{FIRST_OID, SqlType};

use crate::error::{ValueError, lossy};
use crate::types::is_space;

/// An element of an array literal, without quotes and escapes; `None` for NULL.
pub(crate) type LiteralElement = Option<Vec<u8>>;

/// Splits an array literal into its shape and its elements.
pub fn parse(input: &[u8]) -> Result<(ArrayShape, Vec<LiteralElement>), ValueError> {
    let mut reader = Reader { input, place: 0, elements: Vec::new(), lengths: Vec::new() };
    reader.skip_spaces();
    let declared = reader.dimensions()?;
    if reader.peek() != Some(b'{') {
        let detail = if declared.is_empty() {
            "Array value must start with \"{\" or dimension information."
        } else {
            "Array contents must start with \"{\"."
        };
        return Err(reader.malformed(detail));
    }

    reader.braces(0)?;
    reader.skip_spaces();
    if reader.peek().is_some() {
        return Err(reader.malformed("Junk after closing right brace."));
    }

    let lengths = reader.lengths.iter().copied();
    if !declared.is_empty() && !lengths.clone().eq(declared.iter().map(|dimension| dimension.length)) {
        return Err(reader.malformed("Specified array dimensions do not match array contents."));
    }
    let dimensions = if declared.is_empty() { lengths.map(ArrayDimension::from_one).collect() } else { declared };
    Ok((ArrayShape::try_new(&dimensions)?, reader.elements))
}

struct Reader<'a> {
    input: &'a [u8],
    place: usize,
    elements: Vec<LiteralElement>,
    /// One length for each brace before the first element. It is 0 until that brace is closed.
    lengths: Vec<i64>,
}

impl Reader<'_> {
    fn peek(&self) -> Option<u8> {
        self.input.get(self.place).copied()
    }

    fn skip_spaces(&mut self) {
        while self.peek().is_some_and(is_space) {
            self.place += 1;
        }
    }

    fn malformed(&self, detail: &str) -> ValueError {
        ValueError::new(INVALID_TEXT_REPRESENTATION, format!("malformed array literal: \"{}\"", lossy(self.input)))
            .with_detail(detail)
    }

    /// Reads the bounds such as `[2:4][1:2]=` before the elements, if there are any.
    fn dimensions(&mut self) -> Result<Vec<ArrayDimension>, ValueError> {
        let mut dimensions = Vec::new();
        while self.peek() == Some(b'[') {
            ArrayShape::check_dimension_count(dimensions.len() + 1)?;
            dimensions.push(self.dimension()?);
            self.skip_spaces();
        }
        if dimensions.is_empty() {
            return Ok(dimensions);
        }

        if self.peek() != Some(b'=') {
            return Err(self.malformed("Missing \"=\" after array dimensions."));
        }
        self.place += 1;
        self.skip_spaces();
        Ok(dimensions)
    }

    fn dimension(&mut self) -> Result<ArrayDimension, ValueError> {
        let rest = &self.input[self.place + 1..];
        let missing = || self.malformed("Missing \"]\" after array dimensions.");
        let end = rest.iter().position(|b| *b == b']').ok_or_else(missing)?;
        let text = String::from_utf8_lossy(&rest[..end]);
        let (low, high) = text.split_once(':').unwrap_or(("1", &text));
        let bound = |text: &str| text.trim().parse::<i32>().map(i64::from);
        let (Ok(low), Ok(high)) = (bound(low), bound(high)) else {
            return Err(self.malformed("\"[\" must introduce explicitly-specified array dimensions."));
        };
        if high < low {
            return Err(ValueError::new(ARRAY_SUBSCRIPT_ERROR, "upper bound cannot be less than lower bound"));
        }
        self.place += end + 2;
        Ok(ArrayDimension::between(low, high))
    }

    /// Reads a pair of braces with all that is in it. `depth` is the number of braces around it.
    fn braces(&mut self, depth: usize) -> Result<(), ValueError> {
        self.place += 1;
        self.skip_spaces();
        if depth == 0 && self.peek() == Some(b'}') {
            self.place += 1;
            return Ok(());
        }
        if self.elements.is_empty() {
            self.lengths.push(0);
            ArrayShape::check_dimension_count(self.lengths.len())?;
        }

        let mut length = 0;
        loop {
            self.skip_spaces();
            self.member(depth)?;
            length += 1;
            self.skip_spaces();
            match self.peek() {
                Some(b',') => self.place += 1,
                Some(b'}') => break,
                Some(b'{') => return Err(self.malformed("Unexpected \"{\" character.")),
                Some(_) => return Err(self.malformed("Unexpected array element.")),
                None => return Err(self.malformed("Unexpected end of input.")),
            }
        }
        self.place += 1;

        if ![0, length].contains(&self.lengths[depth]) {
            return Err(self.malformed("Multidimensional arrays must have sub-arrays with matching dimensions."));
        }
        self.lengths[depth] = length;
        Ok(())
    }

    /// Reads an element or an inner pair of braces. All elements must lie as deep as the first.
    fn member(&mut self, depth: usize) -> Result<(), ValueError> {
        let is_innermost = depth + 1 == self.lengths.len();
        if self.peek() == Some(b'{') && (self.elements.is_empty() || !is_innermost) {
            return self.braces(depth + 1);
        }

        let element = self.element()?;
        if !is_innermost {
            return Err(self.malformed("Unexpected array element."));
        }
        self.elements.push(element);
        Ok(())
    }

    fn element(&mut self) -> Result<LiteralElement, ValueError> {
        match self.peek() {
            Some(b'"') => self.quoted().map(Some),
            Some(other @ (b',' | b'{' | b'}')) => {
                Err(self.malformed(&format!("Unexpected \"{}\" character.", char::from(other))))
            }
            None => Err(self.malformed("Unexpected end of input.")),
            Some(_) => self.unquoted(),
        }
    }

    fn quoted(&mut self) -> Result<Vec<u8>, ValueError> {
        let mut value = Vec::new();
        self.place += 1;
        loop {
            match self.peek() {
                Some(b'"') => {
                    self.place += 1;
                    return Ok(value);
                }
                Some(b'\\') => {
                    let escaped = self.input.get(self.place + 1);
                    value.push(*escaped.ok_or_else(|| self.malformed("Unexpected end of input."))?);
                    self.place += 2;
                }
                Some(byte) => {
                    value.push(byte);
                    self.place += 1;
                }
                None => return Err(self.malformed("Unexpected end of input.")),
            }
        }
    }

    /// Reads an element without quotes, up to a comma or brace. Spaces at its end are dropped unless escaped.
    fn unquoted(&mut self) -> Result<LiteralElement, ValueError> {
        let (mut value, mut kept, mut has_escape) = (Vec::new(), 0, false);
        loop {
            match self.peek() {
                Some(b',' | b'}') => break,
                Some(b'\\') => {
                    let escaped = self.input.get(self.place + 1);
                    value.push(*escaped.ok_or_else(|| self.malformed("Unexpected end of input."))?);
                    kept = value.len();
                    has_escape = true;
                    self.place += 2;
                }
                Some(b'"') => return Err(self.malformed("Unexpected array element.")),
                Some(b'{') => return Err(self.malformed("Unexpected \"{\" character.")),
                Some(byte) => {
                    value.push(byte);
                    if !is_space(byte) {
                        kept = value.len();
                    }
                    self.place += 1;
                }
                None => return Err(self.malformed("Unexpected end of input.")),
            }
        }
        value.truncate(kept);
        let is_null = !has_escape && value.eq_ignore_ascii_case(b"null");
        Ok((!is_null).then_some(value))
    }
}

/// Appends an element's text, with quotes if it could be misread otherwise.
pub(crate) fn write_element(text: &[u8], out: &mut BytesMut) {
    let is_special = |b: &u8| matches!(b, b'"' | b'\\' | b'{' | b'}' | b',') || is_space(*b);
    if !text.is_empty() && !text.eq_ignore_ascii_case(b"null") && !text.iter().any(is_special) {
        return out.put_slice(text);
    }
    out.put_u8(b'"');
    for &byte in text {
        if matches!(byte, b'"' | b'\\') {
            out.put_u8(b'\\');
        }
        out.put_u8(byte);
    }
    out.put_u8(b'"');
}

/// The binary form of an element; `None` for NULL.
type BinaryElement<'a> = Option<&'a [u8]>;

/// Splits the binary form of an array into its shape and its elements.
///
/// Layout, all big-endian `i32`: number of dimensions, flags, OID of the element type; for each dimension its length
/// and first index; for each element its length in bytes (-1 for NULL) and the bytes.
pub(crate) fn parse_binary(bytes: &[u8], element_oid: u32) -> Result<(ArrayShape, Vec<BinaryElement<'_>>), ValueError> {
    let mut rest = bytes;
    let dimensions = take_i32(&mut rest)?;
    let flags = take_i32(&mut rest)?;
    let oid = take_i32(&mut rest)?.cast_unsigned();
    let Ok(dimension_count) = usize::try_from(dimensions) else {
        let message = format!("invalid number of dimensions: {dimensions}");
        return Err(ValueError::new(INVALID_BINARY_REPRESENTATION, message));
    };
    ArrayShape::check_dimension_count(dimension_count)?;
    if !(0..=1).contains(&flags) {
        return Err(ValueError::new(INVALID_BINARY_REPRESENTATION, "invalid array flags"));
    }
    // The OIDs of users' types differ between databases. Names and bpchars without a length are held as text.
    let is_held_as_text = element_oid == SqlType::Text.oid() && [NAME_OID, SqlType::Char(1).oid()].contains(&oid);
    if oid != element_oid && oid < FIRST_OID && !is_held_as_text {
        let (found, expected) = (type_name(oid), type_name(element_oid));
        let message = format!(
            "binary data has array element type {oid} ({found}) instead of expected {element_oid} ({expected})"
        );
        return Err(ValueError::new(DATATYPE_MISMATCH, message));
    }
    if dimensions == 0 && !rest.is_empty() {
        return Err(ValueError::binary_length(bytes.len(), 12));
    }

    let mut dimensions = Vec::with_capacity(dimension_count);
    for _ in 0..dimension_count {
        let length = i64::from(take_i32(&mut rest)?);
        dimensions.push(ArrayDimension { lower: i64::from(take_i32(&mut rest)?), length });
    }
    let shape = ArrayShape::try_new(&dimensions)?;

    // Every element takes at least 4 bytes. A greater length is an error, and must not make us reserve memory.
    let length = shape.element_count();
    if length > rest.len() / 4 {
        return Err(insufficient());
    }
    let mut elements = Vec::with_capacity(length);
    for _ in 0..length {
        let size = take_i32(&mut rest)?;
        if size == -1 {
            elements.push(None);
            continue;
        }
        let size = usize::try_from(size).ok().filter(|size| *size <= rest.len());
        let size = size.ok_or_else(insufficient)?;
        let (element, after) = rest.split_at(size);
        elements.push(Some(element));
        rest = after;
    }
    if rest.is_empty() {
        Ok((shape, elements))
    } else {
        Err(ValueError::new(INVALID_BINARY_REPRESENTATION, "incorrect binary data format"))
    }
}

/// Appends the part of the binary form that comes before the elements.
pub fn write_binary_head(dimensions: &[ArrayDimension], has_null: bool, element_oid: u32, out: &mut BytesMut) {
    out.put_i32(dimensions.len() as i32);
    out.put_i32(has_null.into());
    out.put_u32(element_oid);
    for dimension in dimensions {
        out.put_i32(dimension.length as i32);
        out.put_i32(dimension.lower as i32);
    }
}

/// Name of a type in messages, without its modifier. Unknown OIDs give `???`, as in PostgreSQL.
pub(super) fn type_name(oid: u32) -> &'static str {
    match oid {
        16 => "boolean",
        17 => "bytea",
        NAME_OID => "name",
        20 => "bigint",
        21 => "smallint",
        23 => "integer",
        25 => "text",
        26 => "oid",
        114 => "json",
        700 => "real",
        701 => "double precision",
        1042 => "character",
        1043 => "character varying",
        1082 => "date",
        1083 => "time without time zone",
        1114 => "timestamp without time zone",
        1184 => "timestamp with time zone",
        1186 => "interval",
        1700 => "numeric",
        2950 => "uuid",
        3802 => "jsonb",
        _ => PackedType::all().find(|packed| packed.oid() == oid).map_or("???", PackedType::name),
    }
}

pub(crate) const NAME_OID: u32 = 19;

fn insufficient() -> ValueError {
    ValueError::new(PROTOCOL_VIOLATION, "insufficient data left in message")
}

pub(super) fn take_i32(rest: &mut &[u8]) -> Result<i32, ValueError> {
    let (number, after) = rest.split_first_chunk::<4>().ok_or_else(|| ValueError::binary_length(rest.len(), 4))?;
    *rest = after;
    Ok(i32::from_be_bytes(*number))
}
