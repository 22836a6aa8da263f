//! Types whose values are packed into byte strings: network addresses, times with a zone, ranges, multiranges, bit
//! strings and citext. A bit string has the byte `0` or `1` of ASCII for each bit, which pages compress.
//!
//! The bytes sort as the values do, and equal values have equal bytes. Pages, zone maps, hashes, sorts and joins
//! therefore treat them as bytea. Only `numrange` and `nummultirange` are compared by [`range::key`], and citext by
//! [`citext::key`].
//!
//! The bytes are stored, so their layouts may never change.

pub mod network;
pub mod range;
pub mod multirange;
pub mod zoned_time;
pub mod citext;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum PackedType {
    Inet,
    Cidr,
    Timetz,
    Int4Range,
    Int8Range,
    NumRange,
    TsRange,
    TstzRange,
    DateRange,
    Int4Multirange,
    Int8Multirange,
    NumMultirange,
    TsMultirange,
    TstzMultirange,
    DateMultirange,
    /// Exact number of bits; `None` for any number, as a literal has.
    Bit(Option<u32>),
    /// Most bits; `None` for any number.
    Varbit(Option<u32>),
    Citext,
}

/// Each type with the name that `format_type` returns, its OID, and the OID of its arrays.
const ENTRIES: [(PackedType, &str, u32, u32); 18] = [
    (PackedType::Inet, "inet", 869, 1041),
    (PackedType::Cidr, "cidr", 650, 651),
    (PackedType::Timetz, "time with time zone", 1266, 1270),
    (PackedType::Int4Range, "int4range", 3904, 3905),
    (PackedType::Int8Range, "int8range", 3926, 3927),
    (PackedType::NumRange, "numrange", 3906, 3907),
    (PackedType::TsRange, "tsrange", 3908, 3909),
    (PackedType::TstzRange, "tstzrange", 3910, 3911),
    (PackedType::DateRange, "daterange", 3912, 3913),
    (PackedType::Int4Multirange, "int4multirange", 4451, 6150),
    (PackedType::Int8Multirange, "int8multirange", 4536, 6157),
    (PackedType::NumMultirange, "nummultirange", 4532, 6151),
    (PackedType::TsMultirange, "tsmultirange", 4533, 6152),
    (PackedType::TstzMultirange, "tstzmultirange", 4534, 6153),
    (PackedType::DateMultirange, "datemultirange", 4535, 6155),
    (PackedType::Bit(None), "bit", 1560, 1561),
    (PackedType::Varbit(None), "bit varying", 1562, 1563),
    (PackedType::Citext, citext::NAME, citext::OID, citext::ARRAY_OID),
];

impl PackedType {
    pub fn all() -> impl Iterator<Item = Self> {
        ENTRIES.iter().map(|(packed, ..)| *packed)
    }

    #[must_use]
    pub fn parse(name: &str) -> Option<Self> {
        if name == "timetz" { Some(Self::Timetz) } else { Self::all().find(|packed| packed.name() == name) }
    }

    /// The type of a multirange's ranges.
    #[must_use]
    pub fn range(self) -> Option<Self> {
        Some(match self {
            Self::Int4Multirange => Self::Int4Range,
            Self::Int8Multirange => Self::Int8Range,
            Self::NumMultirange => Self::NumRange,
            Self::TsMultirange => Self::TsRange,
            Self::TstzMultirange => Self::TstzRange,
            Self::DateMultirange => Self::DateRange,
            _ => return None,
        })
    }

    #[must_use]
    pub fn is_bits(self) -> bool {
        matches!(self, Self::Bit(_) | Self::Varbit(_))
    }

    /// Whether equal values always have equal bytes.
    #[must_use]
    pub fn has_one_spelling(self) -> bool {
        !matches!(self, Self::NumRange | Self::NumMultirange | Self::Citext)
    }

    /// The declared length of a bit string.
    #[must_use]
    pub fn length(self) -> Option<u32> {
        if let Self::Bit(length) | Self::Varbit(length) = self { length } else { None }
    }

    /// The type with another declared length. Types without lengths stay as they are.
    #[must_use]
    pub fn with_length(self, length: Option<u32>) -> Self {
        match self {
            Self::Bit(_) => Self::Bit(length),
            Self::Varbit(_) => Self::Varbit(length),
            other => other,
        }
    }

    /// The name without a length.
    #[must_use]
    pub fn name(self) -> &'static str {
        self.entry().1
    }

    #[must_use]
    pub fn oid(self) -> u32 {
        self.entry().2
    }

    #[must_use]
    pub fn array_oid(self) -> u32 {
        self.entry().3
    }

    fn entry(self) -> (Self, &'static str, u32, u32) {
        let plain = self.with_length(None);
        *ENTRIES.iter().find(|(packed, ..)| *packed == plain).expect("each type has an entry")
    }
}

/// An integer as bytes that sort as it does.
fn sorted_bytes(number: i64) -> [u8; 8] {
    (number ^ i64::MIN).to_be_bytes()
}

fn of_sorted_bytes(bytes: [u8; 8]) -> i64 {
    i64::from_be_bytes(bytes) ^ i64::MIN
}

#[cfg(test)]
mod tests {
    use super::network::NetworkAddress;
    use super::range::{RangePoint, RangeValue};
    use super::zoned_time::ZonedTime;
    use super::*;

    #[test]
    fn each_type_has_its_own_entry() {
        for packed in PackedType::all() {
            assert_eq!(PackedType::parse(packed.name()), Some(packed));
        }
    }

    #[test]
    fn the_stored_bytes_never_change() {
        let network = NetworkAddress { is_v6: false, address: 0x0a01_0203, bits: 8 };
        assert_eq!(network.encode(), [4, 10, 0, 0, 0, 8, 10, 1, 2, 3]);
        assert_eq!(NetworkAddress::decode(&network.encode()), Some(network));

        let time = ZonedTime { local_us: 1_000_002, east_s: 1 };
        assert_eq!(time.encode(), [128, 0, 0, 0, 0, 0, 0, 2, 127, 255, 255, 255]);
        assert_eq!(ZonedTime::decode(&time.encode()), Some(time));

        let range = RangeValue::try_new((Some(RangePoint::Whole(5)), true), (None, false), None).unwrap();
        assert_eq!(range.encode(), [1, 128, 0, 0, 0, 0, 0, 0, 5, 1, 3]);
        assert_eq!(RangeValue::decode(&range.encode()), Some(range.clone()));

        let ranges = multirange::Multirange::from_iter([range]);
        assert_eq!(ranges.encode(), [4, 1, 128, 0, 0, 0, 0, 0, 0, 5, 1, 3]);
        assert_eq!(multirange::Multirange::decode(&ranges.encode()), Some(ranges));
    }
}
