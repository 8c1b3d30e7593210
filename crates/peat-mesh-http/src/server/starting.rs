//! Answers clients while a node takes long to start, as after a crash with a large store.
//!
//! `/health` fails meanwhile, because programs wait for it before their first request. A supervisor that would end the node asks with
//! `starting=ok` instead.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use axum::http::{StatusCode, Uri};
use axum::response::{IntoResponse, Response};
use axum::{Json, Router};
use hyper_util::rt::TokioIo;
use hyper_util::service::TowerToHyperService;
use peat_mesh_runtime::StartupProgress;
use rustls::ServerConfig;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};
use tokio_rustls::TlsAcceptor;
use tokio_util::sync::CancellationToken;

use super::connection::http;
use super::router::without_tls;
use super::socket::LingeringClose;
use super::tls::HANDSHAKE;
use crate::auth::guard::{Hosts, Sites};
use crate::error::ApiError;
use crate::json;

/// Clients wait through a shorter start, and notice nothing of it.
const SILENT_TIME: Duration = Duration::from_secs(5);
/// Longest time for one connection. Probes have 5 s, and can wait behind silent connections.
const CONNECTION_TIME_MAX: Duration = Duration::from_secs(3);
/// Most connections at the same time. Further ones wait in the kernel.
const CONNECTIONS_COUNT_MAX: usize = 256;
/// How long the last answers can delay the real server.
const LAST_ANSWERS_TIME_MAX: Duration = Duration::from_millis(500);
/// Wait after a failed accept.
const ACCEPT_RETRY: Duration = Duration::from_millis(100);

/// Answers until the node has `started`.
pub(super) async fn answer(
    listener: std::net::TcpListener,
    tls: Option<Arc<ServerConfig>>,
    sites: Sites,
    progress: StartupProgress,
    started: CancellationToken,
) {
    let tls = tls.map(|config| {
        let mut config = Arc::unwrap_or_clone(config);
        config.alpn_protocols = vec![b"http/1.1".to_vec()];
        TlsAcceptor::from(Arc::new(config))
    });
    let mut connections = JoinSet::new();
    let accept = async {
        sleep(SILENT_TIME).await;
        let Ok(listener) = TcpListener::from_std(listener) else { return };
        let hosts = Hosts::new(&progress.node_name(), &sites);
        let routes =
            Router::new().fallback(move |uri: Uri| std::future::ready(respond(&uri, &progress))).layer(hosts);
        loop {
            tokio::select! {
                Some(_) = connections.join_next() => {}
                accepted = listener.accept(), if connections.len() < CONNECTIONS_COUNT_MAX => match accepted {
                    Ok((socket, _)) => {
                        let greeted = greet(socket, tls.clone(), routes.clone(), started.clone());
                        connections.spawn(timeout(CONNECTION_TIME_MAX, greeted));
                    }
                    Err(_) => sleep(ACCEPT_RETRY).await,
                },
            }
        }
    };
    started.run_until_cancelled(accept).await;
    // The rest ends with the set.
    let _ = timeout(LAST_ANSWERS_TIME_MAX, async { while connections.join_next().await.is_some() {} }).await;
}

async fn greet(
    socket: TcpStream,
    tls: Option<TlsAcceptor>,
    routes: Router,
    started: CancellationToken,
) -> io::Result<()> {
    let mut first = [0];
    socket.peek(&mut first).await?;
    let is_local = socket.peer_addr()?.ip().to_canonical().is_loopback();
    let socket = LingeringClose::new(socket, started);
    match tls {
        Some(tls) if first == [HANDSHAKE] => serve(tls.accept(socket).await?, routes).await,
        Some(_) if !is_local => serve(socket, without_tls()).await,
        _ => serve(socket, routes).await,
    }
}

async fn serve(stream: impl AsyncRead + AsyncWrite + Unpin, routes: Router) -> io::Result<()> {
    http(CONNECTION_TIME_MAX, false)
        .serve_connection(TokioIo::new(stream), TowerToHyperService::new(routes))
        .await
        .map_err(io::Error::other)
}

fn respond(uri: &Uri, progress: &StartupProgress) -> Response {
    let (name, state) = (progress.node_name(), progress.to_string());
    match uri.path() {
        "/api/v1/health" => {
            let is_stuck = progress.is_stuck();
            let is_patient =
                uri.query().is_some_and(|query| query.split('&').any(|pair| pair == "starting=ok"));
            let code = if is_patient && !is_stuck { StatusCode::OK } else { StatusCode::SERVICE_UNAVAILABLE };
            let (status, reason) = match is_stuck {
                true => {
                    ("unhealthy", format!("the node's startup makes no progress; check the disk: {state}"))
                }
                false => ("starting", state),
            };
            (code, Json(json::Health { status, node_id: &name, reason: Some(reason) })).into_response()
        }
        "/api/v1/ready" => {
            (StatusCode::SERVICE_UNAVAILABLE, Json(json::Ready::starting(&name, state))).into_response()
        }
        _ => ApiError::Starting { state }.into_response(),
    }
}
