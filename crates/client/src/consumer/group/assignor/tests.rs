//! Known assignments, and properties of random groups.

use super::*;

const ALL: [Assignor; 4] = [Assignor::Range, Assignor::RoundRobin, Assignor::Sticky, Assignor::CooperativeSticky];

fn member(id: &str, topics: &[&str]) -> Member {
    Member { id: id.into(), instance_id: None, topics: topics.iter().map(|topic| topic.to_string()).collect(), claim: Claim::default() }
}

fn counts(counts: &[(&str, i32)]) -> PartitionCounts {
    counts.iter().map(|(topic, count)| (topic.to_string(), *count)).collect()
}

/// Assigns, and makes the result the members' claims.
fn rebalance(assignor: Assignor, members: &mut [Member], counts: &PartitionCounts, generation: i32) {
    let mut assigned = assignor.assign(members.to_vec(), counts);
    members.iter_mut().for_each(|member| member.claim = Claim { partitions: assigned.remove(&member.id).unwrap(), generation });
}

#[test]
fn range_and_round_robin_match_their_definitions() {
    let (members, counts) = (vec![member("y", &["a", "b"]), member("x", &["a", "b"])], counts(&[("a", 3), ("b", 3)]));
    let text = |assignor: Assignor, members| format!("{:?}", assignor.assign(members, &counts));
    assert_eq!(text(Assignor::Range, members.clone()), r#"{"x": {a-0, a-1, b-0, b-1}, "y": {a-2, b-2}}"#);
    assert_eq!(text(Assignor::RoundRobin, members.clone()), r#"{"x": {a-0, a-2, b-1}, "y": {a-1, b-0, b-2}}"#);
    let with_static = vec![Member { instance_id: Some("i".into()), ..members[0].clone() }, members[1].clone()];
    assert_eq!(text(Assignor::Range, with_static), r#"{"x": {a-2, b-2}, "y": {a-0, a-1, b-0, b-1}}"#);
}

#[test]
fn every_subscribed_partition_gets_exactly_one_subscriber() {
    for (seed, assignor) in (0..400).zip(ALL.into_iter().cycle()) {
        let mut random = fastrand::Rng::with_seed(seed);
        let counts = counts(&["a", "b", "c"].map(|topic| (topic, random.i32(0..12))));
        let mut members: Vec<Member> = Vec::new();
        for round in 0..6 {
            members.retain(|_| random.u8(..5) > 0);
            members.push(member(&round.to_string(), &["a", "b", "c"].into_iter().filter(|_| random.u8(..3) > 0).collect::<Vec<_>>()));
            let before = members.clone();
            rebalance(assignor, &mut members, &counts, 2 * round);
            if assignor == Assignor::CooperativeSticky {
                for (old, new) in
                    before.iter().flat_map(|old| members.iter().map(move |new| (old, new))).filter(|(old, new)| old.id != new.id)
                {
                    assert!(old.claim.partitions.is_disjoint(&new.claim.partitions), "seed {seed}: moved without a revocation");
                }
                // With unequal subscriptions, placing the released partitions can displace others.
                (0..4).for_each(|_| rebalance(assignor, &mut members, &counts, 2 * round + 1));
            }
            for partition in counts.iter().flat_map(|(topic, count)| partitions_of(topic, *count)) {
                let subscribers = || members.iter().filter(|member| member.topics.contains(partition.topic()));
                let owners: Vec<_> = members.iter().filter(|member| member.claim.partitions.contains(&partition)).collect();
                assert_eq!(owners.len(), subscribers().count().min(1), "seed {seed}: {partition}");
                assert!(owners.iter().all(|owner| owner.topics.contains(partition.topic())));
                if matches!(assignor, Assignor::Sticky | Assignor::CooperativeSticky) {
                    assert!(subscribers().all(|other| other.claim.partitions.len() + 1 >= owners[0].claim.partitions.len()), "seed {seed}");
                }
            }
        }
    }
}

#[test]
fn a_new_member_takes_only_its_share_from_a_sticky_group() {
    let (counts, mut members) = (counts(&[("a", 31), ("b", 30)]), Vec::new());
    for round in 0..10 {
        let before: Vec<Member> = members.clone();
        members.push(member(&round.to_string(), &["a", "b"]));
        rebalance(Assignor::Sticky, &mut members, &counts, round);
        assert!(before.iter().zip(&members).all(|(old, new)| new.claim.partitions.is_subset(&old.claim.partitions)));
        assert_eq!(members.last().unwrap().claim.partitions.len(), 61 / members.len());
    }
}

#[test]
fn the_later_generation_wins_a_disputed_partition_and_a_tie_withholds_it() {
    let claiming =
        |id, generation| Member { claim: Claim { partitions: partitions_of("a", 1).collect(), generation }, ..member(id, &["a"]) };
    let text = |members| format!("{:?}", Assignor::CooperativeSticky.assign(members, &counts(&[("a", 1)])));
    assert_eq!(text(vec![claiming("x", 1), claiming("y", 2)]), r#"{"x": {}, "y": {a-0}}"#);
    assert_eq!(text(vec![claiming("x", 2), claiming("y", 2)]), r#"{"x": {}, "y": {}}"#);
}

#[test]
fn subscriptions_round_trip_and_damaged_ones_do_not_panic() {
    let claim = Claim { partitions: partitions_of("a", 2).chain(partitions_of("b", 1)).collect(), generation: 5 };
    assert_eq!(decode_assignment(&encode_assignment(&claim.partitions, None).unwrap()).unwrap().0, claim.partitions);
    let mut random = fastrand::Rng::with_seed(1);
    for assignor in ALL {
        let encoded = assignor.encode_subscription(&["a".into()], &claim.partitions, &claim, Some("rack")).unwrap();
        let decode = |bytes: Vec<u8>| assignor.decode_member(&JoinGroupResponseMember { metadata: bytes.into(), ..Default::default() });
        assert_eq!(decode(encoded.to_vec()).unwrap().claim, claim);
        assert_eq!(decode([&[0, 9], &encoded[2..], b"a later field"].concat()).unwrap().claim, claim);
        for length in 0..encoded.len() {
            assert!(decode(encoded[..length].to_vec()).is_err());
            let mut damaged = encoded.to_vec();
            damaged[length] = random.u8(..);
            drop(decode(damaged));
        }
    }
}
