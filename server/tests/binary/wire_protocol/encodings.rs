//! Binary values of a client whose encoding is not UTF-8.

use super::client::{Client, address_of, execute, kinds, message, parse, sqlstates, sync};
use crate::common::ServerNode;

const STRINGS: &[u8] = b"\0\0\0\x01\0\0\0\x01\0\0\0\x19\0\0\0\x02\0\0\0\x01\0\0\0\x02\xfcx\xff\xff\xff\xff";
const PAIR: &[u8] = b"\0\0\0\x02\0\0\0\x17\0\0\0\x04\0\0\0\xfc\0\0\0\x19\0\0\0\x01\xfc";

/// Expressions with their binary forms in LATIN1.
const VALUES: &[(&str, &[u8])] = &[
    ("ARRAY[chr(252) || 'x', NULL]", STRINGS),
    ("to_jsonb(chr(252))", b"\x01\"\xfc\""),
    ("ROW(252, chr(252))::pair", PAIR),
    ("ARRAY['\\xfc'::bytea]", b"\0\0\0\x01\0\0\0\0\0\0\0\x11\0\0\0\x01\0\0\0\x01\0\0\0\x01\xfc"),
];

fn with_length(value: &[u8]) -> Vec<u8> {
    [&u32::try_from(value.len()).unwrap().to_be_bytes(), value].concat()
}

fn latin1_client(node: &ServerNode) -> Client {
    let mut client = Client::connect(address_of(node));
    client.run("CREATE TYPE pair AS (number int, name text); SET client_encoding = latin1");
    client
}

#[test]
fn strings_within_binary_results_are_converted() {
    let node = ServerNode::start();
    let mut client = latin1_client(&node);
    let mut select = |expression: &str| {
        let bind = message(b'B', &[0, 0, 0, 0, 0, 0, 0, 1, 0, 1]);
        client.send(&[parse("", &format!("SELECT {expression}")), bind, execute("", 0), sync()].concat());
        client.until_ready()
    };
    for (expression, bytes) in VALUES.iter().chain(&[("ROW(252, chr(252))", PAIR)]) {
        let answer = select(expression);
        assert_eq!(kinds(&answer), "12DCZ", "{expression}");
        assert_eq!(answer[2].body[2..], with_length(bytes), "{expression}");
    }
    assert_eq!(sqlstates(&select("ARRAY[chr(8364)]")), ["22P05"]);
}

#[test]
fn strings_within_binary_parameters_are_converted() {
    let node = ServerNode::start();
    let mut client = latin1_client(&node);
    for (number, (expression, bytes)) in VALUES.iter().enumerate() {
        client.run(&format!("CREATE TABLE t{number} AS SELECT {expression} AS value"));
        let bind = message(b'B', &[&[0, 0, 0, 1, 0, 1, 0, 1], &with_length(bytes)[..], &[0, 0]].concat());
        let insert = parse("", &format!("INSERT INTO t{number} VALUES ($1)"));
        assert_eq!(client.exchange(&[insert, bind, execute("", 0), sync()]), "12CZ", "{expression}");
        assert_eq!(client.value(&format!("SELECT count(DISTINCT value::text) FROM t{number}")), "1", "{expression}");
    }
}
