//! The HTTP, SSE and WebSocket API of a node. `docs/http.md` explains the API, and `/api/docs` lists all routes.
//!
//! Like any other program, this module uses a node only through the public API of the crate.
//!
//! - `documents`, `queries`, `indexes`, `history`, `bulk`, `backup`, `blobs`, `fetches`, `status`, `timeline`, `about`,
//!   `metrics`, `events`, `websocket`: the routes. `openapi`: their description. `console`: the web page.
//! - `nodes`, `allowed`, `conflicts`, `attachments`, `qr`: routes for user interfaces.
//! - `files`: the static files of an app. `compression`: which responses are compressed.
//! - `table`: CSV, Excel and GeoJSON as documents.
//! - `live`: what event streams have in common. `edits`, `lookup`: the routes for clients with a copy of their own.
//! - `request`: parses and checks requests. `decoding`: their compression and encoding. `json`, `error`: the bodies of responses.
//! - `guard`: refuses requests of web pages of other sites. `auth`: finds out who sends a request, and what the sender can do.
//! - `places`, `bodies`, `answers`, `proxies`: what clients share, and who is a client.
//! - `rules`, `tokens`: the routes for access rules and tokens. `audit`: the log of refused requests.
//! - `front`: accepts connections, and answers probes. `server`, `connection`, `http2`, `closing`, `socket`, `tls`, `pem`: connections,
//!   how they end, and their certificate.

mod about;
mod acks;
mod allowed;
mod answers;
mod attachments;
mod audit;
mod auth;
mod backup;
mod blobs;
mod bodies;
mod bulk;
mod closing;
mod collections;
mod compression;
mod conflicts;
mod connection;
mod console;
mod deadlines;
mod decoding;
mod documents;
mod edits;
mod error;
mod events;
mod fetches;
mod files;
mod front;
mod guard;
mod history;
mod http2;
mod indexes;
mod json;
mod live;
mod lookup;
mod members;
mod metrics;
mod nodes;
mod openapi;
mod pem;
mod places;
mod proxies;
mod qr;
mod queries;
mod repeats;
mod request;
mod rules;
mod server;
mod socket;
mod status;
mod table;
mod take;
#[cfg(test)]
mod tests;
mod timeline;
mod tls;
mod tokens;
mod websocket;

use std::convert::Infallible;
use std::sync::Arc;
use std::time::SystemTime;

use axum::Router;
use axum::extract::{FromRef, Request};
use axum::http::{Method, Uri};
use axum::response::{IntoResponse, Response};
use axum::routing::Route;
use futures_util::FutureExt;
use tokio::runtime::Handle;
use tower::layer::layer_fn;
use tower::service_fn;
use utoipa::OpenApi;
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

pub use self::about::{LogTail, ShownSetting};
pub use self::auth::{HttpAccess, Issuers, RoleRights};
pub use self::server::{HttpListener, HttpServer};

use self::about::About;
use self::auth::{Auth, authenticate};
use self::bodies::Bodies;
use self::error::ApiError;
use self::guard::{Hosts, Sites};
use self::places::{Place, Places};
use self::proxies::Proxies;
use self::timeline::Timeline;
use peat_mesh_runtime::Node;

/// Maximum number of event streams at the same time, SSE and WebSocket together.
const STREAMS_COUNT_MAX: usize = 1536;
/// Maximum number of WebSockets that wait for the token of their client.
const LOGINS_COUNT_MAX: usize = 256;
/// Maximum number of RxDB sockets that wait for a token. Their messages can be large.
const RXDB_LOGINS_COUNT_MAX: usize = 8;
/// Maximum number of clients that wait for sync at the same time.
const WAITS_COUNT_MAX: usize = 256;
/// Maximum number of imports and exports at the same time. Each uses up to 16 MiB of memory, and tables share more.
const BULK_COUNT_MAX: usize = 4;
/// Maximum number of blob uploads at the same time. Each uses up to 5 MiB of memory.
const UPLOADS_COUNT_MAX: usize = 8;
/// Maximum number of blob downloads at the same time. Each uses up to 1 MiB of memory.
const DOWNLOADS_COUNT_MAX: usize = 64;

/// The node of a request, and what all routes share. Each layer of a request clones it, so it is small.
#[derive(Debug, Clone)]
struct AppState {
    node: Node,
    shared: Arc<RouteResources>,
}

