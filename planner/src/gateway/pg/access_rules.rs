//! Who may connect from where, and how they prove who they are: rules in the form of PostgreSQL's `pg_hba.conf`. The
//! first rule that fits a connection decides.

use std::net::IpAddr;
use std::path::{Path, PathBuf};

use meridian_client::cluster::reloaded::Reloaded;

/// Without a file: everybody on the same machine is trusted, all others need a password.
const DEFAULT: &str = "\
host all all 127.0.0.0/8 trust
host all all ::1/128 trust
host all all all scram-sha-256
";
/// Without a file, on a node with certificates.
const SECURE: &str = "hostssl all all all cert-or-password";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Method {
    Trust,
    Password,
    Reject,
    /// The rule wants a certificate that the client has not shown.
    Uncertified,
}

/// The part that a client's certificate has in a rule.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Certificate {
    Ignored,
    /// The user's certificate replaces the password.
    Suffices,
    /// A certificate is needed, whichever role it names.
    OfAnybody,
    OfUser,
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct Rule {
    /// `hostssl` and `hostnossl`; `None`: either.
    tls: Option<bool>,
    databases: Vec<String>,
    users: Vec<String>,
    network: Network,
    method: Method,
    certificate: Certificate,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Network {
    All,
    /// Address and bits that count.
    Range(IpAddr, u32),
}

/// A connection that asks to come in.
#[derive(Clone, Copy, Debug)]
pub struct Visitor<'a> {
    pub address: IpAddr,
    pub is_encrypted: bool,
    /// The role that the client's verified certificate names.
    pub certified: Option<&'a str>,
    pub database: &'a str,
    pub user: &'a str,
}

/// Rules from a file that may be edited while the server runs, or the default ones.
#[derive(Debug)]
pub struct AccessRules(Reloaded<Vec<Rule>>);

impl AccessRules {
    /// `trusts_loopback` chooses the rules if there is no file.
    ///
    /// # Errors
    /// The file cannot be read, or a line of it.
    pub fn load(file: Option<PathBuf>, trusts_loopback: bool) -> Result<Self, String> {
        let default = if trusts_loopback { DEFAULT } else { SECURE };
        Reloaded::open(file.iter().cloned().collect(), move || file.as_deref().map_or_else(|| parse(default), read))
            .map(Self)
    }

    /// `None`: no rule fits. `is_member` tells whether the user belongs to a group.
    pub fn method(&self, visitor: Visitor, is_member: impl Fn(&str) -> bool) -> Option<Method> {
        self.0.current().iter().find(|rule| rule.fits(visitor, &is_member)).map(|rule| rule.method_for(visitor))
    }
}

fn read(file: &Path) -> Result<Vec<Rule>, String> {
    let text = std::fs::read_to_string(file).map_err(|error| format!("cannot read {}: {error}", file.display()))?;
    parse(&text).map_err(|error| format!("{}: {error}", file.display()))
}

fn parse(text: &str) -> Result<Vec<Rule>, String> {
    let mut rules = Vec::new();
    for (number, line) in (1..).zip(text.lines()) {
        let words: Vec<&str> = line.split('#').next().unwrap_or_default().split_whitespace().collect();
        if !words.is_empty() {
            rules.extend(rule(&words).map_err(|error| format!("line {number}: {error}"))?);
        }
    }
    Ok(rules)
}

/// `None` for a connection type that does not exist here.
fn rule(words: &[&str]) -> Result<Option<Rule>, String> {
    let tls = match words[0] {
        "host" | "hostnogssenc" => None,
        "hostssl" => Some(true),
        "hostnossl" => Some(false),
        "local" | "hostgssenc" => return Ok(None),
        other => return Err(format!("unknown connection type \"{other}\"")),
    };
    let [databases, users, address, rest @ ..] = &words[1..] else {
        return Err("a rule has a type, databases, users, an address and a method".to_owned());
    };
    let (network, rest) = match rest {
        // An address and a mask in two words.
        [mask, rest @ ..] if mask.parse::<IpAddr>().is_ok() => (masked(address, mask)?, rest),
        _ => (network(address)?, rest),
    };
    let (method, certificate) = proof(rest)?;
    let names = |list: &str| list.split(',').map(|name| name.trim_matches('"').to_owned()).collect();
    Ok(Some(Rule { tls, databases: names(databases), users: names(users), network, method, certificate }))
}

/// Reads the method and its options. An unknown option is an error, since it may have been meant as a restriction.
fn proof(words: &[&str]) -> Result<(Method, Certificate), String> {
    let (method, options) = words.split_first().ok_or("the method is missing")?;
    let (method, certificate) = match *method {
        "trust" => (Method::Trust, Certificate::Ignored),
        "scram-sha-256" | "md5" => (Method::Password, Certificate::Ignored),
        "cert" => (Method::Trust, Certificate::OfUser),
        "cert-or-password" => (Method::Password, Certificate::Suffices),
        "reject" => (Method::Reject, Certificate::Ignored),
        other => {
            let known = "trust, scram-sha-256, cert, cert-or-password and reject";
            return Err(format!("method \"{other}\" is not supported; {known} are"));
        }
    };
    match (options, certificate) {
        ([], _) => Ok((method, certificate)),
        (["clientcert=verify-full"], Certificate::Ignored | Certificate::OfUser) => Ok((method, Certificate::OfUser)),
        (["clientcert=verify-ca"], Certificate::Ignored) => Ok((method, Certificate::OfAnybody)),
        _ => Err(format!("option \"{}\" is not supported with this method", options.join(" "))),
    }
}

