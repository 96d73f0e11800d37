//! The Kafka protocol server: reads requests from connections and writes the responses in request order.
//!
//! This crate knows listeners, connections, requests and error codes. It does not know streams, the WAL, objects or consumer groups:
//! its handlers call partitions, the metadata client and the transaction coordinator. Other crates add APIs through [`ApiTable`] and
//! [`handler`]. The entry point is [`Server::start`]; tests pass their own byte streams to [`Server::serve`].
//!
//! ```text
//!  socket ─> frame ─> guard ─> dispatch ─> handler ─> partitions, metadata, coordinators
//!    ^     (limits, (lengths  (ApiTable)      │  effects in request order, waits afterwards
//!    │      budget)  checked)                 v
//!    └──────────── writer: responses in request order, many in one writev
//! ```
//!
//! Modules depend in one direction: `server`, `connection`, `dispatch`, `handlers`, `api`, `call`, `context`, and finally the state
//! that the context holds, such as budgets, quotas and sessions.
//!
//! No input from a socket can cause a panic, an abort or an unbounded allocation: buffers grow only as bytes arrive, a frame reserves
//! its size from a memory budget before it is read, and the guard validates it before it is decoded.

mod access;
mod api;
mod arrival;
mod audit;
mod audit_access;
mod budget;
mod call;
mod config;
mod connection;
mod context;
mod control;
mod conversions;
pub mod creation;
mod dispatch;
mod errors;
mod fetch_turns;
mod frame;
pub mod handler;
mod handlers;
mod health;
mod keystores;
mod legacy;
mod links;
mod listener;
mod lists;
mod log_limiter;
mod login;
mod metadata_cache;
mod metrics;
mod moves;
mod pace;
mod peer;
mod quotas;
mod record_replies;
mod remote_access;
mod reply;
mod server;
mod services;
mod session_cache;
mod sessions;
mod slabs;
mod spec;
mod stall_watch;
mod steering;
pub mod table_configs;
mod throttle;
mod tokens;
pub mod view;
mod wire;

pub use api::{Api, ApiTable};
pub use config::{BrokerOption, ConnectionLimits, Limits, LoginLimits, ServerConfig, TokenOptions};
pub use control::{Decommissioner, Loggers, ROOT_LOGGER};
pub use handlers::CORE_APIS;
pub use health::HealthCheck;
pub use legacy::LegacyClient;
pub use listener::{ConnectionUsage, Listener};
pub use login::Sasl;
pub use metrics::{Metrics, Sample};
pub use moves::{ForwardError, Forwarder};
pub use quotas::{QuotaWindows, ThrottledClient};
pub use remote_access::RemoteAccess;
pub use server::Server;
pub use services::Services;
pub use spec::ApiSpec;
pub use view::Replicas;
