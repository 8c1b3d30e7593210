//! Who may use which route: finds the principal of a request, and checks it before the request reaches its route.
//!
//! Documents, blobs and streams check their own access, through [`Node::on_behalf_of`]. All other routes are for admins, unless
//! [`need`] lists them.

pub(crate) mod audit;
mod before_apply;
mod claims;
pub(crate) mod client_secret;
pub(crate) mod cookie;
mod expiry;
pub(crate) mod guard;
mod issuers;
pub(crate) mod jwt;
mod keys;
mod login_page;
pub(crate) mod provider;
pub(crate) mod rejections;
pub(crate) mod renewals;
mod settings;

use std::borrow::Cow;
use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use axum::extract::{MatchedPath, Request};
use axum::http::{HeaderMap, HeaderName, HeaderValue, Method, StatusCode, header};
use axum::response::{IntoResponse, Response};
use axum::routing::Route;
use futures_util::FutureExt;
use peat_mesh_runtime::{Denial, Node, Principal, TimeSource};
use tokio::time::timeout;
use tower::Service;

use self::audit::Audit;
pub(super) use self::expiry::ACCESS_ENDED;
pub(crate) use self::issuers::Issuer;
use self::issuers::Logins;
pub use self::issuers::{Issuers, RoleRights};
use self::renewals::Renewals;
pub use self::settings::HttpAccess;
use self::settings::OpenTo;
use crate::clients::limiter::{FairLimiter, Permit};
use crate::clients::proxies::{Proxies, address_of, is_from_elsewhere};
use crate::clients::{ClientConnection, answers};
use crate::error::{ApiError, Refused};

/// Most tokens whose signature is known to be valid.
const CHECKED_TOKENS_COUNT_MAX: usize = 1_024;
/// Most logins and renewals that wait for providers at the same time.
const PROVIDER_WAITS_COUNT_MAX: usize = 16;
pub(crate) const PROVIDERS_BUSY: ApiError = ApiError::Busy { what: "logins and renewals" };
/// Longest time that the first request with a token waits until the token is recorded, in milliseconds.
const RECORD_MS_MAX: u64 = 1_000;
/// The header that reports a part of the request that had no effect.
pub(super) const WARNING: HeaderName = HeaderName::from_static("peat-warning");
/// The time of a node whose system clock is wrong, in seconds since 1970. Commands on its machine sign their tokens by it.
const TIME: HeaderName = HeaderName::from_static("peat-time");
pub(super) const TOKEN_IGNORED: &str = "the token had no effect, because every client of this node is admin; \
    set PEAT_HTTP_ACCESS=token to try permissions and rules";

/// What a route needs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Need {
    /// Nothing, for probes. They do not wait until the sender is known.
    Probe,
    /// Nothing, for static content.
    Nothing,
    /// The metrics token, if there is one.
    Metrics,
    /// A principal. The route checks the rights.
    Principal,
    /// A principal, which the first message of a WebSocket can also name.
    Socket,
    /// The right to write to any collection.
    Writer,
    /// The right to see the devices of the fleet.
    Fleet,
    Admin,
}

/// Returns what a request needs. `path` has the names of parameters instead of their values.
fn need(method: &Method, path: Option<&str>) -> Need {
    // A request without a route gets 404.
    let Some(path) = path else { return Need::Nothing };
    if path == "/metrics" {
        return Need::Metrics;
    }
    let Some(route) = path.strip_prefix("/api/v1/") else {
        let is_static = ["/", "/console", "/console/", "/console/{file}", "/api/docs"].contains(&path);
        return if is_static { Need::Nothing } else { Need::Admin };
    };
    match route.split('/').next().unwrap_or_default() {
        "health" | "ready" => Need::Probe,
        "login" if route == "login" && method.is_safe() => Need::Principal,
        "login" if route == "login/extend" => Need::Principal,
        "node" | "login" | "openapi.json" => Need::Nothing,
        "documents" if route.ends_with("/erase") => Need::Admin,
        "documents" | "query" | "batch" | "export" | "events" => Need::Principal,
        "collections" if method.is_safe() => Need::Principal,
        "schemas" if route.ends_with("/fields") => Need::Principal,
        "import" | "uploads" => Need::Writer,
        "fleet" if (route == "fleet" || route.starts_with("fleet/devices/")) && method.is_safe() => {
            Need::Fleet
        }
        "edits" | "lookup" => Need::Principal,
        "ws" | "rxdb" => Need::Socket,
        "nodes" | "formation" | "rights" | "conflicts" | "attachments" | "qr" => Need::Principal,
        "blobs" if route == "blobs" && *method == Method::POST => Need::Writer,
        // Reading a blob needs a document that references it.
        "blobs" if route != "blobs" && *method != Method::DELETE => Need::Principal,
        _ => Need::Admin,
    }
}

