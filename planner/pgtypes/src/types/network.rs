//! inet and cidr (<https://www.postgresql.org/docs/15/datatype-net-types.html>).

use std::net::Ipv6Addr;

use bytes::{BufMut, BytesMut};
use meridian_proto::packed::PackedType;
use meridian_proto::packed::network::NetworkAddress;
use meridian_proto::sqlstate::{INVALID_BINARY_REPRESENTATION, INVALID_TEXT_REPRESENTATION};

use crate::error::{ValueError, lossy};

/// The families of addresses in the binary form.
const V4: u8 = 2;
const V6: u8 = 3;
const HOST_BITS: &str = "Value has bits set to right of mask.";

pub(crate) fn parse(input: &[u8], packed_type: PackedType) -> Result<NetworkAddress, ValueError> {
    let network = str::from_utf8(input).ok().and_then(|text| read(text, packed_type == PackedType::Cidr));
    let network = network.ok_or_else(|| ValueError::syntax(packed_type.name(), input))?;
    if packed_type == PackedType::Cidr && network != network.masked() {
        let message = format!("invalid cidr value: \"{}\"", lossy(input));
        return Err(ValueError::new(INVALID_TEXT_REPRESENTATION, message).with_detail(HOST_BITS));
    }
    Ok(network)
}

fn read(text: &str, is_cidr: bool) -> Option<NetworkAddress> {
    let (address, bits) = match text.split_once('/') {
        Some((address, bits)) => (address, Some(byte(bits)?)),
        None => (text, None),
    };
    if address.contains(':') {
        return NetworkAddress::of_octets(&address.parse::<Ipv6Addr>().ok()?.octets(), bits.unwrap_or(128));
    }
    let mut octets = address.split('.').map(byte).collect::<Option<Vec<u8>>>().filter(|octets| octets.len() <= 4)?;
    let written = 8 * octets.len() as u8;
    let bits = match bits {
        // An inet must spell each whole octet of its mask.
        Some(bits) => Some(bits).filter(|bits| is_cidr || bits / 8 * 8 <= written)?,
        None if is_cidr => class_bits(octets[0], written),
        None => Some(32).filter(|bits| *bits == written)?,
    };
    octets.resize(4, 0);
    NetworkAddress::of_octets(&octets, bits)
}

fn byte(digits: &str) -> Option<u8> {
    digits.parse().ok().filter(|_| !digits.starts_with('+'))
}

/// The mask of a network's class, widened to the octets that were written.
fn class_bits(first: u8, written: u8) -> u8 {
    match first {
        224 if written == 8 => 4,
        240.. => 32,
        192..224 => written.max(24),
        128..192 => written.max(16),
        _ => written,
    }
}

/// Layout: the family, the length of the mask, whether it is a cidr, the length of the address, and the address.
pub(crate) fn parse_binary(bytes: &[u8], packed_type: PackedType) -> Result<NetworkAddress, ValueError> {
    let invalid = |what: &str| {
        ValueError::new(
            INVALID_BINARY_REPRESENTATION,
            format!("invalid {what} in external \"{}\" value", packed_type.name()),
        )
    };
    let [family, bits, _, length, octets @ ..] = bytes else { return Err(ValueError::no_data()) };
    match (*family, *length) {
        (V4, 4) | (V6, 16) if octets.len() == usize::from(*length) => {}
        (V4, 4) | (V6, 16) => return Err(ValueError::binary_length(octets.len(), usize::from(*length))),
        (V4 | V6, _) => return Err(invalid("length")),
        _ => return Err(invalid("address family")),
    }
    let network = NetworkAddress::of_octets(octets, *bits).ok_or_else(|| invalid("bits"))?;
    if packed_type == PackedType::Cidr && network != network.masked() {
        let error = ValueError::new(INVALID_BINARY_REPRESENTATION, "invalid external \"cidr\" value");
        return Err(error.with_detail(HOST_BITS));
    }
    Ok(network)
}

pub(crate) fn write_binary(network: NetworkAddress, is_cidr: bool, out: &mut BytesMut) {
    out.put_slice(&[if network.is_v6 { V6 } else { V4 }, network.bits, is_cidr.into(), network.width() / 8]);
    out.put_slice(&network.octets());
}
