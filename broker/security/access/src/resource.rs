use crate::Operation::{self, *};

/// The target of an operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Resource<'a> {
    /// The cluster as a whole.
    Cluster,
    /// A topic by its name, whether it exists or not.
    Topic(&'a str),
    /// A consumer group by its id, whether it exists or not.
    Group(&'a str),
    /// A producer's transactions, by their id.
    TransactionalId(&'a str),
    /// A delegation token, by its id.
    DelegationToken(&'a str),
    /// A user on whose behalf others request delegation tokens, such as `User:alice`.
    User(&'a str),
}

impl<'a> Resource<'a> {
    /// The name of the cluster resource in ACLs.
    pub const CLUSTER: &'static str = "kafka-cluster";

    /// Kafka's code for the resource type.
    pub fn number(self) -> i8 {
        match self {
            Self::Topic(_) => 2,
            Self::Group(_) => 3,
            Self::Cluster => 4,
            Self::TransactionalId(_) => 5,
            Self::DelegationToken(_) => 6,
            Self::User(_) => 7,
        }
    }

    /// Its name in ACLs.
    pub fn name(self) -> &'a str {
        match self {
            Self::Cluster => Self::CLUSTER,
            Self::Topic(name)
            | Self::Group(name)
            | Self::TransactionalId(name)
            | Self::DelegationToken(name)
            | Self::User(name) => name,
        }
    }

    /// The operations that have a meaning for such a resource.
    pub fn operations(self) -> &'static [Operation] {
        match self {
            Self::Cluster => {
                &[Create, Alter, Describe, ClusterAction, DescribeConfigs, AlterConfigs, IdempotentWrite]
            }
            Self::Topic(_) => &[Read, Write, Create, Delete, Alter, Describe, DescribeConfigs, AlterConfigs],
            Self::Group(_) => &[Read, Delete, Describe, DescribeConfigs, AlterConfigs],
            Self::TransactionalId(_) => &[Describe, Write, TwoPhaseCommit],
            Self::DelegationToken(_) => &[Describe],
            Self::User(_) => &[CreateTokens, DescribeTokens],
        }
    }
}
