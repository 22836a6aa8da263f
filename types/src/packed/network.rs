//! inet and cidr. An address has 4 or 16 bytes, in network order.
//!
//! ```text
//! | 4 or 6 | address without the bits of its host | length of the mask | address |
//! ```

use std::net::{Ipv4Addr, Ipv6Addr};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NetworkAddress {
    pub is_v6: bool,
    pub address: u128,
    /// Length of the mask, at most [`Self::width`].
    pub bits: u8,
}

impl NetworkAddress {
    /// The value with an address of 4 or 16 bytes; `None` for other lengths, or a mask that is too long.
    #[must_use]
    pub fn of_octets(octets: &[u8], bits: u8) -> Option<Self> {
        let address = octets.iter().fold(0, |high, octet| (high << 8) | u128::from(*octet));
        let network = Self { is_v6: octets.len() == 16, address, bits };
        (matches!(octets.len(), 4 | 16) && bits <= network.width()).then_some(network)
    }

    #[must_use]
    pub fn octets(self) -> Vec<u8> {
        self.address.to_be_bytes()[16 - usize::from(self.width() / 8)..].to_vec()
    }

    #[must_use]
    pub fn encode(self) -> Vec<u8> {
        [&[if self.is_v6 { 6 } else { 4 }][..], &self.masked().octets(), &[self.bits], &self.octets()].concat()
    }

    #[must_use]
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        let (bits, octets) = bytes.get(bytes.len() / 2..)?.split_first()?;
        Self::of_octets(octets, *bits)
    }

    /// Number of bits of an address.
    #[must_use]
    pub fn width(self) -> u8 {
        if self.is_v6 { 128 } else { 32 }
    }

    /// The greatest address of the family.
    #[must_use]
    pub fn all_ones(self) -> u128 {
        u128::MAX >> (128 - self.width())
    }

    #[must_use]
    pub fn host_mask(self) -> u128 {
        self.all_ones().checked_shr(self.bits.into()).unwrap_or(0)
    }

    /// The network without the bits of its host.
    #[must_use]
    pub fn masked(self) -> Self {
        Self { address: self.address & !self.host_mask(), ..self }
    }

    /// Whether `other` is this network or lies within it.
    #[must_use]
    pub fn covers(self, other: Self) -> bool {
        self.bits <= other.bits
            && self.is_v6 == other.is_v6
            && self.masked() == Self { bits: self.bits, ..other }.masked()
    }

    /// The address without the mask.
    #[must_use]
    pub fn host(self) -> String {
        let last = Ipv4Addr::from(self.address as u32);
        match self.address >> 16 {
            _ if !self.is_v6 => last.to_string(),
            // PostgreSQL keeps the dotted form of addresses that begin with exactly six groups of zeros.
            1..=0xffff => format!("::{last}"),
            _ => Ipv6Addr::from(self.address).to_string(),
        }
    }

    /// The text form. That of an inet leaves out a mask of full length.
    #[must_use]
    pub fn text(self, shows_full_mask: bool) -> String {
        if self.bits == self.width() && !shows_full_mask {
            self.host()
        } else {
            format!("{}/{}", self.host(), self.bits)
        }
    }
}
