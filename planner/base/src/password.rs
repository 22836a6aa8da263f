//! SCRAM-SHA-256 (RFC 5802, RFC 7677) from the server's side. The catalog stores a verifier in PostgreSQL's form: it
//! proves that a client knows the password, but nobody can log in with it.

use std::fmt;
use std::num::NonZeroU32;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use meridian_proto::sqlstate::{INVALID_AUTHORIZATION_SPECIFICATION, INVALID_PARAMETER_VALUE, PROTOCOL_VIOLATION};
use ring::{digest, hmac, pbkdf2};
use subtle::ConstantTimeEq;

use crate::error::SqlError;

/// The default and the minimum of `scram_iterations` (RFC 7677).
const ITERATIONS: u32 = 4096;
const SALT_BYTES: usize = 16;
const NONCE_BYTES: usize = 18;
const KEY_BYTES: usize = digest::SHA256_OUTPUT_LEN;
const MECHANISM: &str = "SCRAM-SHA-256";

type Key = [u8; KEY_BYTES];

#[derive(Clone, PartialEq, Eq)]
pub struct ScramVerifier {
    iterations: u32,
    salt: Vec<u8>,
    stored_key: Key,
    server_key: Key,
}

/// Prints nothing secret.
impl fmt::Debug for ScramVerifier {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Verifier").finish_non_exhaustive()
    }
}

impl fmt::Display for ScramVerifier {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let [salt, stored, server] =
            [&self.salt[..], &self.stored_key, &self.server_key].map(|bytes| STANDARD.encode(bytes));
        write!(f, "{MECHANISM}${}:{salt}${stored}:{server}", self.iterations)
    }
}

impl ScramVerifier {
    /// The verifier of a new password.
    pub(crate) fn new(password: &str, iterations: u32) -> Self {
        Self::with_salt(password, rand::random::<[u8; SALT_BYTES]>().to_vec(), iterations)
    }

    fn with_salt(password: &str, salt: Vec<u8>, iterations: u32) -> Self {
        // PostgreSQL, too, takes a password as it is if it cannot be prepared.
        let prepared = stringprep::saslprep(password).unwrap_or(password.into());
        let mut salted = [0; KEY_BYTES];
        let rounds = NonZeroU32::new(iterations).unwrap_or(NonZeroU32::MIN);
        pbkdf2::derive(pbkdf2::PBKDF2_HMAC_SHA256, rounds, &salt, prepared.as_bytes(), &mut salted);
        let stored_key = sha256(&sign(&salted, b"Client Key"));
        Self { iterations, salt, stored_key, server_key: sign(&salted, b"Server Key") }
    }

    /// Checks a password that a client sent as it is.
    pub fn accepts(&self, password: &str) -> bool {
        Self::with_salt(password, self.salt.clone(), self.iterations).stored_key.ct_eq(&self.stored_key).into()
    }

    pub fn parse(text: &str) -> Option<Self> {
        let (cost, keys) = text.strip_prefix(MECHANISM)?.strip_prefix('$')?.split_once('$')?;
        let (iterations, salt) = cost.split_once(':')?;
        let (stored, server) = keys.split_once(':')?;
        let key = |text: &str| STANDARD.decode(text).ok()?.try_into().ok();
        Some(Self {
            iterations: iterations.parse().ok().filter(|count| *count > 0)?,
            salt: STANDARD.decode(salt).ok()?,
            stored_key: key(stored)?,
            server_key: key(server)?,
        })
    }

    /// A verifier that no password fits, for roles that do not exist. The salt depends on the name, so that repeated
    /// attempts see the same one, as with a real role.
    pub fn for_unknown_role(name: &str, secret: &[u8]) -> Self {
        let salt = sign(secret, name.as_bytes())[..SALT_BYTES].to_vec();
        Self { iterations: ITERATIONS, salt, stored_key: sign(secret, b"stored"), server_key: sign(secret, b"server") }
    }
}

