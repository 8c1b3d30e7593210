//! A client of the Kubernetes API that lists all slices and then watches for changes.
//!
//! Each request reads the token of the service account again. After a failure, a new client reads its certificates again.

use std::fs;
use std::path::PathBuf;
use std::time::Duration;

use reqwest::{Certificate, Client, Response, Url, redirect};
use serde::de::DeserializeOwned;
use tokio::time::timeout;

use super::objects::{ApiFailure, EndpointSlice, EndpointSliceList, WatchEvent};
use super::trouble::{Trouble, Verb, innermost};
use crate::config::KubernetesOptions;
use crate::discovery::limits::{API_OBJECT_BYTES_MAX, SLICES_COUNT_MAX, SLICES_PER_PAGE_COUNT};

/// How long the API server may take to accept a connection, in milliseconds.
const CONNECT_MS_MAX: u64 = 5_000;
/// How long the API server may take to answer, in milliseconds.
const ANSWER_MS_MAX: u64 = 10_000;

pub(super) struct ApiClient {
    client: Client,
    /// The address of the slices, with the label selector.
    url: Url,
    token_file: PathBuf,
    watch_secs: u32,
}

/// All slices, and the resource version from which a watch must continue.
pub(super) struct Listed {
    pub(super) slices: Vec<EndpointSlice>,
    pub(super) version: String,
}

/// Returns the namespace from the settings or from the service account.
pub(super) fn namespace(settings: &KubernetesOptions) -> Result<String, Trouble> {
    if let Some(namespace) = &settings.namespace {
        return Ok(namespace.clone());
    }
    let path = settings.namespace_file.display();
    match fs::read_to_string(&settings.namespace_file) {
        Ok(text) if !text.trim().is_empty() => Ok(text.trim().to_owned()),
        Ok(_) => Err(Trouble::Account { why: format!("{path} is empty") }),
        Err(error) => Err(unreadable(path, &error)),
    }
}

fn unreadable(path: impl std::fmt::Display, error: &std::io::Error) -> Trouble {
    let text = error.to_string();
    let why = text.split(" (os error").next().unwrap_or_default();
    Trouble::Account { why: format!("{path} cannot be read: {why}") }
}

impl ApiClient {
    /// Reads the certificates of the service account, and creates a client. Sends nothing yet.
    pub(super) fn open(settings: &KubernetesOptions, namespace: &str) -> Result<Self, Trouble> {
        let api = settings.api.trim_end_matches('/');
        let url = format!("{api}/apis/discovery.k8s.io/v1/namespaces/{namespace}/endpointslices");
        let url = Url::parse_with_params(&url, [("labelSelector", &settings.label_selector)])
            .map_err(|error| Trouble::Refused { why: format!("{api:?}: {error}") })?;
        let path = settings.ca_file.display();
        let pem = fs::read(&settings.ca_file).map_err(|error| unreadable(&path, &error))?;
        let unusable =
            |error: reqwest::Error| Trouble::Account { why: format!("{path}: {}", innermost(&error)) };
        // The token must reach only the API server.
        let client = Client::builder()
            .tls_certs_only(Certificate::from_pem_bundle(&pem).map_err(unusable)?)
            .no_proxy()
            .redirect(redirect::Policy::none())
            .connect_timeout(Duration::from_millis(CONNECT_MS_MAX))
            .build()
            .map_err(unusable)?;
        Ok(Self {
            client,
            url,
            token_file: settings.token_file.clone(),
            watch_secs: settings.watch_secs.max(1),
        })
    }

