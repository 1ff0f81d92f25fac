//! The port of a service, which is bound before the service's cluster and runtime exist.

use std::net::{Ipv4Addr, SocketAddr, TcpListener};

/// Why a service cannot start.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum StartError {
    #[error("{option}: {reason}")]
    Option { option: String, reason: String },
    #[error(transparent)]
    Client(#[from] milena_client::Error),
    #[error("cannot listen on {address}: {source}")]
    Listen { address: String, source: std::io::Error },
}

/// A bound socket that accepts no connections yet.
pub struct Port {
    socket: TcpListener,
    address: SocketAddr,
}

impl Port {
    /// `listen` has the form `host:port`.
    pub fn bind(listen: &str) -> Result<Self, StartError> {
        let failed = |source| StartError::Listen { address: listen.to_owned(), source };
        let socket = TcpListener::bind(listen).map_err(failed)?;
        socket.set_nonblocking(true).map_err(failed)?;
        let address = socket.local_addr().map_err(failed)?;
        Ok(Self { socket, address })
    }

    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Whether other machines may be able to connect.
    pub fn is_exposed(&self) -> bool {
        !self.address.ip().is_loopback()
    }

    /// The URL for clients on this machine.
    pub fn local_url(&self, scheme: &str) -> String {
        let mut address = self.address;
        if address.ip().is_unspecified() {
            address.set_ip(Ipv4Addr::LOCALHOST.into());
        }
        format!("{scheme}://{address}")
    }

    /// Registers the socket with the current runtime.
    pub fn into_listener(self) -> Result<tokio::net::TcpListener, StartError> {
        tokio::net::TcpListener::from_std(self.socket).map_err(|source| StartError::Listen { address: self.address.to_string(), source })
    }
}
