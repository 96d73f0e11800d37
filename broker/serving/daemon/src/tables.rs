//! Connects the tables of topics to the warehouse, and describes how query engines reach them.

use std::convert::Infallible;
use std::net::SocketAddr;

use aquifer_console::{AccessMode, Registry};
use aquifer_image::Endpoint;
use aquifer_lifecycle::{Broker, BrokerDeps};
use aquifer_objects::StoreOptions;
use aquifer_runtime::OnEnd;
use aquifer_settings::Settings;
use aquifer_tables::{OpenWarehouse, Tables, TablesParts};
use aquifer_types::tables::{CATALOG_PATH, TableAccess};

use crate::console::details::address;
use crate::host::Machine;

pub(crate) fn start(
    machine: &Machine<'_>,
    deps: &BrokerDeps,
    broker: &Broker,
    registry: Option<Registry>,
) -> Tables {
    let parts = TablesParts {
        node: broker.node,
        options: machine.storage.tables.options.clone(),
        topic_defaults: machine.settings.partitions.options.clone(),
        open_warehouse: opener(machine, deps),
        registry,
        metadata: broker.metadata.clone(),
        partitions: broker.partitions.clone(),
        clock: deps.clock.clone(),
        random: deps.random.clone(),
    };
    let tables = Tables::new(parts, deps.port.as_ref().map(|port| (&port.peers, &port.listener)));
    let (work, stopping) = (tables.run(), deps.tasks.serving.stopping().clone());
    deps.tasks.serving.spawn("tables", OnEnd::Continue, async move {
        stopping.run_until_cancelled(work).await;
        Ok::<_, Infallible>(())
    });
    tables
}

fn opener(machine: &Machine<'_>, deps: &BrokerDeps) -> OpenWarehouse {
    let options = StoreOptions { drives: machine.drives.clone(), ..machine.storage.tables.store.clone() };
    let (clock, random) = (deps.clock.clone(), deps.random.clone());
    Box::new(move |url| {
        let (options, clock, random) = (options.clone(), clock.clone(), random.clone());
        Box::pin(async move {
            let opened = aquifer_objects::open(&url, &options, clock, random).await;
            opened.map_err(|error| format!("cannot open the warehouse (table.store.url): {error}"))
        })
    })
}

/// `http` is the address on which the HTTP port listens.
pub(crate) fn access(
    settings: &Settings,
    mode: &AccessMode,
    http: Option<SocketAddr>,
    endpoints: &[Endpoint],
) -> TableAccess {
    let scheme = if settings.http.tls.is_some() { "https" } else { "http" };
    let url = |http: SocketAddr| {
        // Clients know the broker by its advertised name, and certificates are issued for that name.
        let advertised = endpoints.first().filter(|_| !http.ip().is_loopback());
        let place =
            advertised.map_or_else(|| http.to_string(), |endpoint| address(&endpoint.host, http.port()));
        format!("{scheme}://{place}{CATALOG_PATH}")
    };
    let (catalog_url, credential) = match mode {
        AccessMode::Open(_) => {
            (http.map(url), settings.http.password.as_ref().map(|_| "aquifer:HTTP_PASSWORD"))
        }
        AccessMode::Login(_) => (http.map(url), Some("USER:PASSWORD")),
        AccessMode::Closed(_) => (None, None),
    };
    let tables = settings.storage.as_ref().map(|storage| &storage.tables);
    let on_s3 = tables.filter(|tables| {
        tables.options.url().is_some_and(|url| url.starts_with("s3:")) && tables.store.s3.path_style
    });
    let s3_endpoint =
        on_s3.and_then(|tables| aquifer_options::entries(tables.store.s3.endpoint.as_deref()?).next());
    TableAccess {
        catalog_url,
        credential: credential.map(str::to_owned),
        s3_endpoint: s3_endpoint.map(str::to_owned),
    }
}
