//! One broker for a whole test process, on a real socket, for clients that do not use `milena-os`.

use std::sync::{LazyLock, mpsc};

use milena_os::Os;

use crate::TestBroker;

/// Groups form and rebalance without waiting.
const OPTIONS: &[(&str, &str)] = &[
    ("group.initial.rebalance.delay.ms", "0"),
    ("group.consumer.min.heartbeat.interval.ms", "50"),
    ("group.consumer.heartbeat.interval.ms", "50"),
    ("group.consumer.assignment.interval.ms", "0"),
];

/// The `host:port` of a broker with a memory disk. The first call starts it on its own runtime, and it runs until the process ends.
pub fn loopback_broker() -> &'static str {
    static ADDRESS: LazyLock<String> = LazyLock::new(|| {
        let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build().expect("a runtime starts");
        let (sender, receiver) = mpsc::channel();
        Box::leak(Box::new(runtime)).spawn(async move {
            let broker = TestBroker::start_with(Os { net: Os::real().net, ..Os::in_memory() }, OPTIONS).await;
            sender.send(broker.address().to_string()).expect("the caller is waiting");
            std::future::pending::<()>().await;
        });
        receiver.recv().expect("the broker starts")
    });
    &ADDRESS
}