    /// Lists all slices, in pages. Stops after the page that exceeds [`SLICES_COUNT_MAX`].
    pub(super) async fn list(&self) -> Result<Listed, Trouble> {
        let limit = SLICES_PER_PAGE_COUNT.to_string();
        let (mut slices, mut next) = (Vec::new(), None::<String>);
        loop {
            let mut query = vec![("limit", limit.as_str())];
            query.extend(next.as_deref().map(|token| ("continue", token)));
            let json = answered(async { body(self.get(Verb::List, &query).await?).await }).await?;
            let page: EndpointSliceList = parse(&json)?;
            slices.extend(page.items);
            next = page.metadata.next.filter(|token| !token.is_empty());
            if next.is_none() || slices.len() > SLICES_COUNT_MAX {
                return match page.metadata.resource_version.filter(|version| !version.is_empty()) {
                    Some(version) => Ok(Listed { slices, version }),
                    None => Err(Trouble::Refused { why: "a list has no resourceVersion".to_owned() }),
                };
            }
        }
    }

    /// Starts to watch for changes after `version`. Returns when the server has accepted the request.
    pub(super) async fn watch(&self, version: &str) -> Result<SliceWatch, Trouble> {
        let secs = self.watch_secs.to_string();
        let query = [
            ("watch", "true"),
            ("allowWatchBookmarks", "true"),
            ("timeoutSeconds", secs.as_str()),
            ("resourceVersion", version),
        ];
        let response = answered(self.get(Verb::Watch, &query)).await?;
        Ok(SliceWatch { response, unread: Vec::new() })
    }

    /// Sends a request, and returns the response if its status is a success.
    async fn get(&self, verb: Verb, query: &[(&str, &str)]) -> Result<Response, Trouble> {
        let token = fs::read_to_string(&self.token_file)
            .map_err(|error| unreadable(self.token_file.display(), &error))?;
        let mut url = self.url.clone();
        url.query_pairs_mut().extend_pairs(query);
        let request = self.client.get(url).bearer_auth(token.trim()).header("accept", "application/json");
        let response = request.send().await?;
        if response.status().is_success() {
            return Ok(response);
        }
        let code = response.status().as_u16();
        let text = body(response).await?;
        // A load balancer in front of the API server does not answer with JSON.
        let message = parse::<ApiFailure>(&text)
            .map_or_else(|_| String::from_utf8_lossy(&text).into_owned(), |failure| failure.message);
        Err(Trouble::of_status(verb, &ApiFailure { code, message }))
    }
}

/// The events of a watch, one in each line of the response.
pub(super) struct SliceWatch {
    response: Response,
    unread: Vec<u8>,
}

impl SliceWatch {
    /// Returns the next event; `None` when the watch has ended, or its connection broke.
    pub(super) async fn next(&mut self) -> Option<Result<WatchEvent, Trouble>> {
        let mut searched = 0;
        loop {
            if let Some(end) = self.unread[searched..].iter().position(|byte| *byte == b'\n') {
                return Some(parse(self.unread.drain(..=searched + end).as_slice()));
            }
            searched = self.unread.len();
            let piece = self.response.chunk().await.ok()??;
            if let Err(trouble) = append(&mut self.unread, &piece) {
                return Some(Err(trouble));
            }
        }
    }
}

async fn body(mut response: Response) -> Result<Vec<u8>, Trouble> {
    let mut bytes = Vec::new();
    while let Some(piece) = response.chunk().await? {
        append(&mut bytes, &piece)?;
    }
    Ok(bytes)
}

fn append(bytes: &mut Vec<u8>, piece: &[u8]) -> Result<(), Trouble> {
    if bytes.len() + piece.len() > API_OBJECT_BYTES_MAX {
        return Err(Trouble::Refused {
            why: format!("an object has more than {API_OBJECT_BYTES_MAX} bytes"),
        });
    }
    bytes.extend_from_slice(piece);
    Ok(())
}

fn parse<T: DeserializeOwned>(json: &[u8]) -> Result<T, Trouble> {
    serde_json::from_slice(json).map_err(|error| Trouble::Refused {
        why: format!("cannot parse the response: {}", innermost(&error)),
    })
}

async fn answered<T>(request: impl Future<Output = Result<T, Trouble>>) -> Result<T, Trouble> {
    timeout(Duration::from_millis(ANSWER_MS_MAX), request).await.unwrap_or(Err(Trouble::Silent))
}
