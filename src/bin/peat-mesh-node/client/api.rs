//! Requests to the API of one node: their token, their timeouts, and their errors as the commands print them.

use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};
use std::sync::{Arc, Once};
use std::time::{Duration, UNIX_EPOCH};

use bytes::Bytes;
use peat_mesh::{Token, TokenKey};
use reqwest::header::{ACCEPT, CONTENT_TYPE, HeaderName};
use reqwest::{Body, Method, StatusCode, redirect};
use serde_json::Value;

use super::address::NodeUrl;
use super::error::{ClientError, first_cause};
use super::response::{NodeResponse, SILENCE_SECS_MAX};
use super::version;

/// Timeout for connecting, in seconds.
const CONNECT_SECS_MAX: u64 = 10;
/// Number of documents in one page of a list.
const PAGE_DOCUMENTS_COUNT: u64 = 1_000;
/// Lifetime of a token that a command signs for one request, in seconds.
const TOKEN_SECS: u64 = 300;
/// Lifetime of such a token for a transfer, in seconds. The node ends the transfer when the token expires.
const TRANSFER_TOKEN_SECS: u64 = 24 * 60 * 60;
const TRANSFER_PATHS: [&str; 5] = ["/backup", "/blobs", "/events", "/export", "/import"];
/// The paths that lock out a thief, who can have blocked the usual name of commands.
const LOCKOUT_PATHS: [&str; 2] = ["/members", "/tokens"];

/// How a command proves its rights.
#[derive(Debug)]
pub(crate) enum Credential {
    /// A token of the user.
    Given(String),
    /// Signs an admin token for each request, so that a command can run longer than one token is valid.
    Key(Box<TokenKey>),
}

impl Credential {
    /// `offset_secs` is the time of the node minus the system clock here.
    fn token(&self, path: &str, offset_secs: i64) -> String {
        match self {
            Self::Given(token) => token.clone(),
            Self::Key(key) if LOCKOUT_PATHS.iter().any(|lockout| path.starts_with(lockout)) => {
                key.sign(&Token::for_lockout(Duration::from_secs(TOKEN_SECS)).shifted(offset_secs))
            }
            Self::Key(key) => {
                let is_transfer = TRANSFER_PATHS.iter().any(|transfer| path.starts_with(transfer));
                let secs = if is_transfer { TRANSFER_TOKEN_SECS } else { TOKEN_SECS };
                key.sign(&Token::for_command(Duration::from_secs(secs)).shifted(offset_secs))
            }
        }
    }
}

/// Sends requests to one node.
#[derive(Debug)]
pub(crate) struct Client {
    http: reqwest::Client,
    address: NodeUrl,
    credential: Option<Credential>,
    warned: Once,
    /// The time of the node minus the system clock here, in seconds. 0 until the node has refused a token and told its time.
    offset_secs: AtomicI64,
    /// Whether the version of the node needs no further check.
    is_version_checked: AtomicBool,
}

/// Prepares a client that trusts the same certificates as other programs on this machine, and those in `SSL_CERT_FILE`.
pub(crate) fn http_builder(is_https: bool) -> reqwest::ClientBuilder {
    // Fails if a provider is already selected.
    let _ = Arc::unwrap_or_clone(iroh_relay::tls::default_provider()).install_default();
    let http = reqwest::Client::builder().redirect(redirect::Policy::none());
    let http = http.connect_timeout(Duration::from_secs(CONNECT_SECS_MAX));
    // An upload can wait longer for the server than the default allows.
    #[cfg(target_os = "linux")]
    let http = http.tcp_user_timeout(None);
    // Plain HTTP must work on a machine without certificates.
    if !is_https {
        return http.tls_certs_only([]);
    }
    match super::pinned::tls_config() {
        Some(config) => http.tls_backend_preconfigured(config),
        None => http,
    }
}

impl Client {
    pub(crate) fn new(address: NodeUrl, credential: Option<Credential>) -> Result<Self, ClientError> {
        // The token is for this node only. A busy node closes idle connections, which would fail the next request.
        let http = http_builder(address.is_https).no_proxy().pool_max_idle_per_host(0);
        match http.build() {
            Ok(http) => Ok(Self {
                http,
                address,
                credential,
                warned: Once::new(),
                offset_secs: AtomicI64::new(0),
                is_version_checked: AtomicBool::new(false),
            }),
            Err(error) => Err(ClientError::NoNode { address, reason: first_cause(&error) }),
        }
    }

    pub(crate) fn address(&self) -> impl std::fmt::Display {
        &self.address
    }

    /// Reads JSON. The response usually shows that the node is recent enough, which spares the request for its version.
    pub(crate) async fn get(&self, path: &str) -> Result<NodeResponse, ClientError> {
        let headers = [(ACCEPT, version::ACCEPT_WITH_ID.to_owned())];
        let answer = self.soon(self.send_unchecked(Method::GET, path, &headers, Body::default())).await?;
        if version::repeats_id(&answer) {
            self.is_version_checked.store(true, Ordering::Relaxed);
        }
        // A probe never repeats the id, and its commands go on with other requests.
        if path != "/ready"
            && let Err(error @ ClientError::OldNode { .. }) = self.check_version().await
        {
            return Err(error);
        }
        Ok(answer)
    }

