//! Logging in by SASL.

use aquifer_runtime::Random;
use aquifer_sasl::{ScramClient, ScramMechanism};
use bytes::Bytes;
use kafka_protocol::messages::{SaslAuthenticateRequest, SaslHandshakeRequest};
use kafka_protocol::protocol::StrBytes;

use crate::config::{Mechanism, SaslCredentials};
use crate::connection::Connection;
use crate::error::ClientError;

/// Logs in on a new connection.
pub(crate) async fn log_in(connection: &mut Connection, with: &SaslCredentials) -> Result<(), ClientError> {
    let name = with.mechanism.name();
    let request = SaslHandshakeRequest::default().with_mechanism(StrBytes::from_static_str(name));
    let answer = connection.call(&request).await?;
    if answer.error_code != 0 {
        let served: Vec<&str> = answer.mechanisms.iter().map(|name| &**name).collect();
        let reason = format!("sasl.mechanism is {name}, but the broker supports only {}", served.join(", "));
        return Err(refused(connection, with, reason));
    }
    match with.mechanism {
        Mechanism::Plain => {
            let message = format!("\0{}\0{}", with.user, with.password.reveal());
            say(connection, with, message).await.map(drop)
        }
        Mechanism::Scram(mechanism) => scram(connection, with, mechanism).await,
    }
}

async fn scram(
    connection: &mut Connection,
    with: &SaslCredentials,
    mechanism: ScramMechanism,
) -> Result<(), ClientError> {
    // A nonce need only be new, not secret.
    let nonce = Random::from_os().uuid().simple().to_string();
    let (client, first) = ScramClient::begin(mechanism, &with.user, &nonce);
    let reply = say(connection, with, first).await?;
    let address = connection.address().to_owned();
    let failed = |error| ClientError::login(&address, &with.user, &error);
    let (last, proof) = client.prove(&reply, with.password.reveal()).map_err(failed)?;
    let reply = say(connection, with, last).await?;
    proof.verify(&reply).map_err(failed)
}

async fn say(
    connection: &mut Connection,
    with: &SaslCredentials,
    message: String,
) -> Result<Bytes, ClientError> {
    let request = SaslAuthenticateRequest::default().with_auth_bytes(message.into());
    let answer = connection.call(&request).await?;
    if answer.error_code == 0 {
        return Ok(answer.auth_bytes);
    }
    let reason = answer.error_message.as_deref().unwrap_or("invalid credentials").to_owned();
    Err(refused(connection, with, reason))
}

fn refused(connection: &Connection, with: &SaslCredentials, reason: String) -> ClientError {
    ClientError::Login { address: connection.address().to_owned(), user: with.user.clone(), reason }
}
