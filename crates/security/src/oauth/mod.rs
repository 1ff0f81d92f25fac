//! OAuth 2.0 for SASL/OAUTHBEARER (KIP-768): obtains access tokens, and validates them against the issuer's key set.
//!
//! Nothing runs in the background. Keys and tokens are fetched by the login that needs them, and those calls block.

mod assertion;
mod endpoint;
mod error;
mod jwt;
mod redirect;
mod source;
#[cfg(test)]
mod tests;
mod validator;

pub use self::error::FetchError;
pub(crate) use self::source::TokenSource;
pub use self::validator::{Subject, TokenError, Validator};
