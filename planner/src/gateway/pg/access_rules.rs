//! Who may connect from where, and how they prove who they are: rules in the form of PostgreSQL's `pg_hba.conf`. The
//! first rule that fits a connection decides.

use std::net::IpAddr;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::SystemTime;

use tracing::warn;

/// Without a file: everybody on the same machine is trusted, all others need a password.
const DEFAULT: &str = "\
host all all 127.0.0.0/8 trust
host all all ::1/128 trust
host all all all scram-sha-256
";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Method {
    Trust,
    Password,
    Reject,
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct Rule {
    /// `hostssl` and `hostnossl`; `None`: either.
    tls: Option<bool>,
    databases: Vec<String>,
    users: Vec<String>,
    network: Network,
    method: Method,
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
    pub database: &'a str,
    pub user: &'a str,
}

/// Rules from a file that may be edited while the server runs, or the default ones.
#[derive(Debug)]
pub struct AccessRules {
    file: Option<PathBuf>,
    loaded: Mutex<(Option<SystemTime>, Arc<Vec<Rule>>)>,
}

impl AccessRules {
    /// # Errors
    /// The file cannot be read, or a line of it.
    pub fn load(file: Option<PathBuf>) -> Result<Self, String> {
        let loaded = match &file {
            Some(file) => read(file)?,
            None => (None, Arc::new(parse(DEFAULT)?)),
        };
        Ok(Self { file, loaded: Mutex::new(loaded) })
    }

    /// `None`: no rule fits. `is_member` tells whether the user belongs to a group.
    pub fn method(&self, visitor: Visitor, is_member: impl Fn(&str) -> bool) -> Option<Method> {
        let rules = self.current();
        rules.iter().find(|rule| rule.fits(visitor, &is_member)).map(|rule| rule.method)
    }

    /// A changed file is read again. If it has a mistake, the old rules stay in force.
    fn current(&self) -> Arc<Vec<Rule>> {
        let mut loaded = self.loaded.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(file) = &self.file
            && changed(file) != loaded.0
        {
            match read(file) {
                Ok(new) => *loaded = new,
                Err(error) => {
                    warn!(%error, "the changed rules are not used");
                    loaded.0 = changed(file);
                }
            }
        }
        Arc::clone(&loaded.1)
    }
}

fn changed(file: &PathBuf) -> Option<SystemTime> {
    std::fs::metadata(file).ok()?.modified().ok()
}

fn read(file: &PathBuf) -> Result<(Option<SystemTime>, Arc<Vec<Rule>>), String> {
    let changed = changed(file);
    let text = std::fs::read_to_string(file).map_err(|error| format!("cannot read {}: {error}", file.display()))?;
    let rules = parse(&text).map_err(|error| format!("{}: {error}", file.display()))?;
    Ok((changed, Arc::new(rules)))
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
        "host" => None,
        "hostssl" => Some(true),
        "hostnossl" => Some(false),
        "local" | "hostgssenc" | "hostnogssenc" => return Ok(None),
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
    let method = match rest.first() {
        Some(&"trust") => Method::Trust,
        Some(&"scram-sha-256" | &"md5") => Method::Password,
        Some(&"reject") => Method::Reject,
        Some(other) => return Err(format!("method \"{other}\" is not supported; trust, scram-sha-256 and reject are")),
        None => return Err("the method is missing".to_owned()),
    };
    let names = |list: &str| list.split(',').map(|name| name.trim_matches('"').to_owned()).collect();
    Ok(Some(Rule { tls, databases: names(databases), users: names(users), network, method }))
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

    fn method(rules: &str, address: &str, user: &str, is_encrypted: bool) -> Option<Method> {
        let rules = AccessRules { file: None, loaded: Mutex::new((None, Arc::new(parse(rules).unwrap()))) };
        let visitor = Visitor { address: address.parse().unwrap(), is_encrypted, database: "meridian", user };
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
        assert!(wrong("host all").contains("a rule has"));
    }
}