    /// Asks for the version of the node, unless it is known. Fails if the node is too old, or cannot answer now.
    async fn check_version(&self) -> Result<(), ClientError> {
        if self.is_version_checked.load(Ordering::Relaxed) {
            return Ok(());
        }
        let read =
            async { self.send_unchecked(Method::GET, "/node", &[], Body::default()).await?.good().await };
        match self.soon(read).await {
            Ok(answer) => version::check(answer, &self.address).await?,
            // A proxy can block this route, and the node can reject a token here that works on the routes for a lockout.
            Err(ClientError::Unavailable { status, .. } | ClientError::Refused { status, .. })
                if !status.is_server_error() => {}
            Err(error) => return Err(error),
        }
        self.is_version_checked.store(true, Ordering::Relaxed);
        Ok(())
    }

    /// Returns the given token, or signs `wanted` with the time of the node; `None` if the command has no credential. Fails if
    /// the node rejects this command. It writes nothing, so it also works on a node whose disk is full.
    pub(crate) async fn token_for_browser(&self, wanted: Token) -> Result<Option<String>, ClientError> {
        self.get("/login").await?.good().await?;
        Ok(self.credential.as_ref().map(|credential| match credential {
            Credential::Given(token) => {
                say!("the link contains your own token, with its name, permissions and expiry, so don't pass it on");
                token.clone()
            }
            Credential::Key(key) => key.sign(&wanted.shifted(self.offset_secs.load(Ordering::Relaxed))),
        }))
    }

    /// Returns the JSON at a path; `None` if nothing is there.
    pub(crate) async fn find(&self, path: &str) -> Result<Option<Value>, ClientError> {
        let answer = self.get(path).await?;
        if answer.status == StatusCode::NOT_FOUND { Ok(None) } else { answer.good().await?.json().await }
    }

    /// Returns all entries of a collection with settings, each with `id` and `document`.
    pub(crate) async fn documents(&self, collection: &str) -> Result<Vec<Value>, ClientError> {
        #[derive(serde::Deserialize)]
        struct Page {
            documents: Vec<Value>,
            next: Option<String>,
        }
        let (mut all, mut after) = (Vec::new(), None);
        loop {
            let query = query([("limit", Some(PAGE_DOCUMENTS_COUNT.to_string())), ("after", after)]);
            let page: Page =
                self.get(&format!("/documents/{collection}{query}")).await?.good().await?.json().await?;
            all.extend(page.documents);
            after = page.next;
            if after.is_none() {
                return Ok(all);
            }
        }
    }

    /// Sends JSON. Returns an error if the node refuses it.
    pub(crate) async fn send_json(
        &self,
        method: Method,
        path: &str,
        body: &Value,
    ) -> Result<NodeResponse, ClientError> {
        let headers = [(CONTENT_TYPE, "application/json".to_owned())];
        self.soon(self.send(method, path, &headers, body.to_string().into())).await?.good().await
    }

    /// Deletes what is at these paths, each with its name for people. Reports every result, and continues after a refusal.
    pub(crate) async fn delete(
        &self,
        paths: impl IntoIterator<Item = (String, String)>,
    ) -> Result<(), ClientError> {
        let mut has_failed = false;
        for (path, subject) in paths {
            let answer = self.soon(self.send(Method::DELETE, &path, &[], Body::default())).await?;
            match answer.good().await {
                Ok(_) => changed!("deleted {subject}"),
                Err(error @ ClientError::Refused { .. }) => {
                    error.tell();
                    has_failed = true;
                }
                Err(error) => return Err(error),
            }
        }
        if has_failed { Err(ClientError::Told) } else { Ok(()) }
    }

    /// Waits for a response with the default timeout.
    pub(crate) async fn soon(
        &self,
        answer: impl Future<Output = Result<NodeResponse, ClientError>>,
    ) -> Result<NodeResponse, ClientError> {
        self.within(SILENCE_SECS_MAX, std::future::ready(()), answer).await
    }

    /// Waits for a response. It must arrive within `secs` seconds after `after` has completed.
    pub(crate) async fn within<T>(
        &self,
        secs: u64,
        after: impl Future<Output = ()>,
        answer: impl Future<Output = Result<T, ClientError>>,
    ) -> Result<T, ClientError> {
        let silence = async {
            after.await;
            tokio::time::sleep(Duration::from_secs(secs)).await;
        };
        tokio::select! {
            answer = answer => answer,
            () = silence => Err(ClientError::Silent { address: self.address.clone(), secs }),
        }
    }

    /// Sends a request for a path under `/api/v1`. Returns before the content of a successful response has arrived. Fails if
    /// the response is not a node's, so callers can rely on its status. Sends nothing to a node that is too old.
    pub(crate) async fn send(
        &self,
        method: Method,
        path: &str,
        headers: &[(HeaderName, String)],
        body: Body,
    ) -> Result<NodeResponse, ClientError> {
        if matches!(self.credential, Some(Credential::Key(_))) && body.as_bytes().is_none() {
            // A stream cannot be sent again with the time of the node, so a small request that needs a token goes first.
            self.get("/take").await?;
        }
        self.check_version().await?;
        self.send_unchecked(method, path, headers, body).await
    }