impl std::ops::Deref for AppState {
    type Target = RouteResources;

    fn deref(&self) -> &RouteResources {
        &self.shared
    }
}

/// Settings of the server, and places and permits for limited resources.
#[derive(Debug, Clone)]
struct RouteResources {
    hosts: Hosts,
    auth: Arc<Auth>,
    proxies: Arc<Proxies>,
    streams: Places,
    logins: Places,
    rxdb_logins: Places,
    bulk: Places,
    tables: bulk::tables::TableMemory,
    bodies: Bodies,
    uploads: Places,
    downloads: Places,
    waits: Places,
    timeline: Timeline,
    about: About,
    files: Option<files::AppFiles>,
    bulk_keys: repeats::BulkKeys,
}

impl AppState {
    fn new(node: Node, sites: &Sites, access: HttpAccess) -> Self {
        let shared = RouteResources {
            auth: Arc::new(Auth::new(access, &node)),
            hosts: Hosts::new(node.name(), sites),
            timeline: Timeline::start(&node),
            about: About::default(),
            files: None,
            bulk_keys: repeats::BulkKeys::default(),
            proxies: Arc::default(),
            streams: Places::new(STREAMS_COUNT_MAX),
            logins: Places::new(LOGINS_COUNT_MAX),
            rxdb_logins: Places::new(RXDB_LOGINS_COUNT_MAX),
            bulk: Places::new(BULK_COUNT_MAX),
            tables: bulk::tables::TableMemory::default(),
            bodies: Bodies::default(),
            uploads: Places::new(UPLOADS_COUNT_MAX),
            downloads: Places::new(DOWNLOADS_COUNT_MAX),
            waits: Places::new(WAITS_COUNT_MAX),
        };
        Self { node, shared: Arc::new(shared) }
    }

    /// Returns the client for which the places of this request count.
    fn client(&self) -> &str {
        self.node.client().unwrap_or_default()
    }

    /// Takes a place for an event stream of a client. Check its rights before.
    fn stream(&self, caller: &Node) -> Result<Place, ApiError> {
        let place = self.streams.take(caller.client().unwrap_or_default());
        place.ok_or(ApiError::Busy { what: "event streams" })
    }

    /// Waits for sync in a place of the client.
    async fn wait<T>(&self, synced: impl Future<Output = T>) -> Result<T, ApiError> {
        let busy = || ApiError::Busy { what: "clients that wait for sync" };
        let place = self.waits.take(self.client()).ok_or_else(busy)?;
        tokio::select! {
            result = synced => Ok(result),
            () = place.lost() => Err(busy()),
        }
    }
}

impl FromRef<AppState> for Node {
    fn from_ref(app: &AppState) -> Node {
        app.node.clone()
    }
}

