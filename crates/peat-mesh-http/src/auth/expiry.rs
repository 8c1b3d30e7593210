//! Ends running requests when their token expires or is revoked, for all routes.
//!
//! A WebSocket is no request any more after its upgrade, so it closes itself.

use std::io;

use axum::body::{Body, HttpBody};
use axum::extract::Request;
use axum::http::header;
use axum::response::{IntoResponse, Response};
use axum::routing::Route;
use futures_util::{FutureExt, StreamExt};
use peat_mesh_runtime::Node;

use super::{Need, run};
use crate::error::ApiError;
use crate::response::fail_when;

pub(crate) const ACCESS_ENDED: &str = "the token has expired or was revoked";

/// Runs a request and sends its response, as long as the caller has access.
pub(super) async fn while_valid(caller: &Node, need: Need, request: Request, route: &Route) -> Response {
    let refusal = || ApiError::Unauthenticated(ACCESS_ENDED.to_owned()).into_response();
    let response = match need {
        Need::Probe | Need::Nothing | Need::Metrics => return run(route, request).await,
        _ if request.method().is_safe() => tokio::select! {
            biased;
            response = run(route, request) => response,
            () = caller.until_access_ends() => return refusal(),
        },
        // The bodies of imports, uploads and restores can take hours.
        Need::Writer | Need::Fleet | Need::Admin => {
            let response = run(route, request.map(|body| fail_when(body, access_ends(caller.clone())))).await;
            if response.status().is_client_error() && caller.until_access_ends().now_or_never().is_some() {
                return refusal();
            }
            response
        }
        // A write that has arrived gets its true result.
        Need::Principal | Need::Socket => run(route, request).await,
    };
    if response.body().size_hint().exact().is_some() {
        return response;
    }
    let ended = access_ends(caller.clone());
    match response.headers().get(header::CONTENT_TYPE) {
        // A stream of events is complete after each event.
        Some(kind) if kind == "text/event-stream" => {
            response.map(|body| Body::from_stream(body.into_data_stream().take_until(ended)))
        }
        _ => response.map(|body| fail_when(body, ended)),
    }
}

async fn access_ends(caller: Node) -> io::Error {
    caller.until_access_ends().await;
    io::Error::other(ACCESS_ENDED)
}