    /// Repeats the request once if the node has rejected the time in its token.
    async fn send_unchecked(
        &self,
        method: Method,
        path: &str,
        headers: &[(HeaderName, String)],
        body: Body,
    ) -> Result<NodeResponse, ClientError> {
        let (Some(Credential::Key(_)), Some(bytes)) = (&self.credential, body.as_bytes()) else {
            return self.send_once(method, path, headers, body).await;
        };
        let bytes = Bytes::copy_from_slice(bytes);
        let answer = self.send_once(method.clone(), path, headers, body).await?;
        if self.take_time(&answer) {
            self.send_once(method, path, headers, bytes.into()).await
        } else {
            Ok(answer)
        }
    }

    /// Returns whether the node has refused a token, and does not live by its system clock. Later tokens have its time.
    fn take_time(&self, answer: &NodeResponse) -> bool {
        let told =
            answer.header(HeaderName::from_static("peat-time")).and_then(|secs| secs.parse::<i64>().ok());
        let own_secs = UNIX_EPOCH.elapsed().unwrap_or_default().as_secs() as i64;
        told.inspect(|secs| self.offset_secs.store(secs.saturating_sub(own_secs), Ordering::Relaxed))
            .is_some()
    }

    async fn send_once(
        &self,
        method: Method,
        path: &str,
        headers: &[(HeaderName, String)],
        body: Body,
    ) -> Result<NodeResponse, ClientError> {
        let address = self.address.clone();
        let mut request = self.http.request(method, format!("{address}/api/v1{path}")).body(body);
        if let Some(credential) = &self.credential {
            request = request.bearer_auth(credential.token(path, self.offset_secs.load(Ordering::Relaxed)));
        }
        for (name, value) in headers {
            request = request.header(name, value);
        }
        let answer = match request.send().await {
            Ok(response) => NodeResponse::recognize(response, address).await?,
            Err(error) if error.is_connect() => {
                let reason = match error.is_timeout() {
                    true => format!("no connection within {CONNECT_SECS_MAX} s"),
                    false => first_cause(&error),
                };
                return Err(ClientError::NoNode { address, reason });
            }
            Err(error) => return Err(ClientError::Broke { address, reason: first_cause(&error) }),
        };
        if let Some(Credential::Given(_)) = self.credential
            && let Some(warning) = answer.header(HeaderName::from_static("peat-warning"))
        {
            self.warned.call_once(|| say!("{warning}"));
        }
        Ok(answer)
    }
}

/// Returns the query of a URL with the parameters that have a value.
pub(crate) fn query<'a>(parameters: impl IntoIterator<Item = (&'a str, Option<String>)>) -> String {
    let mut query = String::new();
    for (name, value) in parameters {
        let Some(value) = value else { continue };
        query.push(if query.is_empty() { '?' } else { '&' });
        query.push_str(&percent_encoded(name));
        query.push('=');
        query.push_str(&percent_encoded(&value));
    }
    query
}

/// Returns a text as one part of a path or a query.
pub(crate) fn percent_encoded(text: &str) -> String {
    let encoded = |byte: u8| match byte {
        b'a'..=b'z' | b'A'..=b'Z' | b'0'..=b'9' | b'-' | b'.' | b'_' | b'~' => char::from(byte).to_string(),
        byte => format!("%{byte:02X}"),
    };
    text.bytes().map(encoded).collect()
}

#[cfg(test)]
mod tests {
    use std::future::pending;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn the_response_timeout_starts_after_the_upload() {
        let client = Client::new("http://127.0.0.1:1".parse().unwrap(), None).unwrap();
        let began = tokio::time::Instant::now();
        let sent = tokio::time::sleep(Duration::from_secs(1000));
        let answer = client.within(60, sent, pending::<Result<(), ClientError>>()).await;
        assert!(matches!(answer, Err(ClientError::Silent { secs: 60, .. })));
        assert_eq!(began.elapsed().as_secs(), 1060);
        assert!(client.within(60, pending(), async { Ok(()) }).await.is_ok());
    }

    #[test]
    fn tokens_of_transfers_last_longer() {
        let key = peat_mesh::FormationSecret::generate().token_key();
        for (path, secs) in [("/peers", TOKEN_SECS), ("/backup", TRANSFER_TOKEN_SECS)] {
            let token = key.check(&Credential::Key(Box::new(key.clone())).token(path, 0)).unwrap();
            assert_eq!(token.expires_secs(), Some(token.created_secs() + secs));
        }
    }

    #[test]
    fn parameters_are_encoded() {
        assert_eq!(query([("a", None), ("b", None)]), "");
        let value = |text: &str| Some(text.to_owned());
        assert_eq!(
            query([("a", value("x-1")), ("b", value("ä = '&'"))]),
            "?a=x-1&b=%C3%A4%20%3D%20%27%26%27"
        );
    }
}
