//! Serves the console's routes over HTTP or HTTPS.

use axum::Router;
use milena_http::server::{CloseReason, Event, Mode, Server, Tls, TowerToHyperService};
use tokio::net::TcpListener;

pub(crate) async fn accept(socket: TcpListener, tls: Option<Tls>, routes: Router) {
    Server::new(Mode::Persistent, log).tls(tls).serve(socket, TowerToHyperService::new(routes)).await;
}

fn log(event: Event) {
    match event {
        Event::AcceptFailed(error) => tracing::warn!(%error, "console_accept_failed"),
        Event::Closed { peer, reason: reason @ (CloseReason::HandshakeFailed(_) | CloseReason::HandshakeTimedOut) } => {
            tracing::debug!(%peer, error = %reason, "console_handshake_failed");
        }
        Event::Closed { peer, reason } => tracing::debug!(%peer, error = %reason, "console_connection_failed"),
    }
}
