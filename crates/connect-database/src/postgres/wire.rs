//! The protocol of a replication connection.
//!
//! The replication library's own connection accepts no verifier and limits messages to 128 MiB, so this file performs the login,
//! simple queries and the CopyBoth exchange. `postgres_protocol` encodes and parses the messages, and implements SCRAM.

use std::io;
use std::time::SystemTime;

use bytes::{Buf, Bytes, BytesMut};
use futures_util::FutureExt;
use milena_connect_api::support::lossy_text;
use milena_connect_api::{Error, Result};
use milena_security::tls::ClientStream;
use postgres_protocol::authentication::md5_hash;
use postgres_protocol::authentication::sasl::{ChannelBinding, SCRAM_SHA_256, ScramSha256};
use postgres_protocol::message::backend::{ErrorFields, ErrorResponseBody, Header, Message, NoticeResponseBody};
use postgres_protocol::message::frontend;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio_postgres::fallible_iterator::FallibleIterator;

use crate::capture::Gap;
use crate::endpoint::{Endpoint, TlsMode};
use crate::transport::{self, error};

/// The server builds no message above 1 GiB. The buffer grows only as bytes arrive.
const MAX_MESSAGE_BYTES: usize = (1 << 30) + 16;
const READ_BYTES: usize = 64 << 10;
/// `postgres_protocol` does not parse this message.
const COPY_BOTH_RESPONSE: u8 = b'W';
/// The errors that are permanent: a missing or invalid slot, a refused login, missing rights or
/// database, an invalid command or parameter, and an invalid server configuration.
const FATAL_STATES: &[&str] = &["55000", "42704", "28000", "28P01", "42501", "3D000", "42601", "22023", "F0000"];
/// The server does not name the table of a value in a `SQL_ASCII` database that it cannot send as UTF-8.
const INVALID_BYTE_SEQUENCE: &str = "22021";
const INVALID_TEXT_REMEDY: &str = "`pg_dump --encoding=UTF8 --file=/dev/null DATABASE` names the table; correct its row, stop capture, and \
    drop the replication slot, whose log still has that value; all tables then need a new snapshot, which `milena copy` takes by itself";
/// The server functions that report a missing publication: with an error before PostgreSQL 18, and since then only with a warning.
/// Unlike the messages, their names are not translated.
const PUBLICATION_LOOKUPS: &[&str] = &["get_publication_oid", "LoadPublications"];

pub(super) struct Connection {
    stream: ClientStream,
    received: BytesMut,
    /// Whether bytes have arrived since `take_activity`.
    is_active: bool,
}

impl Connection {
    /// Connects and logs in. The caller sets the deadline.
    pub(super) async fn open(endpoint: &Endpoint) -> Result<Self> {
        let mut connection = Self { stream: negotiate(endpoint).await?, received: BytesMut::new(), is_active: false };
        let (user, database) = (endpoint.user.as_str(), endpoint.database.as_ref().unwrap_or(&endpoint.user));
        let parameters = [("user", user), ("database", database), ("client_encoding", "UTF8"), ("replication", "database")];
        connection.send(|out| frontend::startup_message(parameters, out)).await?;
        connection.authenticate(endpoint).await?;
        connection.first_row().await?;
        Ok(connection)
    }

    /// Returns the first row of the result, with an empty string for null.
    pub(super) async fn query(&mut self, command: &str) -> Result<Vec<String>> {
        self.send(|out| frontend::query(command, out)).await?;
        self.first_row().await
    }

    /// Runs a `START_REPLICATION` command.
    pub(super) async fn start(&mut self, command: &str) -> Result<()> {
        self.send(|out| frontend::query(command, out)).await?;
        self.receive().await?.map_or(Ok(()), |_| Err(unexpected("START_REPLICATION")))
    }

    /// Returns the payload of the next CopyData message. It is cancel safe.
    pub(super) async fn next(&mut self) -> Result<Bytes> {
        match self.receive().await? {
            Some(Message::CopyData(body)) => Ok(body.into_bytes()),
            Some(Message::CopyDone | Message::CommandComplete(_)) => Err(Error::retriable("the server ended the replication stream")),
            _ => Err(unexpected("replication")),
        }
    }