/// The verifier for a PASSWORD clause, which holds a password or a verifier that the client computed.
pub fn verifier_of(password: &str, iterations: u32) -> Result<ScramVerifier, SqlError> {
    if let Some(verifier) = ScramVerifier::parse(password) {
        if verifier.iterations < ITERATIONS {
            return Err(SqlError::new(
                INVALID_PARAMETER_VALUE,
                format!("a SCRAM verifier needs at least {ITERATIONS} iterations"),
            ));
        }
        return Ok(verifier);
    }
    let is_md5 = password.len() == 35
        && password.strip_prefix("md5").is_some_and(|digits| digits.bytes().all(|byte| byte.is_ascii_hexdigit()));
    if is_md5 {
        return Err(SqlError::unsupported("passwords that are hashed by MD5 are not supported")
            .with_hint("Give the password itself, or a SCRAM-SHA-256 verifier."));
    }
    Ok(ScramVerifier::new(password, iterations))
}

/// The verifier for a password from a node's configuration.
pub fn default_verifier(password: &str) -> String {
    ScramVerifier::new(password, ITERATIONS).to_string()
}

/// A new password of 128 random bits, and its verifier.
#[must_use]
pub fn random_password() -> (String, String) {
    let password = format!("{:032x}", rand::random::<u128>());
    let verifier = default_verifier(&password);
    (password, verifier)
}

fn sign(key: &[u8], message: &[u8]) -> Key {
    let signature = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, key), message);
    let mut made = [0; KEY_BYTES];
    made.copy_from_slice(signature.as_ref());
    made
}

fn sha256(message: &[u8]) -> Key {
    let mut made = [0; KEY_BYTES];
    made.copy_from_slice(digest::digest(&digest::SHA256, message).as_ref());
    made
}

/// An exchange after the client's first message.
pub struct ScramExchange {
    verifier: ScramVerifier,
    client_first: String,
    server_first: String,
    nonce: String,
    /// The client's header in base64, with the hash of the server's certificate if there is channel binding. The last
    /// message of the client repeats it.
    binding: String,
}

/// The client breaks the protocol.
fn malformed(what: &str) -> SqlError {
    SqlError::new(PROTOCOL_VIOLATION, format!("malformed SCRAM message: {what}"))
}

impl ScramExchange {
    /// Reads the client's first message. `certificate` is the hash of the server's certificate if the client chose
    /// SCRAM-SHA-256-PLUS, and `can_bind` tells whether that was offered.
    pub fn begin(
        verifier: ScramVerifier,
        message: &str,
        certificate: Option<&[u8]>,
        can_bind: bool,
    ) -> Result<Self, SqlError> {
        let (flag, rest) = message.split_once(',').ok_or_else(|| malformed("no header"))?;
        let (authorization, bare) = rest.split_once(',').ok_or_else(|| malformed("no header"))?;
        if !authorization.is_empty() {
            return Err(SqlError::unsupported("client uses authorization identity, but it is not supported"));
        }
        match (flag, certificate) {
            ("n", None) | ("p=tls-server-end-point", Some(_)) => {}
            // A man in the middle has removed the offer.
            ("y", None) if can_bind => {
                return Err(SqlError::new(
                    INVALID_AUTHORIZATION_SPECIFICATION,
                    "SCRAM channel binding negotiation error",
                ));
            }
            ("y", None) => {}
            _ => return Err(malformed("channel binding of another kind than chosen")),
        }
        let nonce = bare.split(',').find_map(|field| field.strip_prefix("r=")).unwrap_or_default();
        if nonce.is_empty() || bare.starts_with("m=") {
            return Err(malformed("no nonce"));
        }
        let own = STANDARD.encode(rand::random::<[u8; NONCE_BYTES]>());
        let nonce = format!("{nonce}{own}");
        let server_first = format!("r={nonce},s={},i={}", STANDARD.encode(&verifier.salt), verifier.iterations);
        let mut bound = format!("{flag},,").into_bytes();
        bound.extend_from_slice(certificate.unwrap_or_default());
        Ok(Self { verifier, client_first: bare.to_owned(), server_first, nonce, binding: STANDARD.encode(bound) })
    }

    pub fn server_first(&self) -> &str {
        &self.server_first
    }

