//! The packages, the Ansible collection, the container image and the Helm chart.

mod bare_metal;
mod containers;
mod older_systems;
mod packages;
