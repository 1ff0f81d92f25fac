//! Model clients under lost responses, crashes, failed appends, failovers and metadata changes.
//!
//! The shell checks S1 to S3 after every event. At the end the group must converge, and the clients must agree with it.

use milena_protocol::Encoder;
use proptest::prelude::*;

use super::*;

/// Two threads in each of the first two processes.
const MEMBERS: [&str; 5] = ["a1", "a2", "b1", "b2", "c1"];

#[derive(Debug, Clone)]
enum Event {
    Heartbeat(usize),
    ResponseLost(usize),
    AppendFails(usize),
    Leave(usize),
    Crash(usize),
    Wait(i32),
    Failover,
    Metadata { partitions: i32, standbys: u8 },
}

#[derive(Debug, Default)]
struct Client {
    epoch: i32,
    owned: Tasks,
    /// Like the Java client, it lists its tasks only after they changed or a request failed.
    reported: Option<Tasks>,
    endpoints: Arc<Endpoints>,
}

impl Client {
    fn request(&mut self, name: &str) -> Heartbeat {
        if self.epoch == 0 {
            return join(name);
        }
        let is_news = self.reported.replace(self.owned.clone()).as_ref() != Some(&self.owned);
        owning(name, self.epoch, is_news.then(|| self.owned.clone()))
    }

    fn exchange(&mut self, shell: &mut Shell, name: &str) {
        match send(shell, self.request(name)) {
            Ok(response) => {
                self.epoch = response.epoch;
                self.owned = response.assignment.unwrap_or_else(|| self.owned.clone());
                if response.endpoints.epoch != self.endpoints.epoch {
                    self.endpoints = response.endpoints;
                }
            }
            Err(HeartbeatError::FencedEpoch { .. } | HeartbeatError::UnknownMember { .. }) => *self = Self::default(),
            Err(error) => panic!("{name}: {error}"),
        }
    }
}

fn event() -> impl Strategy<Value = Event> {
    let member = || 0..MEMBERS.len();
    prop_oneof![
        20 => member().prop_map(Event::Heartbeat),
        3 => member().prop_map(Event::ResponseLost),
        2 => member().prop_map(Event::AppendFails),
        2 => member().prop_map(Event::Leave),
        1 => member().prop_map(Event::Crash),
        2 => (0..30_000).prop_map(Event::Wait),
        1 => Just(Event::Failover),
        2 => (1..6, 0_u8..3).prop_map(|(partitions, standbys)| Event::Metadata { partitions, standbys }),
    ]
}

fn perform(shell: &mut Shell, clients: &mut [Client], event: &Event) {
    match *event {
        Event::Heartbeat(at) => clients[at].exchange(shell, MEMBERS[at]),
        Event::ResponseLost(at) | Event::AppendFails(at) => {
            shell.refuses = matches!(event, Event::AppendFails(_));
            let waiter = shell.waiter();
            shell.ask(Request::StreamsHeartbeat(Heartbeat { waiter, ..clients[at].request(MEMBERS[at]) }));
            (shell.refuses, clients[at].reported) = (false, None);
        }
        Event::Leave(at) => {
            clients[at] = Client::default();
            let _ = send(shell, heartbeat(MEMBERS[at], -1));
        }
        Event::Crash(at) => clients[at] = Client::default(),
        Event::Wait(ms) => shell.pass_ms(ms),
        Event::Failover => shell.shard = shell.reloaded(),
        Event::Metadata { partitions, standbys } => {
            set_metadata(shell, &all_topics(partitions), &[EAGER[0], EAGER[1], ("streams.num.standby.replicas", &standbys.to_string())]);
        }
    }
}

/// No two clients that the group counts as members run the same active task.
fn assert_exclusive(shell: &Shell, clients: &[Client]) {
    let Ok(group) = shell.shard.describe_streams(&"g".into()) else { return };
    let is_member = |name: &str| group.members.iter().any(|member| member.id.as_str() == name);
    let running: Vec<_> = clients.iter().zip(MEMBERS).filter(|(_, name)| is_member(name)).flat_map(|(it, _)| &it.owned.active).collect();
    assert_eq!(running.len(), running.iter().collect::<BTreeSet<_>>().len(), "{clients:?}");
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 200, rng_seed: proptest::test_runner::RngSeed::Fixed(1), ..Default::default() })]
    #[test]
    fn every_schedule_is_safe_and_converges(events in prop::collection::vec(event(), 0..120)) {
        let (shell, mut clients) = (&mut shell(), MEMBERS.map(|_| Client::default()));
        let calm = (0..7 * MEMBERS.len()).map(|turn| Event::Heartbeat(turn % MEMBERS.len()));
        for event in events.into_iter().chain([Event::Metadata { partitions: 4, standbys: 1 }]).chain(calm) {
            perform(shell, &mut clients, &event);
            assert_exclusive(shell, &clients);
        }
        let group = describe(shell);
        prop_assert_eq!(group.state, State::Stable);
        for (client, member) in clients.iter().zip(&group.members) {
            prop_assert_eq!((client.epoch, &client.owned), (group.epoch, &*member.target));
            let served = &client.endpoints.partitions[member.profile.endpoint.as_ref().unwrap()];
            prop_assert!(client.owned.standby.iter().all(|task| served.standby["repartition"].contains(&task.partition)));
            prop_assert_eq!(&client.endpoints, &clients[0].endpoints);
        }
        let count = |role: fn(&Tasks) -> usize| clients.iter().map(|client| role(&client.owned)).sum::<usize>();
        prop_assert_eq!((count(|tasks| tasks.active.len()), count(|tasks| tasks.standby.len())), (8, 4));
        shell.reloaded();
        for record in &shell.log {
            let mut out = Encoder::new();
            let at = record.encode(&mut out).unwrap();
            prop_assert_eq!(Record::decode(&out.buf[at.key], at.value.map(|value| &out.buf[value])), Ok(Some(record.clone())));
        }
    }
}
