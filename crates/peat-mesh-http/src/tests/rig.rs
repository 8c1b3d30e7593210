//! The routes on a node without a network.

use std::ops::Deref;

use axum::Router;
use axum::body::Body;
use axum::http::{HeaderMap, Request, StatusCode};
use peat_mesh_runtime::internals::rig;
pub(crate) use peat_mesh_runtime::internals::rig::{
    BROADCAST_CHANGES, CONNECTED, UNNAMED, doc, object, secret, signed, within,
};
use serde_json::Value;
use tower::ServiceExt;

use crate::HttpAccess;
use crate::auth::guard::Sites;
use crate::server::router::router;
use crate::state::AppState;

/// Sends the requests of [`Rig::send`].
pub(super) const CLIENT: &str = "address 0.0.0.0";

/// The settings of a node that clients know as `mesh.example`, and whose API is also for another web site and an app.
pub(super) fn sites() -> Sites {
    Sites {
        hosts: vec!["mesh.example".to_owned()],
        origins: vec!["https://app.example".to_owned(), "capacitor://localhost".to_owned()],
    }
}

pub(crate) struct Rig {
    pub(super) app: AppState,
    node: rig::Rig,
}

impl Deref for Rig {
    type Target = rig::Rig;

    fn deref(&self) -> &rig::Rig {
        &self.node
    }
}

impl Rig {
    pub(crate) fn new() -> Self {
        Self::with_peer(true, false)
    }

    /// Creates a node. `agrees`: whether the connected peer confirms everything. If not, it never answers.
    pub(crate) fn with_peer(ready: bool, agrees: bool) -> Self {
        Self::of(rig::Rig::with_peer(ready, agrees))
    }

    pub(super) fn of(node: rig::Rig) -> Self {
        Self { app: AppState::new(node.node(), &sites(), HttpAccess::open()), node }
    }

    /// Creates a node whose clients need tokens.
    pub(super) fn with_tokens() -> Self {
        Self::new().needing_tokens()
    }

    pub(super) fn needing_tokens(self) -> Self {
        let access = HttpAccess::with_tokens(peat_mesh_runtime::Rights::default());
        Self { app: AppState::new(self.node(), &sites(), access), ..self }
    }

    pub(super) fn router(&self) -> Router {
        router(self.app.clone())
    }

    pub(super) async fn get(&self, uri: &str) -> Reply {
        self.send(Request::get(uri), "").await
    }

    pub(super) async fn put_json(&self, uri: &str, body: &'static str) -> Reply {
        self.send(Request::put(uri).header("content-type", "application/json"), body).await
    }

    /// Sends a request such as `GET login` with a token and a JSON body.
    pub(super) async fn call(&self, token: &str, line: &str, body: &Value) -> Reply {
        let (method, path) = line.split_once(' ').unwrap();
        let request = Request::builder().method(method).uri(format!("/api/v1/{path}"));
        let request = request.header("authorization", format!("Bearer {token}"));
        self.send(request.header("content-type", "application/json"), body.to_string()).await
    }

    pub(super) async fn send(&self, request: axum::http::request::Builder, body: impl Into<Body>) -> Reply {
        let request = request.body(body.into()).unwrap();
        let response = self.router().oneshot(request).await.unwrap();
        let (head, body) = response.into_parts();
        let body = axum::body::to_bytes(body, usize::MAX).await.unwrap();
        let text = String::from_utf8(body.into()).unwrap();
        Reply { status: head.status, headers: head.headers, text }
    }
}

#[derive(Debug)]
pub(super) struct Reply {
    pub(super) status: StatusCode,
    pub(super) headers: HeaderMap,
    pub(super) text: String,
}

impl Reply {
    pub(super) fn json(&self) -> Value {
        assert_eq!(self.header("content-type"), "application/json", "{self:?}");
        serde_json::from_str(&self.text).unwrap()
    }

    pub(super) fn header(&self, name: &str) -> &str {
        self.headers.get(name).map_or("", |value| value.to_str().unwrap())
    }
}