    pub(super) fn take_activity(&mut self) -> bool {
        std::mem::take(&mut self.is_active)
    }

    /// Reports `lsn` as written, flushed and applied.
    pub(super) async fn confirm(&mut self, lsn: u64, wants_reply: bool) -> Result<()> {
        let (lsn, now) = (lsn.to_be_bytes(), pg_walstream::system_time_to_postgres_timestamp(SystemTime::now()).to_be_bytes());
        let update = [&b"r"[..], &lsn, &lsn, &lsn, &now, &[wants_reply.into()]].concat();
        self.send(|out| frontend::CopyData::new(&update[..]).map(|data| data.write(out))).await
    }

    async fn authenticate(&mut self, endpoint: &Endpoint) -> Result<()> {
        let (user, password) = (endpoint.user.as_bytes(), endpoint.password.as_bytes());
        match self.receive().await? {
            Some(Message::AuthenticationOk) => return Ok(()),
            Some(Message::AuthenticationCleartextPassword) => self.send(|out| frontend::password_message(password, out)).await?,
            Some(Message::AuthenticationMd5Password(body)) => {
                self.send(|out| frontend::password_message(md5_hash(user, password, body.salt()).as_bytes(), out)).await?;
            }
            Some(Message::AuthenticationSasl(body)) if body.mechanisms().any(|name| Ok(name == SCRAM_SHA_256)).map_err(error)? => {
                self.scram(password).await?;
            }
            _ => return Err(Error::failed("the server requires an authentication method other than SCRAM-SHA-256, MD5 or password")),
        }
        matches!(self.receive().await?, Some(Message::AuthenticationOk)).then_some(()).ok_or_else(|| unexpected("the login"))
    }

    /// There is no channel binding, which the server could decline anyway. The modes that verify its certificate identify it.
    async fn scram(&mut self, password: &[u8]) -> Result<()> {
        let failed = |error| Error::failed(error).context("SCRAM authentication failed");
        let mut scram = ScramSha256::new(password, ChannelBinding::unsupported());
        self.send(|out| frontend::sasl_initial_response(SCRAM_SHA_256, scram.message(), out)).await?;
        let Some(Message::AuthenticationSaslContinue(challenge)) = self.receive().await? else { return Err(unexpected("the login")) };
        scram.update(challenge.data()).map_err(failed)?;
        self.send(|out| frontend::sasl_response(scram.message(), out)).await?;
        let Some(Message::AuthenticationSaslFinal(proof)) = self.receive().await? else { return Err(unexpected("the login")) };
        scram.finish(proof.data()).map_err(failed)
    }

    /// Reads until the server is ready for the next query.
    async fn first_row(&mut self) -> Result<Vec<String>> {
        let mut first = None;
        loop {
            match self.receive().await?.ok_or_else(|| unexpected("a query"))? {
                Message::ReadyForQuery(_) => return Ok(first.unwrap_or_default()),
                Message::DataRow(row) if first.is_none() => {
                    let values = row.ranges().map(|range| Ok(lossy_text(&row.buffer()[range.unwrap_or_default()])));
                    first = Some(values.collect().map_err(error)?);
                }
                _ => {}
            }
        }
    }

    async fn send(&mut self, encode: impl FnOnce(&mut BytesMut) -> io::Result<()>) -> Result<()> {
        let mut message = BytesMut::new();
        encode(&mut message).map_err(Error::failed)?;
        self.stream.write_all(&message).await.map_err(error)?;
        self.stream.flush().await.map_err(error)
    }

