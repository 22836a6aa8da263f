//! The addresses to which an access rule applies.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use super::fields::HbaToken;
use super::hosts::{HostName, interfaces};

#[derive(Debug)]
pub(super) enum HbaAddress {
    All,
    SameHost,
    SameNet,
    /// The bits of a mask need not be adjacent.
    Range {
        base: IpAddr,
        mask: IpAddr,
    },
    /// A host name in lower case, or a suffix that starts with a dot.
    Name(String),
}

impl HbaAddress {
    /// `next_field` is called for an address whose mask stands apart.
    pub(super) fn parse<'a>(
        token: &HbaToken,
        next_field: impl FnOnce() -> Option<&'a HbaToken>,
    ) -> Result<Self, String> {
        let text = token.text.as_str();
        let network = match (token.keyword(), text.parse::<IpAddr>()) {
            (Some("all"), _) => Some(Self::All),
            (Some("samehost"), _) => Some(Self::SameHost),
            (Some("samenet"), _) => Some(Self::SameNet),
            (_, Ok(base)) => {
                let mask = next_field().and_then(|mask| mask.text.parse::<IpAddr>().ok());
                mask.filter(|mask| mask.is_ipv4() == base.is_ipv4()).map(|mask| Self::Range { base, mask })
            }
            _ if is_host_name(text) => Some(Self::Name(text.to_ascii_lowercase())),
            _ => prefix(text),
        };
        network.ok_or_else(|| format!("\"{text}\" is no address range; write 10.0.0.0/8, ::1/128, a host name or all"))
    }

    pub(super) async fn contains(&self, address: IpAddr, host_name: &HostName) -> io::Result<bool> {
        Ok(match self {
            Self::All => true,
            Self::SameHost => interfaces()?.into_iter().any(|(own, _)| own == address),
            Self::SameNet => interfaces()?.into_iter().any(|(own, mask)| {
                // An interface without a mask must not stand for all addresses.
                mask.filter(|mask| !mask.is_unspecified()).map_or(own == address, |mask| is_within(address, own, mask))
            }),
            Self::Range { base, mask } => is_within(address, *base, *mask),
            Self::Name(pattern) => host_name.matches(address, pattern).await?,
        })
    }
}

/// A mistyped address, such as `10.0.0.256`, `10.*` or `0x7f000001`, is no name: its rule would never apply.
fn is_host_name(text: &str) -> bool {
    let last = text.rsplit('.').next().unwrap_or_default().to_ascii_lowercase();
    let is_hexadecimal = last.strip_prefix("0x").is_some_and(|rest| rest.bytes().all(|byte| byte.is_ascii_hexdigit()));
    text.chars().all(|letter| letter.is_ascii_alphanumeric() || "-_.".contains(letter))
        && last.contains(|letter: char| letter.is_ascii_alphabetic())
        && !is_hexadecimal
}

fn prefix(text: &str) -> Option<HbaAddress> {
    let (base, bits) = text.split_once('/')?;
    let (base, bits) = (base.parse().ok()?, bits.parse().ok()?);
    let mask = match base {
        IpAddr::V4(_) => Ipv4Addr::from(u32::MAX.unbounded_shl(u32::BITS.checked_sub(bits)?)).into(),
        IpAddr::V6(_) => Ipv6Addr::from(u128::MAX.unbounded_shl(u128::BITS.checked_sub(bits)?)).into(),
    };
    Some(HbaAddress::Range { base, mask })
}

fn is_within(address: IpAddr, base: IpAddr, mask: IpAddr) -> bool {
    match (address, base, mask) {
        (IpAddr::V4(address), IpAddr::V4(base), IpAddr::V4(mask)) => address & mask == base & mask,
        (IpAddr::V6(address), IpAddr::V6(base), IpAddr::V6(mask)) => address & mask == base & mask,
        _ => false,
    }
}
