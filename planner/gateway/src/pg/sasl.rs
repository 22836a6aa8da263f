//! The login of a client by SCRAM-SHA-256.

use bytes::Bytes;
use meridian_planner_base::error::SqlError;
use meridian_planner_base::password::{ScramExchange, ScramVerifier};
use pgwire::messages::startup::Authentication;

use super::backend;
use super::failure::{ConnectionEnd, violation};
use super::frontend::utf8;
use super::wire::ClientSocket;

const PLAIN: &str = "SCRAM-SHA-256";
/// The same with channel binding, which rules out a man in the middle.
const BOUND: &str = "SCRAM-SHA-256-PLUS";
/// Longest message of a client that is not logged in.
const MESSAGE_BYTES_MAX: usize = 10_000;

/// Answers whether the client knows the password. The proof is checked once `admission` has resolved.
pub async fn login(
    wire: &mut ClientSocket,
    verifier: ScramVerifier,
    admission: impl Future<Output = Result<(), SqlError>>,
) -> Result<bool, ConnectionEnd> {
    let binding = wire.tls().map(|tls| tls.binding().to_vec());
    let mut mechanisms = vec![PLAIN.to_owned()];
    if binding.is_some() {
        mechanisms.insert(0, BOUND.to_owned());
    }
    backend::authentication(wire.output(), Authentication::SASL(mechanisms));
    let message = answer(wire).await?;
    let (mechanism, first) = split_first(&message).map_err(ConnectionEnd::Fatal)?;
    let chosen = match mechanism {
        PLAIN => None,
        BOUND if binding.is_some() => binding.as_deref(),
        _ => return Err(ConnectionEnd::Fatal(violation("client selected an invalid SASL authentication mechanism"))),
    };
    let exchange = ScramExchange::begin(verifier, first, chosen, binding.is_some()).map_err(ConnectionEnd::Fatal)?;
    let server_first = Bytes::copy_from_slice(exchange.server_first().as_bytes());
    backend::authentication(wire.output(), Authentication::SASLContinue(server_first));
    let message = answer(wire).await?;
    admission.await.map_err(ConnectionEnd::Fatal)?;
    let proof = utf8(&message).map_err(ConnectionEnd::Fatal)?;
    let Some(answer) = exchange.finish(proof).map_err(ConnectionEnd::Fatal)? else { return Ok(false) };
    backend::authentication(wire.output(), Authentication::SASLFinal(answer.into()));
    Ok(true)
}

/// Reads the body of a client's SASL message.
async fn answer(wire: &mut ClientSocket) -> Result<Bytes, ConnectionEnd> {
    let head = wire.take_exact(5).await?;
    let length = head[1..].iter().fold(0, |length, byte| length << 8 | usize::from(*byte));
    if head[0] != b'p' || !(4..=MESSAGE_BYTES_MAX).contains(&length) {
        return Err(ConnectionEnd::Fatal(violation("expected SASL response")));
    }
    wire.take_exact(length - 4).await
}

/// The first message names its mechanism, and has its own length.
fn split_first(message: &Bytes) -> Result<(&str, &str), SqlError> {
    let invalid = || violation("invalid SASL response");
    let end = memchr::memchr(0, message).ok_or_else(invalid)?;
    let (_, first) = message[end + 1..].split_at_checked(4).ok_or_else(invalid)?;
    Ok((utf8(&message[..end])?, utf8(first)?))
}
