//! Reads and writes single values in text and binary form.

use arrow::array::Array;
use bytes::BytesMut;
use meridian_pgtypes::{
    ByteaOutput, DateStyle, FormatSettings, TimeZone, ValueEncoder, ValueError, from_binary, from_text, to_text,
};
use meridian_proto::SqlType;
use meridian_proto::types::NUMERIC_UNLIMITED;

use crate::{cases, text, unescape};

/// Known differences from PostgreSQL, with their reasons.
fn is_known_difference(sql_type: &str, literal: &str) -> Option<&'static str> {
    match (sql_type, literal) {
        ("interval", "9223372036854775807 us" | "100000000 hours" | "PT9223372036854S") => {
            Some("Arrow counts an interval's time in nanoseconds")
        }
        ("real" | "double precision", "-nan") => Some("all NaNs have the same bits, since Arrow compares those"),
        _ => None,
    }
}

fn check(sql_type: &str, zone: &str, literal: &[u8]) -> Vec<String> {
    let sql_type = SqlType::parse(sql_type).expect("type");
    let format = FormatSettings { time_zone: TimeZone::parse(zone).expect("zone"), ..FormatSettings::default() };
    let array = match from_text(&sql_type, literal, &format) {
        Ok(array) => array,
        Err(ValueError { sqlstate, message, detail, hint, .. }) => {
            return vec![sqlstate.to_owned(), message, detail.unwrap_or_default(), hint.unwrap_or_default()];
        }
    };
    let printed = to_text(&sql_type, &array, 0, &format).expect("not null");
    let mut binary = BytesMut::new();
    ValueEncoder::new(&sql_type, &array, &format).binary(0, &mut binary);
    let again = from_text(&sql_type, printed.as_bytes(), &format).expect("our own text is read");
    assert_eq!(again.to_data(), array.to_data(), "text {printed} of {sql_type}");
    let again = from_binary(&sql_type, &binary).expect("our own binary form is read");
    assert_eq!(again.to_data(), array.to_data(), "binary form of {sql_type} {printed}");
    vec!["ok".to_owned(), printed, binary.iter().map(|byte| format!("{byte:02x}")).collect()]
}

#[test]
fn values_are_read_and_printed_as_postgresql_does() {
    let mut wrong = Vec::new();
    let mut count = 0;
    for case in cases(include_str!("values.tsv")) {
        let [sql_type, zone, literal, expected @ ..] = case.as_slice() else { panic!("too few fields: {case:?}") };
        count += 1;
        let expected: Vec<String> = expected.iter().map(|field| text(field)).collect();
        let given = check(sql_type, zone, &unescape(literal));
        if given != expected && is_known_difference(sql_type, literal).is_none() {
            wrong.push(format!("{sql_type} {zone} '{literal}'\n  PostgreSQL {expected:?}\n  ours       {given:?}"));
        }
    }
    assert!(count > 2000, "{count} cases");
    assert!(wrong.is_empty(), "{} of {count} differ:\n{}", wrong.len(), wrong.join("\n"));
}

#[test]
fn an_array_keeps_its_bounds() {
    let (integers, format) = (SqlType::parse("integer[]").expect("type"), FormatSettings::default());
    assert_eq!(printed(&integers, "[2:3]={1,2}", &format), "[2:3]={1,2}");
    assert_eq!(printed(&integers, "[1:2]={1,2}", &format), "{1,2}");

    // Two dimensions, no NULL, OID of integer; length and first index of each; each element with its length.
    let binary = [2, 0, 23, 2, 0, 1, 1, 4, 7, 4, 8].map(i32::to_be_bytes).concat();
    let array = from_binary(&integers, &binary).expect("binary");
    assert_eq!(to_text(&integers, &array, 0, &format).expect("not null"), "[0:1][1:1]={{7},{8}}");
}

fn printed(sql_type: &SqlType, literal: &str, format: &FormatSettings) -> String {
    let array = from_text(sql_type, literal.as_bytes(), format).expect("literal");
    to_text(sql_type, &array, 0, format).expect("not null")
}

#[test]
fn legacy_numeric_trims_zeros_and_rejects_excess_digits() {
    let (format, older) = (FormatSettings::default(), SqlType::Numeric(Some(NUMERIC_UNLIMITED)));
    for (literal, expected) in [
        ("1.50", "1.5"),
        ("1.00", "1"),
        ("100", "100"),
        ("-0.0", "0"),
        ("0.0000000000000001", "0.0000000000000001"),
        ("1.00000000000000000000", "1"),
        ("9999999999999999999999.9999999999999999", "9999999999999999999999.9999999999999999"),
        ("12e3", "12000"),
        ("12e-3", "0.012"),
    ] {
        assert_eq!(printed(&older, literal, &format), expected);
    }
    for literal in
        ["0.00000000000000001", "1.00000000000000001", "10000000000000000000000", "1e22", "1e-17", "NaN", "inf"]
    {
        let error = from_text(&older, literal.as_bytes(), &format).expect_err(literal);
        assert_eq!((error.sqlstate, error.message.as_str()), ("22003", "numeric field overflow"), "{literal}");
        assert!(error.detail.is_some());
    }
}

