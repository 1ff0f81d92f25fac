//! Servers that are absent, stall, close, or do not speak the Kafka protocol.

use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};

use super::{Broker, Ended, MILENA, command, run, wait};

/// A server that reads a request, responds with `response`, and then closes the connection or keeps it open.
fn server(response: &'static [u8], close: bool) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap().to_string();
    std::thread::spawn(move || {
        let mut open = Vec::new();
        for mut stream in listener.incoming().flatten() {
            let _ = stream.read(&mut [0; 512]).and_then(|_| stream.write_all(response));
            open.extend((!close).then_some(stream));
        }
    });
    address
}

/// An address that refuses connections: the local end of a connection, which no other program can bind while it is open.
fn refusing() -> (String, impl Sized) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let stream = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
    (stream.local_addr().unwrap().to_string(), (listener, stream))
}

fn impatient(line: &str, address: &str) -> Ended {
    let directory = tempfile::tempdir().unwrap();
    std::fs::write(directory.path().join("quick"), "request.timeout.ms=400\ndefault.api.timeout.ms=600\n").unwrap();
    run(command(MILENA, &format!("{line} --bootstrap-server {address} --command-config quick")).current_dir(&directory), b"line\n")
}

#[test]
fn each_kind_of_bad_server_is_named() {
    let (dead, _reserved) = refusing();
    let servers = [
        (dead, "cannot connect"),
        (server(b"", false), "no response within"),
        (server(b"", true), "closed the connection"),
        (server(b"\0\0\0\x40\0\0\0\x01", true), "closed the connection"),
        (server(b"\0\0\0\x40\0\0\0\x01", false), "no response within"),
        (server(b"\x7f\xff\xff\xff", false), "announces 2147483647 bytes"),
        (server(b"\xff\xff\xff\xff", false), "not in the Kafka protocol"),
        (server(b"\0\0\0\x0a\0\0\0\x01\0\0\x7f\xff\xff\xff", false), "not in the Kafka protocol"),
        (server(b"HTTP/1.1 400 Bad Request\r\n\r\n", true), "speaks HTTP"),
        (server(b"\x15\x03\x03\0\x02\x02\x50", true), "expects TLS"),
    ];
    std::thread::scope(|scope| {
        for (address, reason) in &servers {
            scope.spawn(move || {
                for tool in ["topics --list", "produce --topic t", "consume --topic t"] {
                    impatient(tool, address).failed(1, reason);
                }
                // Under Kafka's name some of these are retried, until the API timeout.
                impatient("kafka-topics --list", address).failed(1, reason);
                let doctor = run(&mut command(MILENA, &format!("doctor --timeout 400 --bootstrap-server {address}")), b"");
                doctor.failed(1, "1 check failed");
                assert!(doctor.stdout.lines().any(|line| line.contains("FAILED") && line.contains(reason)), "{}", doctor.stdout);
            });
        }
    });
}

#[test]
fn one_live_bootstrap_server_is_enough() {
    let (broker, (dead, _reserved)) = (Broker::start(), refusing());
    let addresses = format!("{dead},{},{}", server(b"", false), broker.address);
    assert_eq!(run(&mut command(MILENA, &format!("topics --list --bootstrap-server {addresses}")), b"").succeeded().stdout, "t\n");
}

#[test]
fn doctor_finds_a_wrong_advertised_address() {
    Broker::start().tool("doctor").succeeded();
    let (dead, _reserved) = refusing();
    let line = format!("server --override advertised.listeners=PLAINTEXT://{dead}");
    let doctor = Broker::start_with(tempfile::tempdir().unwrap(), MILENA.into(), &line).tool("doctor --output json");
    doctor.failed(1, "1 check failed");
    let checks = doctor.json();
    let failed = checks.as_array().unwrap().last().unwrap();
    assert!(failed["subject"].as_str().unwrap().ends_with(&dead) && failed["step"] == "connect", "{failed}");
    assert!(failed["fix"].as_str().unwrap().contains("advertised.listeners"));
}

#[test]
fn losing_the_broker_fails_the_producer_and_the_consumer() {
    let mut broker = Broker::start();
    let timeouts = "--command-property delivery.timeout.ms=3000 --command-property request.timeout.ms=2000";
    let mut producer = broker.command(&format!("produce --topic t {timeouts}")).spawn().unwrap();
    let mut consumer = broker.command("consume --topic t --partition 0 --offset 0 --timeout-ms 3000").spawn().unwrap();
    let (mut input, mut output) = (producer.stdin.take().unwrap(), consumer.stdout.take().unwrap());
    input.write_all(b"a\n").unwrap();
    output.read_exact(&mut [0; 2]).unwrap();

    broker.process.kill().unwrap();
    broker.process.wait().unwrap();
    input.write_all(b"b\n").unwrap();
    // The producer's input stays open: it must fail without waiting for more.
    wait(producer).failed(1, "was not delivered");
    wait(consumer).failed(1, "records may be missing");
}