/// Returns whether a route never needs a token.
pub(super) fn is_public(method: &Method, path: &str) -> bool {
    let checks_itself = path == "/api/v1/login/exchange";
    matches!(need(method, Some(path)), Need::Probe | Need::Nothing) && !checks_itself
}

/// Checks tokens, and counts refused requests.
#[derive(Debug)]
pub(super) struct Auth {
    settings: HttpAccess,
    anonymous: Option<Arc<Principal>>,
    pub(crate) logins: Logins,
    provider_waits: FairLimiter,
    pub(crate) renewals: Renewals,
    checked: Mutex<CheckedTokens>,
    pub(super) audit: Audit,
}

/// Tokens whose signature is known to be valid.
#[derive(Debug, Default)]
struct CheckedTokens {
    /// Changes with the keys of other issuers. Then all tokens are checked again.
    keys_version: u64,
    principals: HashMap<String, Arc<Principal>>,
}

impl Auth {
    /// Must be called in a Tokio runtime.
    pub(super) fn new(mut settings: HttpAccess, node: &Node) -> Self {
        let anonymous = (!settings.anonymous.is_empty())
            .then(|| Arc::new(Principal::anonymous(settings.anonymous.clone())));
        let (issuers, roles) = std::mem::take(&mut settings.logins);
        let logins = Logins::start(issuers, roles, node);
        Self {
            settings,
            anonymous,
            logins,
            provider_waits: FairLimiter::new(PROVIDER_WAITS_COUNT_MAX),
            renewals: Renewals::default(),
            checked: Mutex::default(),
            audit: Audit::default(),
        }
    }

    /// Returns whether the sender of a request is admin without a token.
    fn is_open(&self, headers: &HeaderMap) -> bool {
        match self.settings.open_to {
            OpenTo::Nobody => false,
            OpenTo::ThisMachine => !is_from_elsewhere(headers) && matches!(token(headers), Ok(None)),
            OpenTo::Everyone => true,
        }
    }

    /// Returns whether even a client with a token is an admin.
    pub(crate) fn ignores_tokens(&self) -> bool {
        self.settings.open_to == OpenTo::Everyone
    }

    /// Returns whether a permitted request for metrics can only be from an operator. By default, anyone gets them.
    pub(crate) fn trusts_with_metrics(&self, headers: &HeaderMap) -> bool {
        self.settings.metrics_token.is_some() || self.is_open(headers)
    }

    /// Waits until a client can have a request sent to a provider.
    pub(crate) async fn provider_permit(&self, client: &str) -> Result<Permit, ApiError> {
        let limit = Duration::from_secs(provider::RESPONSE_SECS_MAX);
        self.provider_waits.take_within(client, limit).await.ok_or(PROVIDERS_BUSY)
    }

    /// Returns the principal of a token. The signature is checked only once.
    pub(super) async fn principal(&self, node: &Node, token: &str) -> Result<Arc<Principal>, ApiError> {
        let keys_version = self.logins.version();
        let is_valid =
            |known: &Arc<Principal>| known.expires_ms().is_none_or(|expires_ms| expires_ms > node.now_ms());
        let lock = || self.checked.lock().unwrap_or_else(PoisonError::into_inner);
        {
            let mut checked = lock();
            if checked.keys_version != keys_version {
                *checked = CheckedTokens { keys_version, ..CheckedTokens::default() };
            }
            if let Some(known) = checked.principals.get(token).filter(|known| is_valid(known)) {
                return Ok(Arc::clone(known));
            }
        }
        // In a box, so that the future of each request stays small.
        let (principal, is_final) = Box::pin(self.check(node, token)).await?;
        if !is_final {
            return Ok(principal);
        }
        let mut checked = lock();
        if checked.principals.len() >= CHECKED_TOKENS_COUNT_MAX {
            checked.principals.clear();
        }
        checked.principals.insert(token.to_owned(), Arc::clone(&principal));
        Ok(principal)
    }

    /// Checks a token, and records its holder. Returns `false` with the holder if the next request must try to record it again.
    async fn check(&self, node: &Node, token: &str) -> Result<(Arc<Principal>, bool), ApiError> {
        let limit = Duration::from_millis(RECORD_MS_MAX);
        let (principal, named) = match self.logins.principal(token, node).await {
            Some(login) => (login?, None),
            None => {
                let token = node.authenticate(token).map_err(|error| {
                    issuers::unknown_issuer(token).map_or_else(|| ApiError::from(error), ApiError::from)
                })?;
                (token.principal(), Some(token).filter(|token| !token.is_login()))
            }
        };
        let (recorded, principal) = match named {
            Some(token) => (timeout(limit, node.record_token(&token)).await, principal),
            // A person who logs in must not lose the rights that all clients have.
            None => (
                timeout(limit, node.record_login(&principal)).await,
                principal.with_rights(&self.settings.anonymous),
            ),
        };
        // A node that cannot write must still serve its readers.
        if let Ok(Err(error)) = &recorded {
            tracing::debug!(%error, name = principal.name(), "cannot record a token");
        }
        Ok((Arc::new(principal), !matches!(recorded, Ok(Ok(false)))))
    }

