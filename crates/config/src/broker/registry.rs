//! Options: the schema registry. The options that start with `registry.ssl.` and `registry.client.` have no rows.

use crate::option::options;

options! { REGISTRY_ROWS:
    /// `HOST:PORT` on which this broker serves the schema registry's REST API; empty turns the registry off. `registry.ssl.*` options
    /// enable HTTPS, and `registry.client.*` options are the client properties with which the registry connects to the cluster.
    REGISTRY_LISTENER: string "registry.listener" = "", NotNull, Medium, ReadOnly, Works, own;
    /// `basic` requires the user name and password of a SASL user of the cluster, and applies that user's ACLs. `certificate` takes
    /// the user from a client certificate, and `basic,certificate` accepts both. `none` allows everyone everything. If not set, `basic` when
    /// the registry connects with SASL.
    REGISTRY_AUTHENTICATION: string "registry.authentication" = null, Any, Medium, ReadOnly, Works, own;
    /// The users with a client certificate who may do everything in the registry, as in `User:admin;User:ci`.
    REGISTRY_SUPER_USERS: string "registry.super.users" = null, Any, Medium, ReadOnly, Works, own;
    /// Whether registering a new version needs AlterConfigs on the subject's topic instead of Write, so that a pipeline can register and
    /// producers cannot. Producers still find the schemas that are registered. It must be the same on all nodes.
    REGISTRY_RESTRICT_REGISTRATION: boolean "registry.restrict.registration" = "false", Any, Medium, ReadOnly, Works, own;
    /// The compatibility level that applies until one is set through the REST API. It must be the same on all nodes.
    REGISTRY_COMPATIBILITY_LEVEL: string "registry.compatibility.level" = "BACKWARD", OneOfAnyCase(&["NONE", "BACKWARD", "BACKWARD_TRANSITIVE", "FORWARD", "FORWARD_TRANSITIVE", "FULL", "FULL_TRANSITIVE"]), Low, ReadOnly, Works, own;
    /// The compacted topic that stores the schemas.
    REGISTRY_TOPIC: string "registry.topic" = "_schemas", NotEmpty, Low, ReadOnly, Works, own;
    /// The replication factor with which the registry creates its topic. If not set, `offsets.topic.replication.factor`.
    REGISTRY_TOPIC_REPLICATION_FACTOR: short "registry.topic.replication.factor" = null, AtLeast(1), Low, ReadOnly, Works, own;
}
