//! An empty stand-in for `chrono-tz` 0.8, which `display-more` declares but does not use. The real one adds ten packages to every build.
//!
//! The S3 sink uses the real `chrono-tz` 0.10. Remove this crate when `display-more` drops the dependency.
