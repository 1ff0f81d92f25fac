use std::net::IpAddr;
use std::sync::Arc;

use milena_os::Os;
use milena_os::net::{ListenOptions, Listener, MemoryNet, Net};

use super::*;

const HOST: &str = "node.example.test";
const PORT: u16 = 9092;
const SLOW: Duration = Duration::from_secs(5);

fn ip(last: u8) -> IpAddr {
    IpAddr::from([192, 0, 2, last])
}

/// The dialing node has the address that ends in 100.
struct World {
    net: Arc<MemoryNet>,
    resolver: Resolver,
}

impl World {
    fn new(addresses: &[u8]) -> Self {
        let net = MemoryNet::new(0);
        let os = Os { net: Net::Memory(net.host(ip(100))), ..Os::simulated(1) };
        let (advanced, clock) = (Arc::clone(&net), os.clock.clone());
        tokio::spawn(async move {
            loop {
                advanced.advance(clock.monotonic());
                clock.sleep(Duration::from_millis(10)).await;
            }
        });
        let world = Self { net, resolver: Resolver::new(os) };
        world.name(addresses);
        world
    }

    fn name(&self, addresses: &[u8]) {
        self.net.name_addresses(HOST, &addresses.iter().copied().map(ip).collect::<Vec<_>>());
    }

    fn listen(&self, last: u8) -> Listener {
        Net::Memory(self.net.host(ip(last))).bind(SocketAddr::new(ip(last), PORT), ListenOptions::default()).unwrap()
    }

    async fn sleep(&self, duration: Duration) {
        self.resolver.os().clock.sleep(duration).await;
    }

    /// The address that was reached or the error, and the milliseconds that the dial took, rounded down to a multiple of 50.
    async fn dial(&self, last_addresses: LastAddresses) -> (Result<IpAddr, String>, u128) {
        let (clock, timeout) = (&self.resolver.os().clock, Duration::from_secs(2));
        let began = clock.monotonic();
        let address = Address { host: HOST.to_owned(), port: PORT };
        let dialed = clock.timeout(timeout, dial(&self.resolver, &address, last_addresses, async |stream| stream.peer_addr())).await;
        let dialed = dialed.unwrap_or_else(|| Err(self.resolver.timed_out(HOST, timeout)));
        (dialed.map(|peer| peer.ip()).map_err(|error| error.to_string()), clock.monotonic().saturating_sub(began).as_millis() / 50 * 50)
    }
}

#[tokio::test(start_paused = true)]
async fn a_lookup_outlives_its_dial_and_is_named_in_the_error() {
    let world = World::new(&[1]);
    let _listener = world.listen(1);
    world.net.delay_lookups(ip(100), SLOW);
    let slow = |ms| Err(format!("the DNS lookup of {HOST} has not finished after {ms} ms"));
    assert_eq!(world.dial(LastAddresses::AtOnce).await, (slow(2000), 2000));
    assert_eq!(world.dial(LastAddresses::AtOnce).await, (slow(4000), 2000));
    assert_eq!(world.dial(LastAddresses::AtOnce).await, (Ok(ip(1)), 1000));
    assert_eq!(world.net.lookup_count(), 1);
    assert_eq!(world.dial(LastAddresses::AtOnce).await, (Ok(ip(1)), 0));
    assert_eq!(world.dial(LastAddresses::AsFallback).await, (Ok(ip(1)), 250));
    assert_eq!(world.dial(LastAddresses::AsFallback).await, (Ok(ip(1)), 0), "the same lookup is not awaited twice");
}

#[tokio::test(start_paused = true)]
async fn a_failed_lookup_keeps_the_last_addresses() {
    let world = World::new(&[1]);
    let listener = world.listen(1);
    world.net.fail_lookups(ip(100));
    let failed = format!("the DNS lookup of {HOST} has failed: no name server responds");
    assert_eq!(world.dial(LastAddresses::AtOnce).await, (Err(failed.clone()), 0));
    world.net.heal();
    assert_eq!(world.dial(LastAddresses::AtOnce).await, (Ok(ip(1)), 0));
    world.net.fail_lookups(ip(100));
    assert_eq!(world.dial(LastAddresses::AsFallback).await, (Ok(ip(1)), 0));
    drop(listener);
    let refused = format!("192.0.2.1: connection refused; the address may be outdated, because {failed}");
    assert_eq!(world.dial(LastAddresses::AtOnce).await, (Err(refused), 0));
}

/// Each of three addresses accepts, refuses or drops connections.
#[tokio::test(start_paused = true)]
async fn only_a_silent_address_delays_the_next_one_and_only_once() {
    for case in 0..27 {
        let kinds = [case % 3, case / 3 % 3, case / 9].map(|kind| ["accepts", "refuses", "drops"][kind]);
        let world = World::new(&[1, 2, 3]);
        let having = |wanted| (1..).zip(kinds).filter(move |(_, kind)| *kind == wanted).map(|(last, _)| last);
        let _listeners: Vec<Listener> = having("accepts").map(|last| world.listen(last)).collect();
        having("drops").for_each(|last| world.net.drop_new_connections(ip(100), ip(last)));
        let (dialed, ms) = world.dial(LastAddresses::AtOnce).await;
        match having("accepts").next() {
            Some(first) => {
                assert_eq!((dialed, ms), (Ok(ip(first)), 250 * having("drops").filter(|last| *last < first).count() as u128), "{kinds:?}");
                assert_eq!(world.dial(LastAddresses::AsFallback).await, (Ok(ip(first)), 0), "{kinds:?}");
            }
            None if kinds.contains(&"drops") => {
                assert_eq!(dialed.unwrap_err(), "no response within 2000 ms from 192.0.2.1 or 192.0.2.2 or 192.0.2.3", "{kinds:?}");
            }
            None => assert_eq!((dialed, ms), (Err("192.0.2.3: connection refused".to_owned()), 0)),
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_new_address_takes_effect_in_the_same_dial() {
    for is_old_one_silent in [false, true] {
        let world = World::new(&[1]);
        let old = world.listen(1);
        assert_eq!(world.dial(LastAddresses::AtOnce).await, (Ok(ip(1)), 0));
        drop(old);
        if is_old_one_silent {
            world.net.take_down(ip(1));
        }
        let _new = world.listen(2);
        world.name(&[2]);
        assert_eq!(world.dial(LastAddresses::AtOnce).await, (Ok(ip(2)), 0));
    }
}

#[tokio::test(start_paused = true)]
async fn a_dial_that_hangs_finds_a_node_that_has_moved_or_restarted() {
    for (before, after) in [(&[1][..], &[2][..]), (&[1, 2], &[1, 2])] {
        let world = World::new(before);
        world.net.take_down(ip(1));
        let appear = async {
            world.sleep(Duration::from_millis(900)).await;
            world.name(after);
            world.listen(2)
        };
        let (dialed, _listener) = tokio::join!(world.dial(LastAddresses::AtOnce), appear);
        assert_eq!(dialed, (Ok(ip(2)), 1000), "{before:?}");
    }
}
