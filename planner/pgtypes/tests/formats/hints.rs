//! Files that COPY rejects, and the hints that their users get.

use meridian_pgtypes::copy::{CopyDecoder, CopyFormat, CopyHeader, CopyOptions};
use meridian_pgtypes::{FormatSettings, TextEncoding};
use meridian_proto::SqlType;

const LINE_BYTES: usize = 1 << 20;

fn hint_with(options: CopyOptions, data: &[u8]) -> String {
    let columns = [("id", SqlType::Int4), ("name", SqlType::Text)].map(|(name, sql_type)| (name.to_owned(), sql_type));
    let mut decoder = CopyDecoder::new(options, &columns, FormatSettings::default());
    let rejected = match decoder.push(data) {
        Ok(()) => decoder.finish().err(),
        Err(error) => Some(error),
    };
    rejected.expect("a refusal").hint.unwrap_or_default()
}

fn hint(data: &[u8]) -> String {
    hint_with(CopyOptions::of_format(CopyFormat::Csv), data)
}

#[test]
fn a_rejected_line_names_its_probable_cause() {
    assert_eq!(hint(b"1;Z\xc3\xbcrich\n"), "The fields seem to be separated by ';'. Add the option DELIMITER ';'.");
    assert_eq!(hint(b"1\t\"a,b\"\n"), "The fields seem to be separated by a tab. Add the option DELIMITER E'\\t'.");
    let text = hint_with(CopyOptions::default(), b"1,a\n");
    assert_eq!(text, "The fields seem to be separated by ','. Add the option FORMAT csv.");
    assert_eq!(hint(b"1,a\n\n"), "Line 2 is empty.");
    assert!(hint(b"1,a,\n").starts_with("The line ends with a separator"));
    assert_eq!(hint(b"ID,Name\n1,a\n"), "The first line names the columns. Add the option HEADER.");
    assert_eq!(hint(b"\xef\xbb\xbfid,name\n"), "The first line names the columns. Add the option HEADER.");
    assert!(hint(b"\xef\xbb\xbf1,a\n").starts_with("The data begins with a byte-order mark"));
    assert_eq!(hint(b"1,a\nid,name\n"), "Line 2 names the columns. Remove it and the lines above it.");
    assert_eq!(hint(b"\"\",a\n"), "An empty value in quotes is not NULL. Add the option FORCE_NULL (\"id\").");
    assert_eq!(hint(b"1,a\nx,b\n"), "");
}

#[test]
fn invalid_bytes_get_an_encoding_hint() {
    assert!(hint(b"1,Z\xfcrich\n").ends_with("ENCODING 'WIN1252'."));
    assert!(hint(b"\xff\xfe1\0,\0a\0\n\0").starts_with("UTF-16 cannot be read."));
    assert!(hint(b"1\0,\0a\0\n\0").starts_with("UTF-16 cannot be read."));
    assert_eq!(hint(b"1,a\0bcdefgh\n"), "");
    let marked = CopyOptions { header: CopyHeader::Match, ..CopyOptions::of_format(CopyFormat::Csv) };
    assert!(hint_with(marked, b"\xef\xbb\xbfid,name\n").starts_with("The data begins with a byte-order mark"));
}

#[test]
fn data_in_a_code_page_is_read() {
    let columns = [("name".to_owned(), SqlType::Text)];
    let options = |encoding| CopyOptions { encoding: Some(encoding), ..CopyOptions::of_format(CopyFormat::Csv) };
    let mut decoder = CopyDecoder::new(options(TextEncoding::Win1252), &columns, FormatSettings::default());
    decoder.push(b"5 \x80\nZ\xfc").expect("first slice");
    decoder.push(b"rich\n").expect("second slice");
    let batch = decoder.finish().expect("good data").expect("two rows");
    let text = |row| meridian_pgtypes::to_text(&SqlType::Text, batch.column(0), row, &FormatSettings::default());
    assert_eq!((text(0).as_deref(), text(1).as_deref()), (Some("5 €"), Some("Zürich")));
    let mut decoder = CopyDecoder::new(options(TextEncoding::Win1252), &columns, FormatSettings::default());
    let rejected = decoder.push(b"a\nb\x81\n").expect_err("no such character");
    assert_eq!((rejected.sqlstate, rejected.line), ("22P05", 2));
}

#[test]
fn a_row_without_end_is_rejected_at_its_limit() {
    let columns = [("name".to_owned(), SqlType::Text)];
    let mut decoder = CopyDecoder::new(CopyOptions::of_format(CopyFormat::Csv), &columns, FormatSettings::default());
    decoder.push(b"a\n\"").expect("a quote");
    let line = [b'x'; LINE_BYTES];
    let rejected = (0..70).find_map(|_| decoder.push(&line).err()).expect("a refusal within 70 MiB");
    assert_eq!((rejected.sqlstate, rejected.line), ("54000", 2));
    assert_eq!(rejected.message, "row of COPY data is longer than 64 MiB");
    assert_eq!(rejected.hint.as_deref(), Some("A quote in the row that begins at line 2 is never closed."));
}