fn network(text: &str) -> Result<Network, String> {
    if text == "all" {
        return Ok(Network::All);
    }
    let wrong = || format!("\"{text}\" is no address; write 10.0.0.0/8, ::1/128 or all");
    let (address, bits) = text.split_once('/').ok_or_else(wrong)?;
    let address: IpAddr = address.parse().map_err(|_| wrong())?;
    let bits = bits.parse().ok().filter(|bits| *bits <= if address.is_ipv4() { 32 } else { 128 }).ok_or_else(wrong)?;
    Ok(Network::Range(address, bits))
}

fn masked(address: &str, mask: &str) -> Result<Network, String> {
    let bits = match mask.parse() {
        Ok(IpAddr::V4(mask)) => u32::from(mask).leading_ones(),
        Ok(IpAddr::V6(mask)) => u128::from(mask).leading_ones(),
        Err(_) => return Err(format!("\"{mask}\" is no mask")),
    };
    network(&format!("{address}/{bits}"))
}

impl Rule {
    fn method_for(&self, visitor: Visitor) -> Method {
        let is_users = visitor.certified == Some(visitor.user);
        match self.certificate {
            Certificate::Suffices if is_users => Method::Trust,
            Certificate::OfUser if !is_users => Method::Uncertified,
            Certificate::OfAnybody if visitor.certified.is_none() => Method::Uncertified,
            _ => self.method,
        }
    }

    fn fits(&self, visitor: Visitor, is_member: &impl Fn(&str) -> bool) -> bool {
        let is_database = |name: &String| match name.as_str() {
            "all" => true,
            "sameuser" => visitor.user == visitor.database,
            name => name == visitor.database,
        };
        let is_user = |name: &String| match name.strip_prefix('+') {
            Some(group) => is_member(group),
            None => name == "all" || name == visitor.user,
        };
        self.tls.is_none_or(|tls| tls == visitor.is_encrypted)
            && self.network.has(visitor.address)
            && self.databases.iter().any(is_database)
            && self.users.iter().any(is_user)
    }
}

impl Network {
    fn has(self, address: IpAddr) -> bool {
        let first = |bits: u32, all: u32, value: u128| if bits == 0 { 0 } else { value >> (all - bits) };
        match (self, address) {
            (Self::All, _) => true,
            (Self::Range(IpAddr::V4(network), bits), IpAddr::V4(address)) => {
                first(bits, 32, u32::from(network).into()) == first(bits, 32, u32::from(address).into())
            }
            (Self::Range(IpAddr::V6(network), bits), IpAddr::V6(address)) => {
                first(bits, 128, network.into()) == first(bits, 128, address.into())
            }
            _ => false,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn method(rules: &'static str, address: &str, user: &str, is_encrypted: bool) -> Option<Method> {
        let rules = AccessRules(Reloaded::open(Vec::new(), move || parse(rules)).unwrap());
        let visitor =
            Visitor { address: address.parse().unwrap(), is_encrypted, certified: None, database: "meridian", user };
        rules.method(visitor, |group| group == "staff" && user == "ann")
    }

    #[test]
    fn only_this_machine_is_trusted_by_default() {
        let of = |address| method(DEFAULT, address, "meridian", false);
        assert_eq!((of("127.0.0.1"), of("::1")), (Some(Method::Trust), Some(Method::Trust)));
        assert_eq!((of("10.1.2.3"), of("2001:db8::1")), (Some(Method::Password), Some(Method::Password)));
    }

    #[test]
    fn the_first_rule_that_fits_decides() {
        let rules = "# comment\nhostssl all +staff 10.0.0.0/8 trust\nhost all bob 10.0.0.0 255.0.0.0 reject\n\
                     hostnossl meridian,x all 0.0.0.0/0 scram-sha-256 # end\nlocal all all peer\n";
        assert_eq!(method(rules, "10.9.9.9", "ann", true), Some(Method::Trust));
        assert_eq!(method(rules, "10.9.9.9", "ann", false), Some(Method::Password));
        assert_eq!(method(rules, "10.9.9.9", "bob", true), Some(Method::Reject));
        assert_eq!(method(rules, "11.9.9.9", "bob", true), None);
    }

    #[test]
    fn mistakes_are_named_with_their_line() {
        let wrong = |text: &str| parse(text).unwrap_err();
        assert!(wrong("\nhost all all 10.0.0.0/8 peer").starts_with("line 2: method \"peer\""));
        assert!(wrong("host all all 10.0.0.0 trust").contains("is no address"));
        assert!(wrong("host all all 10.0.0.0/33 trust").contains("is no address"));
        assert!(wrong("hosts all all all trust").contains("unknown connection type"));
        assert!(wrong("hostssl all all all cert map=staff").contains("option \"map=staff\""));
        assert!(wrong("host all").contains("a rule has"));
    }
}
