//! The Connect runtime, its built-in connectors, and mirroring.