/// Returns all routes. The annotation of a handler has its path and method, and describes it for the OpenAPI document.
fn routes() -> OpenApiRouter<AppState> {
    OpenApiRouter::with_openapi(openapi::Api::openapi())
        .routes(routes!(status::health))
        .routes(routes!(status::ready))
        .routes(routes!(status::node))
        .routes(routes!(status::peers))
        .routes(routes!(status::peer))
        .routes(routes!(status::topology))
        .routes(routes!(nodes::list))
        .routes(routes!(timeline::list))
        .routes(routes!(status::network))
        .routes(routes!(about::log))
        .routes(routes!(about::settings))
        .routes(routes!(status::sync))
        .routes(routes!(documents::collections))
        .routes(routes!(collections::list))
        .routes(routes!(collections::read, collections::write))
        .routes(routes!(collections::adopt))
        .routes(routes!(collections::sync))
        .routes(routes!(queries::list, documents::create, queries::delete))
        .routes(routes!(documents::read, documents::write, documents::patch, documents::delete))
        .routes(routes!(status::replicas))
        .routes(routes!(history::changes))
        .routes(routes!(history::conflicts))
        .routes(routes!(conflicts::list))
        .routes(routes!(history::restore))
        .routes(routes!(queries::query))
        .routes(routes!(bulk::batch))
        .routes(routes!(edits::write))
        .routes(routes!(lookup::read))
        .routes(routes!(bulk::import))
        .routes(routes!(bulk::tables::preview))
        .routes(routes!(bulk::export::export))
        .routes(routes!(backup::save, backup::merge))
        .routes(routes!(take::read, take::write))
        .routes(routes!(indexes::list))
        .routes(routes!(indexes::read, indexes::write, indexes::delete))
        .routes(routes!(blobs::list, blobs::add))
        .routes(routes!(blobs::read, blobs::head, blobs::delete))
        .routes(routes!(blobs::status))
        .routes(routes!(attachments::list))
        .routes(routes!(fetches::start, fetches::cancel))
        .routes(routes!(fetches::progress))
        .routes(routes!(events::events))
        .routes(routes!(websocket::rxdb::upgrade))
        .routes(routes!(websocket::upgrade))
        .routes(routes!(auth::login::who, auth::login::login, auth::login::logout))
        .routes(routes!(auth::exchange::exchange))
        .routes(routes!(auth::exchange::renew))
        .routes(routes!(tokens::list, tokens::create))
        .routes(routes!(tokens::revoke))
        .routes(routes!(members::list, members::add))
        .routes(routes!(members::invite))
        .routes(routes!(members::revoke))
        .routes(routes!(members::repair))
        .routes(routes!(rules::list))
        .routes(routes!(rules::test))
        .routes(routes!(allowed::read))
        .routes(routes!(qr::draw))
        .routes(routes!(rules::read, rules::write, rules::delete))
        .routes(routes!(metrics::metrics))
        .routes(routes!(openapi::document))
        .routes(routes!(openapi::page))
        .routes(routes!(console::page))
        .routes(routes!(console::file))
        .routes(routes!(console::own_page))
        .routes(routes!(console::short_page))
}

fn router(app: AppState) -> Router {
    let router = Router::from(routes()).method_not_allowed_fallback(wrong_method).fallback(no_route);
    let state = app.clone();
    // Each request copies the layers of its route, and this one is only a pointer.
    let answers = layer_fn(move |route| {
        let shared = Arc::new((state.clone(), route));
        service_fn(move |request| respond(Arc::clone(&shared), request).boxed())
    });
    router.layer((app.hosts.clone(), app.hosts.cors(), compression::layer(), answers)).with_state(app)
}

/// Answers with a file of the app, or with the route if the sender may use it.
async fn respond(shared: Arc<(AppState, Route)>, request: Request) -> Result<Response, Infallible> {
    let (app, route) = &*shared;
    let response = match app.files.as_ref().filter(|_| files::is_requested(&request)) {
        Some(folder) => Box::pin(files::serve(folder.clone(), request)).await,
        None => authenticate(app, request, route).await,
    };
    Ok(response.map_or_else(IntoResponse::into_response, compression::fused))
}

/// Returns the routes for clients that should use TLS: each request gets an error.
fn without_tls() -> Router {
    Router::new().fallback(async || ApiError::NeedsTls)
}

/// Returns the routes for probes, which need neither the runtime of the node nor an issuer of tokens.
fn probes() -> Router<AppState> {
    let probes = OpenApiRouter::default().routes(routes!(status::health)).routes(routes!(status::ready));
    Router::from(probes).method_not_allowed_fallback(wrong_method)
}

/// Returns the routes for connections that begin with a probe. All other requests run in the runtime of the node.
fn probes_first(app: AppState, runtime: Handle, all: Router) -> Router {
    let others = async move |request: Request| connection::run_in(runtime, all, request).await;
    let probes = probes().layer(app.hosts.cors());
    probes.layer(app.hosts.clone()).fallback(others).with_state(app)
}

/// Returns the routes for connections beyond the limit: probes work, everything else gets an error.
fn overflow(app: AppState) -> Router {
    probes()
        .fallback(async || ApiError::Busy { what: "connections" })
        .layer(app.hosts.clone())
        .with_state(app)
}

/// Returns the clock, in milliseconds since 1970.
fn now_ms() -> i64 {
    SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default().as_millis() as i64
}

async fn no_route(uri: Uri) -> ApiError {
    ApiError::NoRoute { path: uri.path().to_owned() }
}

async fn wrong_method(method: Method, uri: Uri) -> ApiError {
    ApiError::WrongMethod { method, path: uri.path().to_owned() }
}
