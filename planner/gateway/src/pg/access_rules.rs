//! Host-based authentication: rules in the form of PostgreSQL's `pg_hba.conf`. The
//! first rule that fits a connection decides. A line that is not understood is an error, and is never skipped.

mod fields;
mod hosts;
mod network;

use std::net::IpAddr;
use std::path::PathBuf;

use meridian_cluster::reloaded::ReloadableValue;
use tracing::warn;

use self::fields::{HbaField, HbaLine, HbaToken};
pub use self::hosts::HostName;
use self::network::HbaAddress;

/// Without a file: everybody on the same machine is trusted, all others need a password.
const DEFAULT: &str = "\
host all all 127.0.0.0/8 trust
host all all ::1/128 trust
host all all all scram-sha-256
";
/// Without a file, on a node with a first password.
const PASSWORDS: &str = "host all all all scram-sha-256";
/// Without a file, on a node with certificates.
const SECURE: &str = "hostssl all all all cert-or-password";

/// The rules of a node that has no file of rules.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DefaultRules {
    TrustLoopback,
    Passwords,
    Tls,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AuthMethod {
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

#[derive(Debug)]
struct Rule {
    /// `hostssl` and `hostnossl`; `None`: either.
    tls: Option<bool>,
    databases: Vec<Databases>,
    users: Vec<Users>,
    network: HbaAddress,
    method: AuthMethod,
    certificate: Certificate,
}

#[derive(Debug)]
enum Databases {
    All,
    SameUser,
    SameRole,
    /// PostgreSQL's physical replication, which no connection here is.
    Replication,
    Named(String),
}

#[derive(Debug)]
enum Users {
    All,
    MembersOf(String),
    Named(String),
}

/// A connection that asks to come in.
#[derive(Clone, Copy, Debug)]
pub struct ConnectionAttempt<'a> {
    pub address: IpAddr,
    pub host_name: &'a HostName,
    pub is_encrypted: bool,
    /// The role that the client's verified certificate names.
    pub certified: Option<&'a str>,
    pub database: &'a str,
    pub user: &'a str,
}

/// Rules from a file that may be edited while the server runs, or the default ones.
#[derive(Debug)]
pub struct AccessRules(ReloadableValue<Vec<Rule>>);

impl AccessRules {
    /// `default` chooses the rules if there is no file.
    ///
    /// # Errors
    /// The file cannot be read, or a line of it.
    pub fn load(file: Option<PathBuf>, default: DefaultRules) -> Result<Self, String> {
        let default = match default {
            DefaultRules::TrustLoopback => DEFAULT,
            DefaultRules::Passwords => PASSWORDS,
            DefaultRules::Tls => SECURE,
        };
        let rules = ReloadableValue::watching(move |watched| match &file {
            Some(file) => {
                rules(&fields::read(file, watched, 0)?).map_err(|error| format!("{}: {error}", file.display()))
            }
            None => parse(default),
        });
        rules.map(Self)
    }

    /// `None`: no rule fits. `is_member` tells whether the user belongs to a group.
    pub async fn method(
        &self,
        visitor: ConnectionAttempt<'_>,
        is_member: &(dyn Fn(&str) -> bool + Sync),
    ) -> Option<AuthMethod> {
        for rule in self.0.current().iter() {
            if !rule.fits_login(visitor, is_member) {
                continue;
            }
            let method = rule.method_for(visitor);
            match rule.network.contains(visitor.address, visitor.host_name).await {
                Ok(true) => return Some(method),
                Ok(false) => {}
                Err(error) => {
                    warn!(address = %visitor.address, %error, "cannot tell whether an access rule applies");
                    // A later rule may ask for less, unless this one asks for nothing.
                    if method != AuthMethod::Trust {
                        return Some(AuthMethod::Reject);
                    }
                }
            }
        }
        None
    }

    /// Whether any role may log in from this address without TLS.
    pub async fn accepts_plain(&self, address: IpAddr, host_name: &HostName) -> bool {
        for rule in self.0.current().iter() {
            let needs_tls =
                rule.tls == Some(true) || matches!(rule.certificate, Certificate::OfUser | Certificate::OfAnybody);
            if !needs_tls
                && rule.method != AuthMethod::Reject
                && rule.network.contains(address, host_name).await.unwrap_or(false)
            {
                return true;
            }
        }
        false
    }
}

fn parse(text: &str) -> Result<Vec<Rule>, String> {
    rules(&fields::split(text)?)
}

fn rules(lines: &[HbaLine]) -> Result<Vec<Rule>, String> {
    let of_line = |line: &HbaLine| rule(&line.fields).map_err(|error| format!("line {}: {error}", line.number));
    lines.iter().map(of_line).filter_map(Result::transpose).collect()
}

/// `None` for a connection type that does not exist here.
fn rule(fields: &[HbaField]) -> Result<Option<Rule>, String> {
    let tls = match single(fields.first(), "connection type")?.text.as_str() {
        "host" | "hostnogssenc" => None,
        "hostssl" => Some(true),
        "hostnossl" => Some(false),
        "local" | "hostgssenc" => return Ok(None),
        other => return Err(format!("unknown connection type \"{other}\"")),
    };
    let [_, databases, users, rest @ ..] = fields else {
        return Err("a rule has a type, databases, users, an address and a method".to_owned());
    };
    let is_for_nobody = databases.is_empty() || users.is_empty();
    let databases = databases.iter().map(Databases::parse).collect::<Result<_, _>>()?;
    let users = users.iter().map(Users::parse).collect::<Result<_, _>>()?;
    let mut rest = rest.iter();
    let network = HbaAddress::parse(single(rest.next(), "address")?, || single(rest.next(), "mask").ok())?;
    let method = single(rest.next(), "method")?;
    let options: Vec<&str> = rest.flatten().map(|option| option.text.as_str()).collect();
    let (method, certificate) = proof(&method.text, &options)?;
    // A list that was emptied by mistake must lift no restriction. One that was emptied to end trust takes effect.
    if is_for_nobody && (method, certificate) != (AuthMethod::Trust, Certificate::Ignored) {
        return Err("an included file of databases or users is empty; remove the rule".to_owned());
    }
    Ok(Some(Rule { tls, databases, users, network, method, certificate }))
}

