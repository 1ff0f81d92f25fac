//! The error of a Kerberos login.

/// Why a Kerberos login failed. A server logs the message and does not send it to the client.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{reason}")]
pub struct KerberosError {
    pub(super) reason: String,
    pub(super) is_transient: bool,
}

impl KerberosError {
    /// Whether a later attempt may succeed without a change of configuration, as when the KDC is unreachable.
    pub fn is_transient(&self) -> bool {
        self.is_transient
    }
}

#[cfg(all(feature = "kerberos", unix))]
impl KerberosError {
    pub(super) fn new(reason: impl std::fmt::Display) -> Self {
        Self { reason: reason.to_string(), is_transient: false }
    }

    /// A failed library call, of which `action` is the purpose.
    pub(super) fn of(action: impl std::fmt::Display, status: &super::library::Status) -> Self {
        Self { reason: format!("{action}: {status}"), is_transient: status.is_outage() }
    }
}