    /// Skips the messages that may arrive at any time. `None` stands for CopyBothResponse.
    async fn receive(&mut self) -> Result<Option<Message>> {
        loop {
            let header = Header::parse(&self.received).map_err(error)?;
            let size = header.map_or(0, |header| header.len().unsigned_abs() as usize + 1);
            if size > MAX_MESSAGE_BYTES {
                return Err(Error::retriable(format_args!("a message of {size} bytes exceeds the limit of {MAX_MESSAGE_BYTES}")));
            }
            if header.is_none() || self.received.len() < size {
                self.received.reserve(READ_BYTES);
                if self.stream.read_buf(&mut self.received).await.map_err(error)? == 0 {
                    return Err(Error::retriable("the server closed the replication connection"));
                }
                self.is_active = true;
                continue;
            }
            if header.is_some_and(|header| header.tag() == COPY_BOTH_RESPONSE) {
                self.received.advance(size);
                return Ok(None);
            }
            let message = Message::parse(&mut self.received).map_err(error)?;
            if size > 16 * READ_BYTES {
                // The large buffer is freed with the message.
                self.received = BytesMut::from(&self.received[..]);
            }
            match message {
                None | Some(Message::ParameterStatus(_)) => {}
                Some(Message::NoticeResponse(body)) => on_notice(&body)?,
                Some(Message::ErrorResponse(body)) => return Err(reported(&body)),
                Some(message) => return Ok(Some(message)),
            }
        }
    }
}

impl Drop for Connection {
    /// Sends Terminate if the socket has space for it, so that the server does not log a lost connection.
    fn drop(&mut self) {
        let terminate = self.send(|out| {
            frontend::terminate(out);
            Ok(())
        });
        drop(terminate.now_or_never());
    }
}

/// The handshake gets the bare socket, so that no buffer can carry earlier bytes into the encrypted session.
async fn negotiate(endpoint: &Endpoint) -> Result<ClientStream> {
    let (mut stream, mut request) = (transport::connect(endpoint).await.map_err(error)?, BytesMut::new());
    if endpoint.tls == TlsMode::Disable {
        return Ok(ClientStream::Plain(stream));
    }
    frontend::ssl_request(&mut request);
    stream.write_all(&request).await.map_err(error)?;
    match stream.read_u8().await.map_err(error)? {
        b'S' => {}
        b'N' if endpoint.tls == TlsMode::Prefer => return Ok(ClientStream::Plain(stream)),
        b'N' => return Err(transport::no_tls()),
        other => return Err(Error::retriable(format_args!("unexpected response {other:#04x} to the request for TLS"))),
    }
    transport::encrypt(stream, endpoint).await
}

/// After the warning about a missing publication, the server omits changes, and its keepalives would move the offset past them.
fn on_notice(body: &NoticeResponseBody) -> Result<()> {
    let field = |tag| find_field(body.fields(), tag).unwrap_or_default();
    if PUBLICATION_LOOKUPS.contains(&field(b'R').as_str()) {
        return Err(missing_publication(&field(b'M')));
    }
    if field(b'V') == "WARNING" {
        tracing::warn!(code = ?field(b'C'), text = ?field(b'M'), detail = ?field(b'D'), "database_warning");
    }
    Ok(())
}

fn missing_publication(message: &str) -> Error {
    Gap(format!("the publication was missing when a change was logged ({message}), so its replication slot is unusable; drop the slot"))
        .into()
}

fn find_field(mut fields: ErrorFields<'_>, tag: u8) -> Option<String> {
    fields.find(|field| Ok(field.type_() == tag)).ok().flatten().map(|field| lossy_text(field.value_bytes()))
}

fn reported(body: &ErrorResponseBody) -> Error {
    let field = |tag| find_field(body.fields(), tag);
    if field(b'R').is_some_and(|routine| PUBLICATION_LOOKUPS.contains(&routine.as_str())) {
        return missing_publication(&field(b'M').unwrap_or_default());
    }
    let (code, detail) = (field(b'C').unwrap_or_default(), field(b'D').map(|detail| format!(": {detail}")).unwrap_or_default());
    let message = format!("{}{detail} (SQLSTATE {code})", field(b'M').unwrap_or_default());
    if code == INVALID_BYTE_SEQUENCE {
        return Error::retriable(format_args!("{message}; {INVALID_TEXT_REMEDY}"));
    }
    if FATAL_STATES.contains(&code.as_str()) { Error::failed(message) } else { Error::retriable(message) }
}

fn unexpected(phase: &str) -> Error {
    Error::retriable(format_args!("unexpected message from the server during {phase}"))
}

#[cfg(test)]
mod tests;