    /// Returns the node as the sender of a request can use it; `None` if the sender has no token and no rights.
    async fn node_for(&self, node: &Node, headers: &HeaderMap) -> Result<Option<Node>, ApiError> {
        if self.is_open(headers) {
            return Ok(Some(node.clone()));
        }
        let principal = match token(headers)? {
            Some(token) => Some(self.principal(node, &token).await?),
            None => self.anonymous.clone(),
        };
        Ok(principal.map(|principal| node.on_behalf_of(principal)))
    }

    pub(crate) fn missing(&self) -> ApiError {
        let cause = match self.settings.open_to {
            OpenTo::ThisMachine => ", because a proxy has forwarded it",
            OpenTo::Nobody | OpenTo::Everyone => "",
        };
        ApiError::Unauthenticated(format!(
            "this request needs a token{cause}; create one where PEAT_FORMATION_SECRET is set, and add --write for writes or --admin \
             for everything: {}",
            self.settings.hint
        ))
    }

    /// Finds the sender of a request; `None` for an anonymous one without rights.
    async fn identify(&self, node: &Node, need: Need, headers: &HeaderMap) -> Result<Option<Node>, ApiError> {
        if need == Need::Probe {
            return Ok(None);
        }
        let caller = self.node_for(node, headers).await;
        let is_valid = |caller: &Node| {
            !matches!(caller.check_admin(), Err(Denial::Blocked { .. } | Denial::Revoked { .. }))
        };
        match need {
            // An invalid cookie must not lock a browser out of the login.
            Need::Nothing => Ok(caller.ok().flatten().filter(is_valid)),
            Need::Socket if !headers.contains_key(header::AUTHORIZATION) => {
                Ok(caller.ok().flatten().filter(is_valid))
            }
            // The metrics token is no token of a principal.
            Need::Metrics => Ok(caller.ok().flatten()),
            _ => caller,
        }
    }

    /// Checks whether the sender of a request can use the route.
    fn permit(&self, need: Need, caller: Option<&Node>, headers: &HeaderMap) -> Result<(), ApiError> {
        match (need, caller.map(Node::check_admin)) {
            (Need::Metrics, _) => self.check_metrics(headers),
            (Need::Probe | Need::Nothing, _) | (_, Some(Ok(()))) => Ok(()),
            // Browsers cannot add a header to a WebSocket.
            (Need::Socket, None) if headers.contains_key(header::UPGRADE) => Ok(()),
            // A proxy has dropped `Upgrade`. The route refuses the request with that cause.
            (Need::Socket, None) if headers.contains_key(header::SEC_WEBSOCKET_KEY) => Ok(()),
            (_, None) => Err(self.missing()),
            (Need::Principal | Need::Socket, Some(Err(Denial::Admin))) => Ok(()),
            (Need::Writer, Some(Err(Denial::Admin))) if caller.is_some_and(Node::can_write_any) => Ok(()),
            (Need::Fleet, _) => Ok(caller.map_or(Err(Denial::Fleet), Node::check_fleet)?),
            (_, Some(Err(denial))) => Err(denial.into()),
        }
    }

    fn check_metrics(&self, headers: &HeaderMap) -> Result<(), ApiError> {
        let Some(wanted) = &self.settings.metrics_token else { return Ok(()) };
        let given = token(headers)?.unwrap_or_default();
        // The comparison takes the same time for every token of this length.
        let differences = given.bytes().zip(wanted.bytes()).fold(0, |all, (one, other)| all | (one ^ other));
        if given.len() == wanted.len() && differences == 0 {
            return Ok(());
        }
        let error = "metrics need the token in PEAT_METRICS_TOKEN_FILE, as Authorization: Bearer";
        Err(ApiError::Unauthenticated(error.to_owned()))
    }
}

/// Returns the token in the header `Authorization`, or in the cookie of a browser.
pub(crate) fn token(headers: &HeaderMap) -> Result<Option<Cow<'_, str>>, ApiError> {
    if let Some(value) = headers.get(header::AUTHORIZATION) {
        let token = value.to_str().ok().and_then(|text| text.split_once(' '));
        let token =
            token.filter(|(scheme, _)| scheme.eq_ignore_ascii_case("bearer")).map(|(_, token)| token.trim());
        let expected = "the Authorization header must be: Bearer, a space, and a token";
        return token
            .map(|token| Some(token.into()))
            .ok_or_else(|| ApiError::Unauthenticated(expected.to_owned()));
    }
    Ok(cookie::cookie_token(headers))
}

