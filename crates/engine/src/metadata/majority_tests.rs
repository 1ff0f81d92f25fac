//! The controller's part of `durability=majority`.

use std::time::Duration;

use milena_config::dynamic::Operation;

use super::failover_tests::Fixture;
use super::*;
use crate::types::BrokerId;

const LONG: Duration = Duration::from_secs(60);
const ORDERS: [[i32; 3]; 6] = [[1, 2, 3], [1, 3, 2], [2, 1, 3], [2, 3, 1], [3, 1, 2], [3, 2, 1]];

fn majority() -> Fixture {
    Fixture::with_topic(&[1, 2, 3], 2, vec![ConfigSetting { name: "durability".to_owned(), value: Some("majority".to_owned()) }])
}

/// Cuts the power of all brokers, and returns the leader once `returning` have run for long.
fn leader_after_power_failure(fixture: &mut Fixture, returning: &[i32]) -> Option<i32> {
    let processes = returning.iter().map(|id| fixture.process(*id, None)).collect();
    fixture.power_failure(processes);
    fixture.pass_with(LONG, returning);
    fixture.partition().leader.map(BrokerId::get)
}

#[test]
fn any_two_members_elect_a_complete_log_in_every_order_of_fencing_and_return() {
    // The slow broker 3 has lost a tail, which may span a change of leader, and lie below the others' high watermark.
    for (slow_epoch, high_watermark) in [(1, 0), (1, 8), (0, 0), (0, 8)] {
        for fenced in ORDERS {
            for [first, second, _] in ORDERS {
                let mut fixture = majority();
                let complete = (1, 9, high_watermark, true);
                fixture.logs = [(1, complete), (2, complete), (3, (slow_epoch, 5, 0, true))].into();
                fenced.iter().for_each(|id| fixture.kill(*id));
                fixture.restart(first, None);
                fixture.pass_with(LONG, &[first]);
                assert_eq!(fixture.partition().leader, None, "{fenced:?} {first}");
                fixture.restart(second, None);
                fixture.pass_with(LONG, &[first, second]);
                let partition = fixture.partition();
                assert!(matches!(partition.leader, Some(BrokerId(1 | 2))), "{fenced:?} {first} {second}: {}", fixture.state());
                assert_eq!(partition.recovery, RecoveryState::Recovered);
            }
        }
    }
}

#[test]
fn a_removed_member_is_a_holder_until_the_leader_confirms_the_isr() {
    let mut fixture = majority();
    fixture.kill(3);
    assert_eq!(fixture.state(), "1 [1, 2] [3] []");
    fixture.set_isr(&[1, 2]).expect("accepted");
    assert_eq!(fixture.state(), "1 [1, 2] [] []");
}

#[test]
fn one_holder_needs_a_second_log_that_can_be_compared() {
    let cases = [
        ("the other one is behind", (1, 9), (1, 4), Some(2)),
        ("it is behind by an epoch", (1, 9), (0, 4), Some(2)),
        ("it has the holder's lost tail", (1, 5), (1, 9), Some(3)),
        ("it may have that tail, or an abandoned branch", (0, 5), (1, 9), None),
        ("its disk may be new", (1, 5), (-1, 0), None),
        ("the partition is empty", (-1, 0), (-1, 0), Some(2)),
    ];
    for (name, holder, other, elected) in cases {
        let mut fixture = majority();
        fixture.set_isr(&[1, 2]).expect("accepted");
        fixture.logs = [(2, holder), (3, other)].map(|(id, (epoch, end))| (id, (epoch, end, 0, true))).into();
        assert_eq!(leader_after_power_failure(&mut fixture, &[2, 3]), elected, "{name}");
    }
}

#[test]
fn the_value_is_fixed_at_creation_and_uses_a_feature_level() {
    let change = |fixture: &mut Fixture, operation| {
        let resources = vec![(ConfigResource::topic("t"), ConfigChange::Each(vec![("durability".to_owned(), operation)]))];
        fixture.ask(Request::AlterConfigs(AlterConfigs { resources, validate_only: false }))
    };
    let set = |value: &str| Operation::Set(value.to_owned());
    let (accepted, refused) = (Reply::AlterConfigs(vec![Ok(())]), Reply::AlterConfigs(vec![Err(AlterConfigsError::FixedDurability)]));
    let mut fixture = majority();
    assert!(fixture.metadata.image().uses(gates::MAJORITY));
    assert_eq!(change(&mut fixture, set("majority")), accepted);
    for operation in [set("power-safe"), set("page-cache"), Operation::Delete] {
        assert_eq!(change(&mut fixture, operation), refused);
    }
    let mut fixture = Fixture::new(&[1, 2, 3], 2);
    assert_eq!(change(&mut fixture, set("majority")), refused);
    for operation in [set("page-cache"), set("power-safe"), Operation::Delete] {
        assert_eq!(change(&mut fixture, operation), accepted);
    }
    assert!(!fixture.metadata.image().uses(gates::MAJORITY));
}
