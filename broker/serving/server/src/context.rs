//! The state that all connections and handlers of a server share.

use std::sync::Arc;

use aquifer_image::Image;
use aquifer_options::Options;
use aquifer_partition::config::ConfigSources;
use aquifer_runtime::{OnEnd, TaskGroup};
use tokio::sync::Semaphore;

use crate::budget::{FetchMemory, LoginMemory, RequestMemory};
use crate::config::{ConnectionLimits, ListenerLimits, ServerConfig};
use crate::conversions::Conversions;
use crate::keystores::Keystores;
use crate::legacy::LegacyUsage;
use crate::log_limiter::LogLimiter;
use crate::metadata_cache::AllTopicsCache;
use crate::metrics::Metrics;
use crate::moves::MoveHistory;
use crate::quotas::Quotas;
use crate::services::Services;
use crate::sessions::FetchSessions;
use crate::slabs::Slabs;
use crate::spec::ApiSpec;
use crate::steering::Steering;
use crate::tokens::Tokens;

/// The maximum number of login steps in progress. Each may occupy a thread of the pool that also reads and writes files.
const MAX_CONCURRENT_LOGINS: usize = 32;

/// The shared state of a server.
pub(crate) struct Context {
    pub(crate) config: ServerConfig,
    pub(crate) services: Services,
    /// The served APIs, ordered by key.
    pub(crate) apis: Vec<&'static ApiSpec>,
    /// Memory of requests.
    pub(crate) requests: RequestMemory,
    /// Memory of requests before the login.
    pub(crate) login_memory: LoginMemory,
    pub(crate) slabs: Slabs,
    /// Memory of fetched records that are not sent yet.
    pub(crate) fetches: FetchMemory,
    pub(crate) conversions: Conversions,
    pub(crate) sessions: FetchSessions,
    pub(crate) all_topics_metadata: AllTopicsCache,
    pub(crate) metrics: Metrics,
    pub(crate) log_limiter: LogLimiter,
    pub(crate) legacy: LegacyUsage,
    pub(crate) quotas: Arc<Quotas>,
    pub(crate) tokens: Tokens,
    pub(crate) keystores: Keystores,
    /// Limits the login steps in progress.
    pub(crate) logins: Semaphore,
    pub(crate) moves: Arc<MoveHistory>,
    pub(crate) steering: Steering,
    pub(crate) tasks: TaskGroup,
}

impl Context {
    /// Creates the state, and starts the tasks that maintain it.
    pub(crate) fn start(
        config: ServerConfig,
        apis: Vec<&'static ApiSpec>,
        services: Services,
        tasks: &TaskGroup,
    ) -> Arc<Self> {
        let requests = RequestMemory::new(config.limits.request_memory_bytes);
        let fetches = FetchMemory::new(config.limits.fetch_memory_bytes);
        let conversions = Conversions::new(config.limits.fetch_memory_bytes);
        let (slots, session_bytes) = (config.limits.max_fetch_sessions, config.limits.fetch_session_bytes);
        let sessions = FetchSessions::new(slots, session_bytes, services.random.clone());
        let metrics = Metrics::new(&apis);
        let slabs = Slabs::default();
        let trimmed = slabs.clone().keep_trimmed(tasks.stopping().child_token());
        tasks.spawn("request memory", OnEnd::Continue, trimmed);
        let quotas = Arc::new(Quotas::new(config.quotas.clone()));
        let images = services.metadata.changes();
        tasks.spawn("quotas", OnEnd::Continue, quotas.clone().follow(images, tasks.stopping().child_token()));
        let tokens = Tokens::new(&config.tokens);
        let moves = Arc::new(MoveHistory::new(config.node, services.metadata.image()));
        let following = moves.clone().follow(services.metadata.changes(), tasks.stopping().child_token());
        tasks.spawn("partition moves", OnEnd::Continue, following);
        let context = Self {
            config,
            services,
            apis,
            requests,
            login_memory: LoginMemory::default(),
            slabs,
            fetches,
            conversions,
            sessions,
            all_topics_metadata: AllTopicsCache::default(),
            metrics,
            log_limiter: LogLimiter::default(),
            legacy: LegacyUsage::default(),
            quotas,
            tokens,
            keystores: Keystores::default(),
            logins: Semaphore::new(MAX_CONCURRENT_LOGINS),
            moves,
            steering: Steering::new(tasks.stopping().child_token()),
            tasks: tasks.clone(),
        };
        let context = Arc::new(context);
        let steered = context.clone();
        tasks.spawn("client steering", OnEnd::Continue, async move {
            steered.steering.follow(steered.services.is_isolated.clone()).await
        });
        if context.tokens.secret().is_some() {
            let (context, stopping) = (context.clone(), tasks.stopping().child_token());
            tasks.spawn("delegation tokens", OnEnd::Continue, async move {
                context.tokens.keep_swept(&context.services, &stopping).await;
                Ok::<(), std::convert::Infallible>(())
            });
        }
        context
    }

    /// The metadata as this node knows it now.
    pub(crate) fn image(&self) -> Arc<Image> {
        self.services.metadata.image()
    }

    /// The current limits on new connections: those of the broker, and those of the listener.
    pub(crate) fn connection_limits(&self, listener: &str) -> (ConnectionLimits, ListenerLimits) {
        let image = self.image();
        let options = ConfigSources::new(&image, self.config.node, &self.config.options, None);
        // Stored values were validated when they were set.
        let of_all = ConnectionLimits::read(&options).unwrap_or_default();
        (of_all, ListenerLimits::read(&options, listener))
    }
}
