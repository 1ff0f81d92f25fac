//! The rule for dynamic options that Kafka's API accepts and no broker has.

use std::collections::BTreeSet;

use milena_support::CollectByInsert;

use crate::health::finding::Finding;
use crate::health::view::ClusterView;

/// One warning for each option, however many brokers report it.
pub(super) fn unknown(view: &ClusterView) -> Vec<Finding> {
    let reports = view.nodes.values().filter_map(|node| node.report.as_ref()?.storage.as_ref());
    let names: BTreeSet<&String> = reports.flat_map(|storage| &storage.unknown_options).collect_by_insert();
    let warning = |name: &String| {
        let remedy = format!(
            "Check its spelling, and whether it is a topic option. Remove it with `milena configs --alter --entity-type brokers \
             --entity-default --delete-config {name}`, or with --entity-name if it was set for one broker."
        );
        Finding::warning("option_unknown", format!("the dynamic option {name} is not a broker option, and has no effect"), remedy)
    };
    names.into_iter().map(warning).collect()
}
