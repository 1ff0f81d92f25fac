//! The requests of a SASL login or re-authentication, without I/O.
#![expect(missing_docs, reason = "this file predates the lint")]

use std::time::Duration;

use bytes::Bytes;
use milena_protocol::messages::sasl_authenticate_request::SaslAuthenticateRequest;
use milena_protocol::messages::sasl_handshake_request::SaslHandshakeRequest;
use milena_protocol::{Encoder, ErrorCode};
use milena_security::kerberos::{ClientExchange, KerberosError};
use milena_security::sasl::{Exchange, Mechanism, SaslError};

use super::{Header, Request, ResponseError, decode_response, encode_request};

/// Version 0 would switch the connection to frames without headers.
const HANDSHAKE_VERSION: i16 = 1;

/// One login. Its requests are sent one at a time, all with the correlation id [`Login::CORRELATION_ID`].
#[derive(Debug)]
pub struct Login {
    exchange: AnyExchange,
    header: Header,
    has_mechanism: bool,
}

#[derive(Debug)]
enum AnyExchange {
    Sasl(Exchange),
    Kerberos(ClientExchange),
}

/// What to do after a response.
pub enum LoginStep {
    /// Send this frame, which includes its size.
    Send(Vec<u8>),
    /// The connection is authenticated. If the session has a lifetime, log in again before a request that follows `renew_after`.
    Done { renew_after: Option<Duration> },
}

/// Why a login failed. The connection cannot be used afterwards.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum LoginError {
    #[error("the listener does not offer the SASL mechanism {mechanism}, but {}", .offered.join(", "))]
    Mechanism { mechanism: Mechanism, offered: Vec<String> },
    #[error("the listener does not use SASL; check security.protocol")]
    NoSasl,
    #[error("{message}")]
    Refused { code: i16, message: String },
    #[error(transparent)]
    Sasl(#[from] SaslError),
    #[error(transparent)]
    Response(#[from] ResponseError),
    /// The server's Kerberos messages are not acceptable.
    #[error(transparent)]
    Kerberos(#[from] KerberosError),
}

impl Login {
    /// The newest version of SaslAuthenticate.
    pub const HIGHEST_VERSION: i16 = SaslAuthenticateRequest::HIGHEST;
    pub const CORRELATION_ID: i32 = i32::MAX;

    /// Also returns the first frame to send. `version` is that of SaslAuthenticate.
    pub fn new(exchange: Exchange, client_id: Bytes, version: i16) -> (Self, Vec<u8>) {
        Self::begin(AnyExchange::Sasl(exchange), client_id, version)
    }

    /// As [`Login::new`], for GSSAPI.
    pub fn with_kerberos(exchange: ClientExchange, client_id: Bytes, version: i16) -> (Self, Vec<u8>) {
        Self::begin(AnyExchange::Kerberos(exchange), client_id, version)
    }

    fn begin(exchange: AnyExchange, client_id: Bytes, version: i16) -> (Self, Vec<u8>) {
        let header = Header { version: version.clamp(0, Self::HIGHEST_VERSION), correlation_id: Self::CORRELATION_ID, client_id };
        let login = Self { exchange, header, has_mechanism: false };
        let request = SaslHandshakeRequest { mechanism: login.mechanism().name().to_owned() };
        let frame = encode(&login.handshake_header(), &request);
        (login, frame)
    }

    /// Takes the response to the last frame, without its size.
    pub fn on_response(&mut self, frame: &Bytes) -> Result<LoginStep, LoginError> {
        if !self.has_mechanism {
            let response = decode_response::<SaslHandshakeRequest>(frame, &self.handshake_header())?;
            match ErrorCode::from_i16(response.error_code) {
                Some(ErrorCode::UnsupportedSaslMechanism) => {
                    return Err(LoginError::Mechanism { mechanism: self.mechanism(), offered: response.mechanisms });
                }
                Some(ErrorCode::IllegalSaslState) => return Err(LoginError::NoSasl),
                _ => check(response.error_code, None)?,
            }
            self.has_mechanism = true;
            return Ok(self.send(match &self.exchange {
                AnyExchange::Sasl(exchange) => exchange.first_message().to_vec(),
                AnyExchange::Kerberos(exchange) => exchange.first_message().to_vec(),
            }));
        }
        let response = decode_response::<SaslAuthenticateRequest>(frame, &self.header)?;
        if response.error_code == ErrorCode::SaslAuthenticationFailed.code() {
            match &self.exchange {
                AnyExchange::Sasl(exchange) => exchange.on_refusal(),
                AnyExchange::Kerberos(exchange) => exchange.on_refusal(),
            }
        }
        check(response.error_code, response.error_message)?;
        let lifetime = u64::try_from(response.session_lifetime_ms).ok().filter(|ms| *ms > 0).map(Duration::from_millis);
        let next = match &mut self.exchange {
            AnyExchange::Sasl(exchange) => exchange.step(&response.auth_bytes)?,
            AnyExchange::Kerberos(exchange) => exchange.step(&response.auth_bytes)?,
        };
        Ok(match next {
            Some(message) => self.send(message),
            // After OAUTHBEARER's default of 80 %, so that the next login has a new token.
            None => LoginStep::Done { renew_after: lifetime.map(|lifetime| lifetime / 100 * 85) },
        })
    }

    /// Whether the server has refused an OAuth token that worked before. The next login gets a new one.
    pub(crate) fn has_withdrawn_token(&self) -> bool {
        matches!(&self.exchange, AnyExchange::Sasl(exchange) if exchange.has_withdrawn_token())
    }

    fn mechanism(&self) -> Mechanism {
        match &self.exchange {
            AnyExchange::Sasl(exchange) => exchange.mechanism(),
            AnyExchange::Kerberos(_) => Mechanism::Gssapi,
        }
    }

    fn send(&self, message: Vec<u8>) -> LoginStep {
        LoginStep::Send(encode(&self.header, &SaslAuthenticateRequest { auth_bytes: message.into(), ..Default::default() }))
    }

    fn handshake_header(&self) -> Header {
        Header { version: HANDSHAKE_VERSION, ..self.header.clone() }
    }
}

fn check(code: i16, message: Option<String>) -> Result<(), LoginError> {
    let fallback = || ErrorCode::from_i16(code).map_or_else(|| format!("error code {code}"), |known| known.meaning().to_owned());
    if code == 0 {
        Ok(())
    } else {
        Err(LoginError::Refused { code, message: message.filter(|text| !text.is_empty()).unwrap_or_else(fallback) })
    }
}

fn encode<R: Request>(header: &Header, request: &R) -> Vec<u8> {
    let mut out = Encoder::new();
    encode_request(&mut out, header, request).expect("the version exists, and the client id has been sent before or is the broker's own");
    out.buf
}
