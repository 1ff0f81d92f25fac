//! The directory of a local cluster.
//!
//! ```text
//! cluster.properties          cluster.id, client.ports, controller.ports; written first, so an interrupted setup can continue
//! cluster.log                 the messages of `cluster up --detach`
//! .stop, .stop-failure        see `down`
//! node-N/server.properties    written once, so edits are kept; paths in it are relative to node-N
//! node-N/server.log
//! node-N/data/
//! ```

use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};

use anyhow::{Context, bail, ensure};
use milena_config::properties::Properties;
use milena_os::Os;
use milena_os::disk::DirLock;
use milena_os::net::ListenOptions;

use super::{count, join};

const DESCRIPTION_FILE: &str = "cluster.properties";
pub(super) const PROPERTIES_FILE: &str = "server.properties";
const DEFAULT_NODES: u16 = 3;
const DEFAULT_PORT: u16 = 9092;
const CONTROLLER_PORT_OFFSET: u16 = 100;
const REGISTRY_COMMENT: &str = "# `milena cluster up` replaces the next line at every start.";

/// What the user asked for. `None` accepts what an existing directory has.
#[derive(Debug, Clone, Copy)]
pub(super) struct Shape {
    pub(super) nodes: Option<u16>,
    /// The client port of node 1; 0 selects free ports.
    pub(super) port: Option<u16>,
}

/// A formatted cluster directory, locked against a second `milena cluster up`.
#[derive(Debug)]
pub(super) struct LocalCluster {
    directory: PathBuf,
    description: Description,
    _lock: DirLock,
}

#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Description {
    pub(crate) cluster_id: String,
    /// Of nodes 1, 2, ...
    pub(crate) client_ports: Vec<u16>,
    /// Of the voters, which are the first nodes.
    pub(crate) controller_ports: Vec<u16>,
}

impl LocalCluster {
    /// Opens the cluster in `directory`, or creates one if the directory is empty. Fails if one of its ports is in use.
    pub(super) fn prepare(os: &Os, directory: &Path, shape: Shape) -> anyhow::Result<Self> {
        os.disk.create_dir_all(directory).with_context(|| format!("cannot create {}", directory.display()))?;
        let names = os.disk.read_dir(directory).with_context(|| format!("cannot read {}", directory.display()))?;
        let is_foreign = |name: &String| !name.starts_with('.') && !name.starts_with(DESCRIPTION_FILE) && name != "lost+found";
        if !names.iter().any(|name| name == DESCRIPTION_FILE) && names.iter().any(is_foreign) {
            bail!("{} is not empty and has no {DESCRIPTION_FILE}: choose a new or empty directory", directory.display());
        }
        let lock = os.disk.lock(directory)?;
        let file = directory.join(DESCRIPTION_FILE);
        let description = if os.disk.exists(&file)? {
            let description = Description::read(os, directory)?;
            description.check_matches(shape).with_context(|| format!("cannot reuse {}", directory.display()))?;
            description.check_ports_free(os).context("a port of this cluster is in use; stop the process that holds it")?;
            description
        } else {
            let description = Description::new(os, shape)?;
            description.check_ports_free(os).context("a port is in use; choose others with --port, or free ones with --port 0")?;
            os.disk.write_atomically(&file, description.text().as_bytes()).with_context(|| format!("cannot write {}", file.display()))?;
            description
        };
        let cluster = Self { directory: directory.to_owned(), description, _lock: lock };
        cluster.node_ids().try_for_each(|id| cluster.prepare_node(os, id).with_context(|| format!("cannot set up node {id}")))?;
        Ok(cluster)
    }

    pub(super) fn node_ids(&self) -> impl Iterator<Item = usize> + use<> {
        1..=self.description.client_ports.len()
    }

    pub(super) fn node_directory(&self, id: usize) -> PathBuf {
        self.directory.join(format!("node-{id}"))
    }

    pub(super) fn address(&self, id: usize) -> SocketAddr {
        loopback(self.description.client_ports[id - 1])
    }