#[test]
fn unconstrained_numeric_keeps_all_digits() {
    let format = FormatSettings::default();
    for (literal, expected) in [
        ("1.50", "1.50"),
        ("-0.0", "0.0"),
        ("0.30000000000000004", "0.30000000000000004"),
        ("12e3", "12000"),
        ("1.5e-3", "0.0015"),
        ("nan", "NaN"),
        ("-inf", "-Infinity"),
    ] {
        let read = from_text(&SqlType::Numeric(None), literal.as_bytes(), &format).expect(literal);
        assert_eq!(to_text(&SqlType::Numeric(None), &read, 0, &format).as_deref(), Some(expected));
        let mut binary = BytesMut::new();
        ValueEncoder::new(&SqlType::Numeric(None), &read, &format).binary(0, &mut binary);
        assert_eq!(
            from_binary(&SqlType::Numeric(None), &binary).expect(literal).to_data(),
            read.to_data(),
            "{literal}"
        );
    }
    for (literal, state) in [("1e131073", "22003"), ("1e-16384", "22003"), ("1,5", "22P02"), ("-nan", "22P02")] {
        let rejected = from_text(&SqlType::Numeric(None), literal.as_bytes(), &format).expect_err(literal);
        assert_eq!(rejected.sqlstate, state, "{literal}");
    }
}

#[test]
fn fewer_float_digits_round() {
    let format = FormatSettings { extra_float_digits: 0, ..FormatSettings::default() };
    for (literal, expected) in [
        ("0.30000000000000004", "0.3"),
        ("1e20", "1e+20"),
        ("123456789012345678", "1.23456789012346e+17"),
        ("0.1", "0.1"),
    ] {
        assert_eq!(printed(&SqlType::Float8, literal, &format), expected);
    }
    assert_eq!(printed(&SqlType::Float4, "3.14159274", &format), "3.14159");
    let format = FormatSettings { extra_float_digits: -13, ..FormatSettings::default() };
    assert_eq!(printed(&SqlType::Float8, "123.456", &format), "1.2e+02");
}

#[test]
fn bytea_is_also_printed_in_escapes() {
    let format = FormatSettings { bytea_output: ByteaOutput::Escape, ..FormatSettings::default() };
    assert_eq!(printed(&SqlType::Bytea, "\\x005c61ff", &format), "\\000\\\\a\\377");
}

#[test]
fn relative_times_use_the_transaction_start() {
    let time_zone = TimeZone::parse("Asia/Tokyo").expect("zone");
    // 2024-05-01 20:00:00.5 UTC, already the next day in Tokyo.
    let format = FormatSettings { time_zone, now_us: Some(1_714_593_600_500_000), ..FormatSettings::default() };
    for (literal, expected) in [
        ("now", "2024-05-02 05:00:00.5+09"),
        ("today", "2024-05-02 00:00:00+09"),
        ("tomorrow", "2024-05-03 00:00:00+09"),
        ("yesterday", "2024-05-01 00:00:00+09"),
        ("today 12:30", "2024-05-02 12:30:00+09"),
        ("tomorrow allballs", "2024-05-03 09:00:00+09"),
    ] {
        assert_eq!(printed(&SqlType::Timestamptz, literal, &format), expected);
    }
    assert_eq!(printed(&SqlType::Date, "now", &format), "2024-05-02");
    assert_eq!(printed(&SqlType::Timestamp, "now", &format), "2024-05-02 05:00:00.5");
    assert_eq!(printed(&SqlType::Time, "now", &format), "05:00:00.5");
}

#[test]
fn timestamps_end_where_a_number_of_64_bits_ends() {
    let format = FormatSettings::default();
    assert_eq!(
        printed(&SqlType::Timestamptz, "294247-01-10 04:00:54.775806", &format),
        "294247-01-10 04:00:54.775806+00"
    );
    let error =
        from_text(&SqlType::Timestamptz, b"294247-01-10 04:00:54.775807", &format).expect_err("infinity's place");
    assert_eq!(error.sqlstate, "22008");
    assert_eq!(error.message, "timestamp out of range: \"294247-01-10 04:00:54.775807\"");
}

