use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use aquifer_image::{AlterConfigs, Command, ConfigResource, encode_snapshot};
use aquifer_quorum::{Committed, Effect, Formation, Quorum, QuorumConfig, Role, Router, StartError, Storage};
use aquifer_runtime::{Random, TaskGroup};
use aquifer_types::{LogIndex, NodeId};

/// Far beyond what anything here takes; reached only by a bug.
pub(crate) const PATIENCE: Duration = Duration::from_secs(60);

/// A command that leaves a trace: broker default `name` becomes `value`.
pub(crate) fn set(name: &str, value: &str) -> Command {
    AlterConfigs {
        resource: ConfigResource::Broker(None),
        changes: vec![(name.to_owned(), Some(value.to_owned()))],
        expected: Vec::new(),
    }
    .into()
}

/// Reads a value that [`set`] wrote.
pub(crate) fn get(quorum: &Quorum, name: &str) -> Option<String> {
    let image = quorum.image();
    let configs = image.configs(&ConfigResource::Broker(None))?;
    configs.get(name).map(ToString::to_string)
}

/// Members of one test and their network.
pub(crate) struct Lab {
    pub(crate) router: Router,
    pub(crate) random: Random,
}

impl Lab {
    pub(crate) fn new() -> Self {
        let random = Random::seeded(7);
        Self { router: Router::new(random.clone()), random }
    }

    /// Each member has tasks of its own, as each node has.
    pub(crate) async fn start(&self, config: QuorumConfig) -> Result<Quorum, StartError> {
        self.start_with(config, &TaskGroup::new()).await
    }

    pub(crate) async fn start_with(
        &self,
        config: QuorumConfig,
        tasks: &TaskGroup,
    ) -> Result<Quorum, StartError> {
        let network = self.router.endpoint(config.node);
        let quorum = Quorum::start(config, network, &self.random, tasks).await?;
        self.router.attach(&quorum);
        Ok(quorum)
    }

    /// Member `node` of the voters 1, 2, 3, with small snapshots and short timeouts.
    pub(crate) fn one_of_three(node: u32, storage: Storage) -> QuorumConfig {
        let voters = (1..=3).map(|node| (NodeId(node), format!("node-{node}"))).collect::<BTreeMap<_, _>>();
        let mut config = QuorumConfig::new(NodeId(node), storage, Formation::Bootstrap(voters));
        // A real disk may be busy for longer.
        if matches!(config.storage, Storage::Memory(_)) {
            config.propose_limit = Duration::from_secs(2);
        }
        config
    }
}

/// The only voter, in `dir`.
pub(crate) fn single(dir: &Path) -> QuorumConfig {
    QuorumConfig::single(NodeId(1), dir)
}

/// Waits until `condition` holds. Polls, because the conditions look at several members at once.
pub(crate) async fn until(what: &str, mut condition: impl FnMut() -> bool) {
    let waited = tokio::time::timeout(PATIENCE, async {
        while !condition() {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    });
    waited.await.unwrap_or_else(|_| panic!("{what}: not within {PATIENCE:?}"));
}

/// Retries a proposal until it is committed or rejected. A new leader must first reach a majority, and a new
/// member must first find the leader.
pub(crate) async fn propose(member: &Quorum, command: Command) -> Committed {
    let command = Arc::new(command);
    let proposing = async {
        loop {
            match member.propose(command.clone()).await {
                Ok(proposed) => return proposed,
                Err(error) if error.effect() == Effect::None => {
                    tokio::time::sleep(Duration::from_millis(5)).await;
                }
                Err(error) => panic!("{error}"),
            }
        }
    };
    tokio::time::timeout(PATIENCE, proposing).await.expect("a leader within the patience")
}

/// Proposes until it is carried out.
pub(crate) async fn commit(member: &Quorum, command: Command) -> LogIndex {
    let (index, verdict) = propose(member, command).await;
    verdict.unwrap();
    index
}

/// Waits until one of `members` leads and the cluster has its id everywhere.
pub(crate) async fn leader_of(members: &[Quorum]) -> Quorum {
    let leads =
        |member: &&Quorum| member.status().role == Role::Leader && member.image().cluster_id().is_some();
    until("a leader", || members.iter().any(|member| leads(&member))).await;
    members.iter().find(leads).expect("just seen").clone()
}

/// Waits until all have applied the same entries, and checks that their images are equal byte for byte.
/// Members keep applying entries, so only images with the same index are compared.
pub(crate) async fn agree(members: &[Quorum]) {
    let mut images = Vec::new();
    until("equal indexes", || {
        images = members.iter().map(Quorum::image).collect();
        images.windows(2).all(|pair| pair[0].applied() == pair[1].applied())
    })
    .await;
    let images: Vec<_> = images.iter().map(encode_snapshot).collect();
    assert!(images.windows(2).all(|pair| pair[0] == pair[1]), "images differ at the same index");
}

/// Transfers leadership to `heir`. If `heir` lacks an entry and another member is elected, retries with that
/// leader.
pub(crate) async fn transfer_leadership_to(heir: &Quorum, members: &[Quorum]) {
    let handing = async {
        while heir.role() != Role::Leader {
            for member in members {
                member.transfer_lead(heir.node()).await;
            }
            let leads = async {
                while heir.role() != Role::Leader {
                    heir.other_role(heir.role()).await;
                }
            };
            let _ = tokio::time::timeout(Duration::from_secs(1), leads).await;
        }
    };
    tokio::time::timeout(PATIENCE, handing).await.expect("the heir takes the lead within the patience");
}
