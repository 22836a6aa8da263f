//! The text and binary forms of single values, one file per kind of type.

pub(crate) mod array;
pub(crate) mod boolean;
pub(crate) mod integer;
pub(crate) mod uuid;
pub(crate) mod bytea;
pub(crate) mod bits;
pub(crate) mod float;
pub(crate) mod string;
pub(crate) mod jsonb;
pub(crate) mod numeric;
pub(crate) mod network;
pub(crate) mod range;
pub(crate) mod multirange;
pub(crate) mod record;

/// C's `isspace`. PostgreSQL skips these characters around most values.
#[inline]
pub(crate) fn is_space(byte: u8) -> bool {
    matches!(byte, b' ' | b'\t'..=b'\r')
}

/// The input without surrounding spaces.
#[inline]
pub(crate) fn trim(mut input: &[u8]) -> &[u8] {
    while let [first, rest @ ..] = input
        && is_space(*first)
    {
        input = rest;
    }
    while let [rest @ .., last] = input
        && is_space(*last)
    {
        input = rest;
    }
    input
}