    /// Reads the client's proof. Answers the server's own one; `None`: the password is wrong.
    pub fn finish(&self, message: &str) -> Result<Option<String>, SqlError> {
        let (without_proof, proof) = message.rsplit_once(",p=").ok_or_else(|| malformed("no proof"))?;
        let mut fields = without_proof.split(',');
        let binding = fields.next().and_then(|field| field.strip_prefix("c="));
        let nonce = fields.next().and_then(|field| field.strip_prefix("r="));
        if binding != Some(&self.binding) {
            return Err(SqlError::new(INVALID_AUTHORIZATION_SPECIFICATION, "SCRAM channel binding check failed"));
        }
        if nonce != Some(&self.nonce) {
            return Err(malformed("another nonce"));
        }
        let proof: Option<Key> = STANDARD.decode(proof).ok().and_then(|proof| proof.try_into().ok());
        let mut client_key = proof.ok_or_else(|| malformed("an invalid proof"))?;
        let signed = format!("{},{},{without_proof}", self.client_first, self.server_first);
        let signature = sign(&self.verifier.stored_key, signed.as_bytes());
        client_key.iter_mut().zip(signature).for_each(|(byte, sign)| *byte ^= sign);
        if !bool::from(sha256(&client_key).ct_eq(&self.verifier.stored_key)) {
            return Ok(None);
        }
        let answer = sign(&self.verifier.server_key, signed.as_bytes());
        Ok(Some(format!("v={}", STANDARD.encode(answer))))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The exchange in section 3 of RFC 7677.
    fn published() -> ScramExchange {
        let salt = STANDARD.decode("W22ZaJ0SNY7soEsUEjb6gQ==").unwrap();
        let verifier = ScramVerifier::with_salt("pencil", salt, 4096);
        let nonce = "rOprNGfwEbeRWgbNEkqO%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0";
        ScramExchange {
            verifier,
            client_first: "n=user,r=rOprNGfwEbeRWgbNEkqO".to_owned(),
            server_first: format!("r={nonce},s=W22ZaJ0SNY7soEsUEjb6gQ==,i=4096"),
            nonce: nonce.to_owned(),
            binding: "biws".to_owned(),
        }
    }

    #[test]
    fn the_published_exchange_succeeds() {
        let exchange = published();
        let proof = "dHzbZapWIk4jUhN+Ute9ytag9zjfMHgsqmmiz7AndVQ=";
        let message = format!("c=biws,r={},p={proof}", exchange.nonce);
        let answer = exchange.finish(&message).unwrap();
        assert_eq!(answer.as_deref(), Some("v=6rriTRBi23WpRR/wtup+mMhUZUn/dB5nLTJRsjl95G4="));
        let wrong = format!("c=biws,r={},p={}", exchange.nonce, STANDARD.encode([7; KEY_BYTES]));
        assert_eq!(exchange.finish(&wrong).unwrap(), None);
        for broken in ["", "c=biws,r=x,p=", "c=eSws,r=x,p=aaaa", &message.replace("c=biws", "c=eSws")] {
            assert!(exchange.finish(broken).is_err(), "{broken}");
        }
    }

    #[test]
    fn a_verifier_is_stored_as_text() {
        let verifier = ScramVerifier::new("secret", ITERATIONS);
        assert_eq!(ScramVerifier::parse(&verifier.to_string()).as_ref(), Some(&verifier));
        assert_eq!(verifier_of(&verifier.to_string(), ITERATIONS).unwrap(), verifier, "a client may send a verifier");
        assert!(!format!("{verifier:?}").contains(&STANDARD.encode(verifier.stored_key)));
        assert_eq!(verifier_of("md50123456789abcdef0123456789abcdef", ITERATIONS).unwrap_err().sqlstate, "0A000");
        assert!(ScramVerifier::parse("SCRAM-SHA-256$0:a$b:c").is_none());
    }

    #[test]
    fn first_messages_are_checked() {
        let begin = |message: &str, certificate: Option<&[u8]>, can_bind| {
            ScramExchange::begin(ScramVerifier::new("x", ITERATIONS), message, certificate, can_bind)
                .map(|exchange| exchange.binding)
        };
        assert_eq!(begin("n,,n=,r=abc", None, true).unwrap(), "biws");
        assert!(begin("p=tls-server-end-point,,n=,r=abc", Some(b"hash"), true).is_ok());
        assert_eq!(begin("y,,n=,r=abc", None, true).unwrap_err().sqlstate, "28000");
        for broken in ["", "n", "n,,n=", "n,,n=,r=", "x,,n=,r=a", "p=tls-unique,,n=,r=a", "n,a=b,n=,r=a"] {
            assert!(begin(broken, None, false).is_err(), "{broken}");
        }
    }
}
