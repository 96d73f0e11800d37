//! Debian hosts for tests of the deployment: systemd booted by `systemd-nspawn`, and Ansible run against them.
//!
//! Each test runs in its own namespaces, so the kernel removes its processes, mounts, network and hosts
//! however it ends. This crate depends on no product crate, and runs the same commands as an operator.
//!
//! ```text
//!  test ──> in_own_namespaces ──> the same test again, as process 1 of its namespaces
//!                                   ├── Hosts    ──> bridge, overlay over one Debian root, systemd-nspawn, ssh
//!                                   └── Playbook ──> ansible-playbook aquifer.bare_metal.…
//! ```

mod example;
mod hosts;
mod namespaces;
mod playbook;

pub use example::Example;
pub use hosts::{Host, Hosts};
pub use namespaces::in_own_namespaces;
pub use playbook::{Recap, collection, lint, play};
