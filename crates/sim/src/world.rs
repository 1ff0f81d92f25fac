//! The worlds there are, by name.

use std::cell::RefCell;
use std::panic;
use std::sync::Once;

use crate::check::Violation;
use crate::outcome::Outcome;
use crate::planted::{self, Bug};
use crate::table::Table;
use crate::{
    broker_world, cluster_world, cut_world, damage_world, leave_world, link_world, log_world, majority_world, restore_world, tier_world,
};

/// See the module of each.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum World {
    Log,
    Broker,
    Cluster,
    Link,
    Damage,
    Cuts,
    Tier,
    Restore,
    Leave,
    Majority,
}

impl World {
    /// The single-node worlds, which run unless a world is named.
    pub const ALL: [Self; 2] = [Self::Log, Self::Broker];

    pub fn named(name: &str) -> Option<Self> {
        Self::ALL
            .into_iter()
            .chain([Self::Cluster, Self::Link, Self::Damage, Self::Cuts, Self::Tier, Self::Restore, Self::Leave, Self::Majority])
            .find(|world| world.name() == name)
    }

    pub fn name(self) -> &'static str {
        match self {
            Self::Log => "log",
            Self::Broker => "broker",
            Self::Cluster => "cluster",
            Self::Link => "link",
            Self::Damage => "damage",
            Self::Cuts => "cuts",
            Self::Tier => "tier",
            Self::Restore => "restore",
            Self::Leave => "leave",
            Self::Majority => "majority",
        }
    }

    /// Runs the world of `seed`, as tests do. Panics if the run violates an invariant, so that no test can ignore the verdict.
    pub fn run(self, seed: u64) -> Outcome {
        self.passed(seed, self.run_with(seed, None))
    }

    fn passed(self, seed: u64, outcome: Outcome) -> Outcome {
        assert_eq!(outcome.violations, [], "cargo run -p milena-sim -- --world {} --seed {seed}", self.name());
        outcome
    }

    /// Runs the world of `seed` and returns its violations, for callers that report or expect them. A panic counts as a violation, even
    /// one that a broker survives. Panics if this build cannot plant the bug.
    pub fn run_with(self, seed: u64, planted: Option<Bug>) -> Outcome {
        planted::plant_line(planted).expect("a build with the feature `planted`");
        listen_for_panics();
        let run = || match self {
            Self::Log => log_world::run(seed, planted),
            Self::Broker => broker_world::run(seed, planted),
            Self::Cluster => cluster_world::run(seed),
            Self::Link => link_world::run(seed),
            Self::Tier => tier_world::run(seed),
            Self::Restore => restore_world::run(seed),
            Self::Damage => damage_world::run(seed),
            Self::Cuts => cut_world::run(seed),
            Self::Leave => leave_world::run(seed),
            Self::Majority => majority_world::run(seed),
        };
        let none = || Outcome { operations: 0, crashes: 0, trace: 0, violations: Vec::new(), table: Table::default() };
        let mut outcome = panic::catch_unwind(run).unwrap_or_else(|_| none());
        if let Some(what) = PANIC.take() {
            outcome.violations.insert(0, Violation { invariant: "no_panic", what });
        }
        outcome
    }
}

thread_local! {
    /// The first panic of the world that this thread runs: a task's is caught by the runtime, and its client only sees a closed connection.
    static PANIC: RefCell<Option<String>> = const { RefCell::new(None) };
}

/// Notes panics beside what was done with them before.
fn listen_for_panics() {
    static ONCE: Once = Once::new();
    ONCE.call_once(|| {
        let told = panic::take_hook();
        panic::set_hook(Box::new(move |panic| {
            PANIC.with_borrow_mut(|first| _ = first.get_or_insert_with(|| panic.to_string()));
            told(panic);
        }));
    });
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    #[should_panic(expected = "--world cluster --seed 7")]
    fn a_violation_fails_the_test_that_ran_the_world() {
        let violations = vec![Violation { invariant: "records_survive", what: String::new() }];
        World::Cluster.passed(7, Outcome { operations: 1, crashes: 0, trace: 0, violations, table: Table::default() });
    }

    #[test]
    fn a_panic_that_somebody_catches_is_told() {
        listen_for_panics();
        assert!(panic::catch_unwind(|| panic!("borne")).is_err());
        assert!(PANIC.take().is_some_and(|what| what.contains("borne")));
    }
}
