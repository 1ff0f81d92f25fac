//! A `server.properties`: any text is read or refused with reasons.

use milena_config::BrokerConfig;
use milena_config::properties::Properties;
use milena_config::sources::Sources;

/// The bytes of the file.
pub fn config_file(input: &[u8]) {
    let sources = Sources { file: Some(input), ..Sources::default() };
    if let Err(error) = sources.load(|_| None, &mut Vec::new()) {
        assert!(!error.to_string().is_empty(), "a refusal says why");
    }
    let Ok(properties) = Properties::parse(input) else { return };
    match BrokerConfig::load(&properties) {
        Ok(_loaded) => {}
        Err(faults) => assert!(!faults.to_string().is_empty(), "a refusal says why"),
    }
}
