use proptest::prelude::*;

use super::*;

const BUDGET: usize = 1000;

fn grant_all(queue: &mut Queue, held: usize) -> Vec<Ticket> {
    std::iter::from_fn(|| queue.next_grant(held)).collect()
}

#[test]
fn one_request_larger_than_the_budget_blocks_nobody() {
    let mut queue = Queue::new(BUDGET);
    let tickets = [5000, 400, 400, 400].map(|bytes| queue.on_arrived(bytes));
    assert_eq!(grant_all(&mut queue, 0), tickets[..3]);
    queue.on_ended(tickets[1]);
    assert_eq!(grant_all(&mut queue, 0), tickets[3..]);
}

#[test]
fn a_queue_stands_still_only_without_a_grant_and_without_an_upload_that_progresses() {
    let mut queue = Queue::new(BUDGET);
    let [upload, _, waiter] = [1200, 900, 900].map(|bytes| queue.on_arrived(bytes));
    grant_all(&mut queue, 0);
    let mark = queue.mark();
    queue.on_arrived(900);
    assert!(grant_all(&mut queue, 0).is_empty() && queue.stands_still_since(mark));
    queue.on_received();
    assert!(!queue.stands_still_since(mark));
    let mark = queue.mark();
    queue.on_ended(upload);
    assert_eq!(grant_all(&mut queue, 0), [waiter]);
    assert!(!queue.stands_still_since(mark));
}

#[derive(Debug, Clone)]
enum Event {
    Arrives(usize),
    Ends(prop::sample::Index),
    Held(usize),
}

fn event() -> impl Strategy<Value = Event> {
    prop_oneof![
        4 => (1_usize..400).prop_map(Event::Arrives),
        1 => (400_usize..3000).prop_map(Event::Arrives),
        4 => any::<prop::sample::Index>().prop_map(Event::Ends),
        1 => (0_usize..1500).prop_map(Event::Held),
    ]
}

/// The bytes of `tickets` without the largest.
fn counted(tickets: &[Ticket]) -> usize {
    let sizes = tickets.iter().map(|ticket| ticket.bytes);
    sizes.clone().sum::<usize>() - sizes.max().unwrap_or(0)
}

proptest! {
    /// The model is a list in arrival order, of which a prefix is granted.
    #[test]
    fn a_queue_grants_the_longest_prefix_that_fits(events in prop::collection::vec(event(), 1..200)) {
        let mut queue = Queue::new(BUDGET);
        let mut requests: Vec<Ticket> = Vec::new();
        let mut granted = 0;
        let mut held = 0;
        for event in events {
            match event {
                Event::Arrives(bytes) => requests.push(queue.on_arrived(bytes)),
                Event::Ends(_) if requests.is_empty() => {}
                Event::Ends(which) => {
                    let place = which.index(requests.len());
                    granted -= usize::from(place < granted);
                    queue.on_ended(requests.remove(place));
                }
                Event::Held(bytes) => held = bytes,
            }
            let before = granted;
            while granted < requests.len() && (granted == 0 || held + counted(&requests[..=granted]) <= BUDGET) {
                granted += 1;
            }
            prop_assert_eq!(&grant_all(&mut queue, held)[..], &requests[before..granted], "A1");
            prop_assert!(!queue.has_waiters() || queue.granted_bytes() > 0, "A2");
            prop_assert!(counted(&requests[..granted]) <= BUDGET, "A3");
            prop_assert!(requests.iter().enumerate().all(|(place, ticket)| queue.is_granted(*ticket) == (place < granted)));
        }
    }
}