#[test]
fn invalid_text_bytes_are_rejected() {
    let format = FormatSettings::default();
    for (bytes, shown) in
        [(&b"a\xff"[..], "0xff"), (b"\xc3(", "0xc3 0x28"), (b"\xe2\x82", "0xe2 0x82"), (b"a\0b", "0x00")]
    {
        let error = from_text(&SqlType::Text, bytes, &format).expect_err("invalid");
        assert_eq!(error.sqlstate, "22021");
        assert_eq!(error.message, format!("invalid byte sequence for encoding \"UTF8\": {shown}"));
        assert!(from_text(&SqlType::Jsonb, bytes, &format).is_err());
    }
}

#[test]
fn deep_json_is_rejected() {
    let deep = "[".repeat(100_000);
    let error = from_text(&SqlType::Jsonb, deep.as_bytes(), &FormatSettings::default()).expect_err("too deep");
    assert_eq!(error.sqlstate, "54001");
    let fair = format!("{}1{}", "[".repeat(400), "]".repeat(400));
    assert_eq!(printed(&SqlType::Jsonb, &fair, &FormatSettings::default()), fair);
}

#[test]
fn dates_have_the_form_and_order_of_the_datestyle() {
    let check = |style: &str, zone: &str, expected: [&str; 3]| {
        let date_style = DateStyle::parse(style, DateStyle::default(), DateStyle::default()).expect("style");
        let format =
            FormatSettings { date_style, time_zone: TimeZone::parse(zone).expect("zone"), ..FormatSettings::default() };
        let given = [
            printed(&SqlType::Timestamptz, "2024-12-31 23:59:00.5+00", &format),
            printed(&SqlType::Timestamp, "0044-03-15 00:00 BC", &format),
            printed(&SqlType::Date, "2024-12-31", &format),
        ];
        assert_eq!(given, expected, "{style}");
        // Years are written last in every style, even if they are read first. IST is the abbreviation of several zones.
        let types = [SqlType::Timestamptz, SqlType::Timestamp, SqlType::Date];
        for (sql_type, text) in types.iter().zip(&given).filter(|_| style != "SQL, YMD") {
            assert_eq!(printed(sql_type, text, &format), *text, "our own text in {style}");
        }
    };
    check("SQL, DMY", "UTC", ["31/12/2024 23:59:00.5 UTC", "15/03/0044 00:00:00 BC", "31/12/2024"]);
    check("SQL, YMD", "Asia/Kolkata", ["01/01/2025 05:29:00.5 IST", "03/15/0044 00:00:00 BC", "12/31/2024"]);
    check(
        "Postgres, DMY",
        "Asia/Dubai",
        ["Wed 01 Jan 03:59:00.5 2025 +04", "Fri 15 Mar 00:00:00 0044 BC", "31-12-2024"],
    );
    check("Postgres", "Europe/Berlin", ["Wed Jan 01 00:59:00.5 2025 CET", "Fri Mar 15 00:00:00 0044 BC", "12-31-2024"]);
    check("German", "2", ["01.01.2025 01:59:00.5 +02", "15.03.0044 00:00:00 BC", "31.12.2024"]);
}

#[test]
fn numbers_of_a_date_are_read_in_the_order_of_the_datestyle() {
    let read = |order: &str, literal: &str| {
        let date_style = DateStyle::parse(order, DateStyle::default(), DateStyle::default()).expect("order");
        let read =
            from_text(&SqlType::Date, literal.as_bytes(), &FormatSettings { date_style, ..FormatSettings::default() });
        read.map(|array| to_text(&SqlType::Date, &array, 0, &FormatSettings::default())).map_err(|error| error.hint)
    };
    let hint = Err(Some("Perhaps you need a different \"datestyle\" setting.".to_owned()));
    for (order, literal, expected) in [
        ("DMY", "1/2/2024", "2024-02-01"),
        ("DMY", "13/2/24", "2024-02-13"),
        ("DMY", "2024-02-03", "2024-02-03"),
        ("DMY", "03-Feb-24", "2024-02-03"),
        ("MDY", "1/2/2024", "2024-01-02"),
        ("YMD", "24/2/3", "2024-02-03"),
        ("YMD", "3 feb 2024", "2024-02-03"),
        ("YMD", "24-Feb-03", "2024-02-03"),
    ] {
        assert_eq!(read(order, literal), Ok(Some(expected.to_owned())), "{order} {literal}");
    }
    assert_eq!(
        (read("DMY", "3/13/2024"), read("MDY", "13/3/2024"), read("YMD", "3/13/2024")),
        (hint.clone(), hint.clone(), hint)
    );
}
