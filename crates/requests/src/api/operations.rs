//! What a client may do with a resource, as the bit fields of Metadata, DescribeCluster and the group descriptions (KIP-430).
//!
//! Bit n stands for Kafka's operation number n.

use super::access::{Operation, Resource};
use super::context::Context;

/// The value of a field that the client did not ask for.
pub(super) const OMITTED: i32 = i32::MIN;

pub(super) fn of_topic(context: &Context<'_>, asked: bool, name: &str) -> i32 {
    use Operation::{Alter, AlterConfigs, Create, Delete, Describe, DescribeConfigs, Read, Write};
    allowed(context, asked, Resource::topic(name), &[Read, Write, Create, Delete, Alter, Describe, DescribeConfigs, AlterConfigs])
}

pub(super) fn of_group(context: &Context<'_>, asked: bool, id: &str) -> i32 {
    use Operation::{AlterConfigs, Delete, Describe, DescribeConfigs, Read};
    allowed(context, asked, Resource::group(id), &[Read, Delete, Describe, DescribeConfigs, AlterConfigs])
}

/// Empty for a client that may not describe the cluster.
pub(super) fn of_cluster(context: &Context<'_>, asked: bool) -> i32 {
    use Operation::{Alter, AlterConfigs, ClusterAction, Create, Describe, DescribeConfigs, IdempotentWrite};
    if asked && !context.allows(Describe, Resource::CLUSTER) {
        return 0;
    }
    allowed(context, asked, Resource::CLUSTER, &[Create, Alter, Describe, ClusterAction, DescribeConfigs, AlterConfigs, IdempotentWrite])
}

fn allowed(context: &Context<'_>, asked: bool, resource: Resource<'_>, operations: &[Operation]) -> i32 {
    if !asked {
        return OMITTED;
    }
    let allowed = operations.iter().filter(|operation| context.allows_silently(**operation, resource));
    allowed.fold(0, |field, operation| field | 1 << operation.to_wire())
}
