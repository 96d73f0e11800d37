//! The Kafka server: bytes from sockets in, answers out, in order.
//!
//! It knows listeners, connections, requests and error codes. It does not know streams, the WAL or
//! objects: it asks partitions, the metadata client and the group coordinator. Its way in is
//! [`Server::start`]; a simulator hands streams of its own to [`Server::serve`].
//!
//! ```text
//!  socket ─> frame ─> guard ─> dispatch ─> handlers/<api> ─> partitions, metadata, coordinator
//!    ^     (limits, (lengths  (one table:      │  effects in request order, waits afterwards
//!    │      budget)  checked)  ApiVersions)    v
//!    └──────────── writer: replies in request order, many in one writev
//! ```
//!
//! No byte from a socket panics, aborts or over-allocates: buffers grow with what arrived, a frame
//! claims its size from a budget before it is read, and the guard walks it before a decoder sees it.

mod access;
mod api;
mod audit;
mod budget;
mod config;
mod connection;
mod control;
mod creation;
mod dispatch;
mod dynamic;
mod errors;
mod frame;
mod handlers;
mod health;
mod keystores;
mod listener;
mod login;
mod metrics;
mod pace;
mod quotas;
mod refusals;
mod reply;
mod server;
mod session_cache;
mod sessions;
mod slabs;
mod throttle;
mod tokens;
mod users;
mod view;
mod wire;

pub use api::Api;
pub use audit::audited_acl;
pub use config::{BrokerOption, ConnectionLimits, Limits, LoginLimits, ServerConfig, TokenOptions};
pub use control::{Decommissioner, Loggers, ROOT_LOGGER};
pub use handlers::APIS;
pub use health::HealthCheck;
pub use listener::Listener;
pub use login::Sasl;
pub use metrics::{Metrics, Sample};
pub use quotas::QuotaWindows;
pub use server::{Server, Services};
pub use users::{alter_credentials, audited_revocation};
pub use view::Replicas;
