//! Checks that a name has led to the intended node, before any login or request. The name's last address may be another node's by now.
//!
//! It uses version 5 of ApiVersions (KIP-1242), which every listener serves before the login.

use std::io;

use bytes::BytesMut;
use milena_engine::types::BrokerId;
use milena_protocol::api::{ApiKey, request_header_version};
use milena_protocol::messages::api_versions_request::ApiVersionsRequest;
use milena_protocol::messages::request_header::RequestHeader;
use milena_protocol::{Cursor, Encoder, ErrorCode};

use super::{Peer, read_frame};
use crate::runtime::transport::Transport;

const VERSION: i16 = 5;

/// The node that a connection is meant for.
#[derive(Debug, Clone)]
pub(super) struct Identity {
    pub(super) cluster_id: String,
    pub(super) node: BrokerId,
}

impl Identity {
    /// Errors: the other end says that it is another node, or the connection fails. A release that does not know the version passes.
    pub(super) async fn check(&self, peer: &Peer, stream: &mut Transport) -> io::Result<()> {
        stream.write_all(&self.request(peer).map_err(io::Error::other)?).await?;
        let mut response = BytesMut::new();
        read_frame(stream, &mut response).await.map_err(super::PeerError::into_io)?;
        // In every version, the correlation ID is followed by the error code.
        let mut cursor = Cursor::new(&response);
        cursor.i32();
        if cursor.i16() != ErrorCode::RebootstrapRequired.code() {
            return Ok(());
        }
        let Self { cluster_id, node } = self;
        Err(io::Error::other(format!(
            "{} leads to {}, which is not node {node} of cluster {cluster_id}",
            peer.address.host,
            stream.stream.peer_addr()?
        )))
    }

    fn request(&self, peer: &Peer) -> Result<Vec<u8>, milena_protocol::EncodeError> {
        let header = RequestHeader {
            request_api_key: ApiKey::ApiVersions.code(),
            request_api_version: VERSION,
            client_id: Some(peer.client_id.clone()),
            ..RequestHeader::default()
        };
        let request = ApiVersionsRequest {
            client_software_name: "milena".to_owned(),
            client_software_version: env!("CARGO_PKG_VERSION").to_owned(),
            cluster_id: Some(self.cluster_id.clone()),
            node_id: self.node.get(),
            ..ApiVersionsRequest::default()
        };
        let mut out = Encoder::new();
        header.encode(&mut out, request_header_version(ApiKey::ApiVersions, VERSION))?;
        request.encode(&mut out, VERSION)?;
        Ok([&i32::try_from(out.buf.len()).unwrap_or(i32::MAX).to_be_bytes(), &out.buf[..]].concat())
    }
}