/// Checks each request before its route, and logs what was refused or changed by an admin.
pub(super) async fn authenticate(
    auth: &Auth,
    node: &Node,
    proxies: &Proxies,
    mut request: Request,
    route: &Route,
) -> Result<Response, ApiError> {
    let (method, uri) = (request.method().clone(), request.uri().clone());
    let peer = request.extensions().get::<ClientConnection>().cloned();
    let ip = peer.as_ref().map_or(IpAddr::from([0, 0, 0, 0]), |peer| peer.ip);
    let address = match (&peer, proxies.client(ip, request.headers())) {
        (Some(peer), client) if client == ip => Arc::clone(&peer.address),
        (_, client) => address_of(client).into(),
    };
    let need = need(&method, request.extensions().get::<MatchedPath>().map(MatchedPath::as_str));
    let (caller, refusal) = match auth.identify(node, need, request.headers()).await {
        Ok(caller) => {
            let refusal = auth.permit(need, caller.as_ref(), request.headers()).err();
            (caller, refusal)
        }
        Err(error) => (None, Some(error)),
    };
    if let Some(error) = refusal {
        auth.audit.refused(caller.as_ref(), &method, uri.path(), &error);
        // An app asks without a token to learn whether the node accepts visitors.
        if uri.path() != "/api/v1/login" || !matches!(token(request.headers()), Ok(None)) {
            rejections::trace(caller.as_ref(), &error);
        }
        let mut response = error.into_response();
        let clock = node.clock();
        if response.status() == StatusCode::UNAUTHORIZED && clock.source == TimeSource::Peers {
            let secs = clock.now.duration_since(std::time::UNIX_EPOCH).unwrap_or_default().as_secs();
            response.headers_mut().insert(TIME, secs.into());
        }
        return Ok(response);
    }
    if node.awaits_apply() && !before_apply::is_served(need, caller.as_ref(), &method, uri.path()) {
        return Err(ApiError::AwaitsApply);
    }
    // Clients with a token count by its name, whatever their address is.
    let caller = caller.map(|caller| match caller.principal().and_then(Principal::name) {
        Some(_) => caller.with_account(),
        None => caller.for_client(Arc::clone(&address)).with_account(),
    });
    if let Some(peer) = peer {
        peer.permit.count_for(caller.as_ref().and_then(Node::client).unwrap_or(&address));
    }
    request.extensions_mut().insert(Requester { caller: caller.clone(), address });
    let is_token_ignored =
        auth.ignores_tokens() && need != Need::Metrics && !matches!(token(request.headers()), Ok(None));
    let mut response = match caller.as_ref().filter(|caller| caller.principal().is_some()) {
        Some(caller) => Box::pin(expiry::while_valid(caller, need, request, route)).await,
        None => run(route, request).await,
    };
    if caller.as_ref().and_then(Node::principal).is_some_and(claims::lacks_groups) {
        response.headers_mut().insert(WARNING, HeaderValue::from_static(claims::GROUPS_MISSING));
    }
    if is_token_ignored {
        response.headers_mut().insert(WARNING, HeaderValue::from_static(TOKEN_IGNORED));
    }
    let refusal = response.extensions().get().map(|Refused(error)| &**error);
    if let Some(error) = refusal {
        rejections::trace(caller.as_ref(), error);
    }
    if need == Need::Admin && !method.is_safe() {
        auth.audit.changed(caller.as_ref(), &method, uri.path(), response.status());
    } else if let Some(error) = refusal
        && matches!(error.status(), StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN)
    {
        auth.audit.refused(caller.as_ref(), &method, uri.path(), error);
    }
    Ok(match &caller {
        Some(caller) => answers::counted(caller, response),
        None => response,
    })
}

/// Lets a route answer. Routes are always ready.
fn run(route: &Route, request: Request) -> impl Future<Output = Response> + use<> {
    route.clone().call(request).map(|Ok(response)| response)
}

/// The sender of a request.
#[derive(Debug, Clone)]
pub(super) struct Requester {
    /// The node as the sender can use it. `None` if the sender has no rights yet, but can log in.
    pub(super) caller: Option<Node>,
    /// The client as which the sender counts without a token.
    pub(super) address: Arc<str>,
}

/// The node as the sender of this request can use it. Refuses a request without a principal.
#[derive(Debug)]
pub(super) struct Caller(pub(super) Node);

#[cfg(test)]
mod tests;
