//! `milena copy` without a broker or a database.
#![expect(clippy::disallowed_types, reason = "the test holds a port for another process")]

use std::net::TcpListener;

use super::{isolated, text};

#[test]
fn the_printed_configuration_has_the_port_of_pgport() {
    // It accepts no connection, so no broker answers.
    let silent = TcpListener::bind("127.0.0.1:0").unwrap();
    let broker = silent.local_addr().unwrap().to_string();
    let mut command = isolated(env!("CARGO_BIN_EXE_milena"));
    command.args(["copy", "-b", &broker, "--print-config", "postgresql://app@127.0.0.1/shop", "postgresql://app@127.0.0.1/copy"]);
    let output = command.env("PGPORT", "6543").env("PGPASSWORD", "secret").output().unwrap();
    assert_eq!((output.status.code(), text(&output.stderr)), (Some(0), String::new()));
    let printed = text(&output.stdout);
    assert!(printed.contains(r#""database.port": "6543""#) && printed.contains("127.0.0.1:6543/copy"), "{printed}");
}