    /// Puts this run's registry into the node's file, so that it returns when the node is restarted by hand.
    pub(super) fn set_registry(&self, os: &Os, id: usize, address: Option<SocketAddr>) -> anyhow::Result<()> {
        let file = self.node_directory(id).join(PROPERTIES_FILE);
        let before = String::from_utf8(os.disk.read(&file)?).with_context(|| format!("cannot read {}", file.display()))?;
        let mut lines: Vec<String> = before.lines().map(str::to_owned).collect();
        if let Some(at) = lines.iter().position(|line| line == REGISTRY_COMMENT) {
            lines.drain(at..lines.len().min(at + 2));
        }
        lines.extend(address.into_iter().flat_map(|address| [REGISTRY_COMMENT.to_owned(), format!("registry.listener={address}")]));
        let after = lines.join("\n") + "\n";
        if after != before {
            os.disk.write_atomically(&file, after.as_bytes()).with_context(|| format!("cannot write {}", file.display()))?;
        }
        Ok(())
    }

    fn prepare_node(&self, os: &Os, id: usize) -> anyhow::Result<()> {
        let directory = self.node_directory(id);
        if !os.disk.exists(&directory)? {
            os.disk.create_dir_all(&directory)?;
            // Passwords may be added to the node's properties.
            os.disk
                .make_private(&directory)
                .unwrap_or_else(|error| eprintln!("milena: cannot make {} private: {error}", directory.display()));
        }
        if !os.disk.exists(&directory.join(PROPERTIES_FILE))? {
            os.disk.write_atomically(&directory.join(PROPERTIES_FILE), self.description.properties(id).as_bytes())?;
        }
        let cluster_id = format!("--cluster-id={}", self.description.cluster_id);
        let output =
            milena_os::child::run(&["storage", "format", "--ignore-formatted", &cluster_id, "--config", PROPERTIES_FILE], &directory)?;
        ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr).trim());
        Ok(())
    }
}

impl Description {
    fn new(os: &Os, shape: Shape) -> anyhow::Result<Self> {
        let nodes = shape.nodes.unwrap_or(DEFAULT_NODES);
        let voters = voter_count(nodes);
        let first = shape.port.unwrap_or(DEFAULT_PORT);
        let mut client_ports = if first == 0 {
            let listeners = (0..nodes + voters).map(|_| os.net.bind(loopback(0), ListenOptions::default()));
            let listeners = listeners.collect::<Result<Vec<_>, _>>()?;
            listeners.iter().map(|listener| Ok(listener.local_addr()?.port())).collect::<anyhow::Result<Vec<_>>>()?
        } else {
            let offsets = (0..nodes).chain(CONTROLLER_PORT_OFFSET..CONTROLLER_PORT_OFFSET + voters);
            let ports: Option<Vec<u16>> = offsets.map(|offset| first.checked_add(offset)).collect();
            ports.with_context(|| {
                format!("--port {first} is too high: the controllers use the ports from {CONTROLLER_PORT_OFFSET} above it")
            })?
        };
        let controller_ports = client_ports.split_off(nodes.into());
        Ok(Self { cluster_id: crate::storage::random_uuid(os), client_ports, controller_ports })
    }

    pub(super) fn read(os: &Os, directory: &Path) -> anyhow::Result<Self> {
        let file = directory.join(DESCRIPTION_FILE);
        ensure!(os.disk.exists(&file)?, "{} is not the directory of a local cluster: it has no {DESCRIPTION_FILE}", directory.display());
        Self::parse(&os.disk.read(&file)?).with_context(|| format!("cannot read {}", file.display()))
    }

    fn parse(bytes: &[u8]) -> anyhow::Result<Self> {
        let properties = Properties::parse(bytes)?;
        let get = |name: &str| properties.get(name).with_context(|| format!("{name} is missing"));
        let ports = |name: &str| -> anyhow::Result<Vec<u16>> {
            get(name)?.split(',').map(|port| port.trim().parse().with_context(|| format!("{name}: `{port}` is not a port"))).collect()
        };
        Ok(Self {
            cluster_id: get("cluster.id")?.to_owned(),
            client_ports: ports("client.ports")?,
            controller_ports: ports("controller.ports")?,
        })
    }

