//! TLS and SASL for the broker and the client.
