//! What all routes share: the node, the settings of the server, and the limiters.

pub(crate) mod about;
pub(crate) mod timeline;

use std::sync::Arc;

use axum::extract::{FromRef, FromRequestParts};
use axum::http::request::Parts;
use peat_mesh_runtime::Node;

use self::about::About;
use self::timeline::Timeline;
use crate::auth::guard::{Hosts, Sites};
use crate::auth::{Auth, Caller, HttpAccess, Requester};
use crate::clients::TableMemory;
use crate::clients::bodies::Bodies;
use crate::clients::limiter::{FairLimiter, Permit};
use crate::clients::proxies::Proxies;
use crate::clients::repeats::BulkKeys;
use crate::error::ApiError;
use crate::limits::{
    BULK_COUNT_MAX, DOWNLOADS_COUNT_MAX, FORMS_COUNT_MAX, LOGINS_COUNT_MAX, RXDB_LOGINS_COUNT_MAX,
    STREAMS_COUNT_MAX, UPLOADS_COUNT_MAX, WAITS_COUNT_MAX, within_open_files,
};
use crate::response::files::AppFiles;

/// The node of a request, and what all routes share. Each layer of a request clones it, so it is small.
#[derive(Debug, Clone)]
pub(crate) struct AppState {
    pub(crate) node: Node,
    pub(crate) shared: Arc<RouteResources>,
}

impl std::ops::Deref for AppState {
    type Target = RouteResources;

    fn deref(&self) -> &RouteResources {
        &self.shared
    }
}

/// Settings of the server, and the limiters of shared resources.
#[derive(Debug, Clone)]
pub(crate) struct RouteResources {
    pub(crate) hosts: Hosts,
    pub(crate) auth: Arc<Auth>,
    pub(crate) proxies: Arc<Proxies>,
    pub(crate) streams: FairLimiter,
    pub(crate) logins: FairLimiter,
    pub(crate) rxdb_logins: FairLimiter,
    pub(crate) bulk: FairLimiter,
    pub(crate) tables: TableMemory,
    pub(crate) bodies: Bodies,
    pub(crate) uploads: FairLimiter,
    pub(crate) forms: FairLimiter,
    pub(crate) downloads: FairLimiter,
    pub(crate) waits: FairLimiter,
    pub(crate) timeline: Timeline,
    pub(crate) about: About,
    pub(crate) files: Option<AppFiles>,
    pub(crate) bulk_keys: BulkKeys,
}

impl AppState {
    pub(crate) fn new(node: Node, sites: &Sites, access: HttpAccess) -> Self {
        let shared = RouteResources {
            auth: Arc::new(Auth::new(access, &node)),
            hosts: Hosts::new(node.name().as_str(), sites),
            timeline: Timeline::start(&node),
            about: About::default(),
            files: None,
            bulk_keys: BulkKeys::default(),
            proxies: Arc::default(),
            streams: FairLimiter::new(STREAMS_COUNT_MAX),
            logins: FairLimiter::new(LOGINS_COUNT_MAX),
            rxdb_logins: FairLimiter::new(RXDB_LOGINS_COUNT_MAX),
            bulk: FairLimiter::new(BULK_COUNT_MAX),
            tables: TableMemory::default(),
            bodies: Bodies::default(),
            uploads: FairLimiter::new(within_open_files(UPLOADS_COUNT_MAX)),
            forms: FairLimiter::new(within_open_files(FORMS_COUNT_MAX)),
            downloads: FairLimiter::new(DOWNLOADS_COUNT_MAX),
            waits: FairLimiter::new(WAITS_COUNT_MAX),
        };
        Self { node, shared: Arc::new(shared) }
    }

    /// Returns the client for which the permits of this request count.
    pub(crate) fn client(&self) -> &str {
        self.node.client().unwrap_or_default()
    }

    /// Takes a permit for an event stream of a client. Check its rights before.
    pub(crate) fn stream(&self, caller: &Node) -> Result<Permit, ApiError> {
        let permit = self.streams.take(caller.client().unwrap_or_default());
        permit.ok_or(ApiError::Busy { what: "event streams" })
    }

    /// Waits for sync in a permit of the client.
    pub(crate) async fn wait<T>(&self, synced: impl Future<Output = T>) -> Result<T, ApiError> {
        let busy = || ApiError::Busy { what: "clients that wait for sync" };
        let permit = self.waits.take(self.client()).ok_or_else(busy)?;
        tokio::select! {
            result = synced => Ok(result),
            () = permit.lost() => Err(busy()),
        }
    }
}

impl FromRef<AppState> for Node {
    fn from_ref(app: &AppState) -> Node {
        app.node.clone()
    }
}

impl FromRequestParts<AppState> for Caller {
    type Rejection = ApiError;

    async fn from_request_parts(parts: &mut Parts, app: &AppState) -> Result<Self, ApiError> {
        let session = parts.extensions.get::<Requester>().and_then(|session| session.caller.clone());
        session.map(Self).ok_or_else(|| app.auth.missing())
    }
}

impl FromRequestParts<AppState> for AppState {
    type Rejection = ApiError;

    async fn from_request_parts(parts: &mut Parts, app: &AppState) -> Result<Self, ApiError> {
        let Caller(node) = Caller::from_request_parts(parts, app).await?;
        Ok(Self { node, shared: app.shared.clone() })
    }
}
