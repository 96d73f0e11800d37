//! Adds subcommands that use the admin API to a command of `aquifer-cli`.

use clap::{ArgMatches, Args, FromArgMatches, Subcommand};

/// The arguments of either a subcommand of `aquifer-cli`, or one of this crate.
#[derive(Debug)]
pub(crate) enum Extended<K, A> {
    Kafka(K),
    Admin(A),
}

impl<K: Args, A: Subcommand> Args for Extended<K, A> {
    fn augment_args(command: clap::Command) -> clap::Command {
        A::augment_subcommands(K::augment_args(command))
    }

    fn augment_args_for_update(command: clap::Command) -> clap::Command {
        Self::augment_args(command)
    }
}

impl<K: Args, A: Subcommand> FromArgMatches for Extended<K, A> {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        match matches.subcommand_name().is_some_and(A::has_subcommand) {
            true => A::from_arg_matches(matches).map(Self::Admin),
            false => K::from_arg_matches(matches).map(Self::Kafka),
        }
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        *self = Self::from_arg_matches(matches)?;
        Ok(())
    }
}
