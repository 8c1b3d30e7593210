//! Puts the layers around the routes: guard, CORS, compression and authentication.

use std::convert::Infallible;
use std::sync::Arc;

use axum::Router;
use axum::extract::Request;
use axum::http::{Method, Uri};
use axum::response::{IntoResponse, Response};
use axum::routing::Route;
use futures_util::FutureExt;
use tokio::runtime::Handle;
use tower::layer::layer_fn;
use tower::service_fn;

use super::connection;
use crate::auth::authenticate;
use crate::error::ApiError;
use crate::response::caching::ApiRead;
use crate::response::{compression, files};
use crate::routes;
use crate::state::AppState;

pub(crate) fn router(app: AppState) -> Router {
    let router = Router::from(routes::all()).method_not_allowed_fallback(wrong_method).fallback(no_route);
    let state = app.clone();
    // Each request copies the layers of its route, and this one is only a pointer.
    let answers = layer_fn(move |route| {
        let shared = Arc::new((state.clone(), route));
        service_fn(move |request| respond(Arc::clone(&shared), request).boxed())
    });
    router.layer((app.hosts.clone(), compression::layer(), answers)).with_state(app)
}

/// Answers with a file of the app, or with the route if the sender may use it.
async fn respond(shared: Arc<(AppState, Route)>, request: Request) -> Result<Response, Infallible> {
    let (app, route) = &*shared;
    let read = ApiRead::of(&request);
    let response = match app.files.as_ref().filter(|_| files::is_requested(&request)) {
        Some(folder) => Box::pin(files::serve(folder.clone(), request)).await,
        None => authenticate(&app.auth, &app.node, &app.proxies, request, route).await,
    };
    let mut response = response.map_or_else(IntoResponse::into_response, compression::fused);
    if let Some(read) = read {
        read.finish(&mut response);
    }
    Ok(response)
}

/// Returns the routes for clients that should use TLS: each request gets an error.
pub(crate) fn without_tls() -> Router {
    Router::new().fallback(async || ApiError::NeedsTls)
}

fn probes() -> Router<AppState> {
    Router::from(routes::probes()).method_not_allowed_fallback(wrong_method)
}

/// Returns the routes for connections that begin with a probe. All other requests run in the runtime of the node.
pub(crate) fn probes_first(app: AppState, runtime: Handle, all: Router) -> Router {
    let others = async move |request: Request| connection::run_in(runtime, all, request).await;
    probes().layer(app.hosts.clone()).fallback(others).with_state(app)
}

/// Returns the routes for connections beyond the limit: probes work, everything else gets an error.
pub(crate) fn overflow(app: AppState) -> Router {
    probes()
        .fallback(async || ApiError::Busy { what: "connections" })
        .layer(app.hosts.clone())
        .with_state(app)
}

async fn no_route(uri: Uri) -> ApiError {
    ApiError::prefixed(uri.path()).unwrap_or_else(|| ApiError::NoRoute { path: uri.path().to_owned() })
}

async fn wrong_method(method: Method, uri: Uri) -> ApiError {
    ApiError::WrongMethod { method, path: uri.path().to_owned() }
}