    fn text(&self) -> String {
        format!(
            "# Written by `milena cluster up`. The ports must match those in each node's {PROPERTIES_FILE}.\n\
             cluster.id={}\nclient.ports={}\ncontroller.ports={}\n",
            self.cluster_id,
            join(&self.client_ports),
            join(&self.controller_ports)
        )
    }

    fn check_matches(&self, shape: Shape) -> anyhow::Result<()> {
        let (nodes, port) = (self.client_ports.len(), self.client_ports[0]);
        if let Some(asked) = shape.nodes.filter(|asked| usize::from(*asked) != nodes) {
            bail!("it holds a cluster of {}, not {asked}; omit --nodes or choose another directory", count(nodes, "node"));
        }
        if let Some(asked) = shape.port.filter(|asked| ![0, port].contains(asked)) {
            bail!("its ports begin at {port}, not {asked}; omit --port or choose another directory");
        }
        Ok(())
    }

    pub(super) fn check_ports_free(&self, os: &Os) -> anyhow::Result<()> {
        for port in self.client_ports.iter().chain(&self.controller_ports) {
            os.net.bind(loopback(*port), ListenOptions::default())?;
        }
        Ok(())
    }

    pub(crate) fn properties(&self, id: usize) -> String {
        let client = format!("PLAINTEXT://{}", loopback(self.client_ports[id - 1]));
        let (roles, listeners) = match self.controller_ports.get(id - 1) {
            Some(port) => ("broker,controller", format!("{client},CONTROLLER://{}", loopback(*port))),
            None => ("broker", client),
        };
        let voters = join((1..).zip(&self.controller_ports).map(|(id, port): (usize, _)| format!("{id}@{}", loopback(*port))));
        let factor = self.client_ports.len().min(3);
        format!(
            "node.id={id}\nprocess.roles={roles}\nlisteners={listeners}\ncontroller.listener.names=CONTROLLER\n\
             controller.quorum.voters={voters}\nlog.dirs=data\ndefault.replication.factor={factor}\n\
             offsets.topic.replication.factor={factor}\nmin.insync.replicas={}\n",
            factor.div_ceil(2)
        )
    }
}

/// An even number of voters tolerates no more failures than one fewer.
pub(crate) fn voter_count(nodes: u16) -> u16 {
    [5, 3].into_iter().find(|voters| *voters <= nodes).unwrap_or(1)
}

fn loopback(port: u16) -> SocketAddr {
    (Ipv4Addr::LOCALHOST, port).into()
}

#[cfg(test)]
mod tests {
    use milena_config::BrokerConfig;

    use super::*;

    #[test]
    fn every_size_has_valid_properties_and_an_odd_quorum() {
        for (nodes, voters) in [(1, 1), (2, 1), (3, 3), (4, 3), (5, 5), (16, 5)] {
            let description = Description::new(&Os::in_memory(), Shape { nodes: Some(nodes), port: None }).unwrap();
            assert_eq!(description.controller_ports, (9192..9192 + voters).collect::<Vec<_>>());
            assert_eq!(Description::parse(description.text().as_bytes()).unwrap(), description);
            for id in 1..=usize::from(nodes) {
                let loaded = BrokerConfig::load(&Properties::parse(description.properties(id).as_bytes()).unwrap());
                assert_eq!(loaded.unwrap_or_else(|faults| panic!("node {id} of {nodes}: {faults}")).warnings, []);
            }
        }
    }

    #[test]
    fn ports_beyond_the_range_are_refused() {
        let error = Description::new(&Os::in_memory(), Shape { nodes: None, port: Some(65_500) }).unwrap_err();
        assert!(error.to_string().starts_with("--port 65500 is too high"), "{error}");
    }
}