fn single<'a>(field: Option<&'a HbaField>, what: &str) -> Result<&'a HbaToken, String> {
    match field.map(Vec::as_slice) {
        Some([token]) => Ok(token),
        None | Some([]) => Err(format!("the {what} is missing")),
        Some(_) => Err(format!("a rule has only one {what}")),
    }
}

/// Reads the method and its options. An unknown option is an error, since it may have been meant as a restriction.
fn proof(method: &str, options: &[&str]) -> Result<(AuthMethod, Certificate), String> {
    let (method, certificate) = match method {
        "trust" => (AuthMethod::Trust, Certificate::Ignored),
        "scram-sha-256" | "md5" | "password" => (AuthMethod::Password, Certificate::Ignored),
        "cert" => (AuthMethod::Trust, Certificate::OfUser),
        "cert-or-password" => (AuthMethod::Password, Certificate::Suffices),
        "reject" => (AuthMethod::Reject, Certificate::Ignored),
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

impl Databases {
    fn parse(token: &HbaToken) -> Result<Self, String> {
        Ok(match token.keyword() {
            Some("all") => Self::All,
            Some("sameuser") => Self::SameUser,
            Some("samerole" | "samegroup") => Self::SameRole,
            Some("replication") => Self::Replication,
            _ => Self::Named(name(token)?),
        })
    }
}

impl Users {
    fn parse(token: &HbaToken) -> Result<Self, String> {
        Ok(match token.keyword() {
            Some("all") => Self::All,
            Some(word) if let Some(group) = word.strip_prefix('+') => Self::MembersOf(group.to_owned()),
            _ => Self::Named(name(token)?),
        })
    }
}

/// A slash starts a regular expression from PostgreSQL 16 on. Taken for a name, it would reject nobody.
fn name(token: &HbaToken) -> Result<String, String> {
    if token.text.starts_with('/') {
        return Err(format!("the regular expression \"{}\" is not supported; list the names", token.text));
    }
    Ok(token.text.clone())
}

impl Rule {
    fn method_for(&self, visitor: ConnectionAttempt) -> AuthMethod {
        let is_users = visitor.certified == Some(visitor.user);
        match self.certificate {
            Certificate::Suffices if is_users => AuthMethod::Trust,
            Certificate::OfUser if !is_users => AuthMethod::Uncertified,
            Certificate::OfAnybody if visitor.certified.is_none() => AuthMethod::Uncertified,
            _ => self.method,
        }
    }

    /// Checks all but the address, which may need a lookup.
    fn fits_login(&self, visitor: ConnectionAttempt, is_member: &dyn Fn(&str) -> bool) -> bool {
        let is_database = |databases: &Databases| match databases {
            Databases::All => true,
            Databases::SameUser => visitor.user == visitor.database,
            Databases::SameRole => is_member(visitor.database),
            Databases::Replication => false,
            Databases::Named(name) => name == visitor.database,
        };
        let is_user = |users: &Users| match users {
            Users::All => true,
            Users::MembersOf(group) => is_member(group),
            Users::Named(name) => name == visitor.user,
        };
        self.tls.is_none_or(|tls| tls == visitor.is_encrypted)
            && self.databases.iter().any(is_database)
            && self.users.iter().any(is_user)
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    fn method(rules: &'static str, address: &str, user: &str, is_encrypted: bool) -> Option<AuthMethod> {
        let rules = AccessRules(ReloadableValue::open(Vec::new(), move || parse(rules)).unwrap());
        let host_name = &HostName::default();
        let visitor = ConnectionAttempt {
            address: address.parse().unwrap(),
            host_name,
            is_encrypted,
            certified: None,
            database: "meridian",
            user,
        };
        rules.method(visitor, &|group| group == "staff" && user == "ann").now_or_never().unwrap()
    }

    #[test]
    fn only_this_machine_is_trusted_by_default() {
        let method_for = |address| method(DEFAULT, address, "meridian", false);
        assert_eq!((method_for("127.0.0.1"), method_for("::1")), (Some(AuthMethod::Trust), Some(AuthMethod::Trust)));
        assert_eq!(
            (method_for("10.1.2.3"), method_for("2001:db8::1")),
            (Some(AuthMethod::Password), Some(AuthMethod::Password))
        );
    }

    #[test]
    fn the_first_rule_that_fits_decides() {
        let rules = "# comment\nhostssl all +staff 10.0.0.0/8 trust\nhost all bob 10.0.0.0 255.0.0.0 reject\n\
                     hostnossl meridian,x all 0.0.0.0/0 scram-sha-256 # end\nlocal all all peer\n";
        assert_eq!(method(rules, "10.9.9.9", "ann", true), Some(AuthMethod::Trust));
        assert_eq!(method(rules, "10.9.9.9", "ann", false), Some(AuthMethod::Password));
        assert_eq!(method(rules, "10.9.9.9", "bob", true), Some(AuthMethod::Reject));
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
