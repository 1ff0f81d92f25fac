//! Decides from a view which node restarts next, and whether a node has restarted.

use milena_admin::health::{ClusterView, NodeState, NodeView};

use super::state::Pending;

/// Whether the node's process does not respond. A broker that responds while it is fenced is not down.
pub(super) fn is_down(node: &NodeView) -> bool {
    match &node.broker {
        Some(broker) => node.incarnation.is_none() && (broker.contact.has_failed() || broker.is_fenced && node.report.is_none()),
        None => node.state() != NodeState::Up,
    }
}

/// Whether `view` shows that the node has stopped. A probe that has only run out of time does not show that.
///
/// Kafka omits a stopped broker, and a cluster whose only node has stopped gives no view at all.
pub(super) fn is_seen_stopped(view: &ClusterView, id: i32, is_only_node: bool) -> bool {
    match view.nodes.get(&id) {
        Some(node) => is_down(node) && node.broker.as_ref().is_none_or(|broker| broker.is_fenced || !broker.has_timed_out),
        None => is_only_node || !view.nodes.is_empty() && view.quorum.is_some(),
    }
}

/// The `wanted` nodes in the order of their restarts. The `pending` node precedes the other running ones, because the command of an
/// interrupted run may still stop it.
pub(super) fn order(view: &ClusterView, wanted: impl Fn(i32) -> bool, pending: Option<i32>) -> Vec<&NodeView> {
    let mut nodes: Vec<&NodeView> = view.nodes.values().filter(|node| wanted(node.id)).collect();
    let controller = view.active_controller();
    // A broker cannot start without the quorum, so the voters that are down come first.
    let urgency = |node: &NodeView| if view.is_down(node.id) { u8::from(node.voter.is_none()) } else { 2 };
    nodes.sort_by_key(|node| (urgency(node), Some(node.id) != pending, Some(node.id) == controller));
    nodes
}

/// Whether `node` runs another process than before the command. `None` if that cannot be known now.
pub(super) fn has_restarted(pending: &Pending, node: &NodeView) -> Option<bool> {
    match (&pending.incarnation, &node.incarnation) {
        (Some(before), Some(now)) => Some(before != now),
        _ => ((pending.was_down || pending.has_stopped) && !is_down(node)).then_some(true),
    }
}

#[cfg(test)]
mod tests {
    use milena_admin::health::Contact;

    use super::*;

    /// Four brokers. Node 1 is the active controller, and node 3 is down.
    fn view() -> ClusterView {
        let mut view = ClusterView::default();
        for id in 1..=4 {
            let node = view.node(id);
            node.incarnation = (id != 3).then(|| "first".to_owned());
            node.broker.get_or_insert_default().contact =
                if id == 3 { Contact::Unreachable { reason: String::new() } } else { Contact::Reached };
        }
        view.node(3).broker.get_or_insert_default().is_fenced = true;
        view.quorum.get_or_insert_default().leader = Some(1);
        view
    }

    #[test]
    fn nodes_that_are_down_go_first_and_the_controller_last() {
        let ids = |skipped, pending| order(&view(), |id| id != skipped, pending).iter().map(|node| node.id).collect::<Vec<_>>();
        assert_eq!(ids(0, None), [3, 2, 4, 1]);
        assert_eq!(ids(0, Some(4)), [3, 4, 2, 1]);
        assert_eq!(ids(3, None), [2, 4, 1]);
    }

    #[test]
    fn a_slow_or_missing_answer_does_not_show_a_stop() {
        let mut view = view();
        assert_eq!([2, 3, 5].map(|id| is_seen_stopped(&view, id, false)), [false, true, true]);
        let broker = view.node(3).broker.get_or_insert_default();
        broker.is_fenced = false;
        broker.has_timed_out = true;
        assert!(!is_seen_stopped(&view, 3, false));
        assert_eq!([false, true].map(|is_only_node| is_seen_stopped(&ClusterView::default(), 1, is_only_node)), [false, true]);
    }

    #[test]
    fn only_a_new_incarnation_or_a_return_proves_a_restart() {
        let check = |node, incarnation: Option<&str>, was_down| {
            let pending =
                Pending { node, incarnation: incarnation.map(str::to_owned), was_down, has_stopped: false, command_succeeded: true };
            has_restarted(&pending, &view().nodes[&node])
        };
        assert_eq!([check(2, Some("first"), false), check(2, Some("earlier"), false)], [Some(false), Some(true)]);
        assert_eq!([check(2, None, false), check(2, None, true)], [None, Some(true)]);
        assert_eq!([check(3, Some("first"), false), check(3, None, true)], [None, None]);
    }
}
