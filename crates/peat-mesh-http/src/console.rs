//! The console: a web page that shows and changes everything through the HTTP API.
//!
//! Its files are in the folder `console`, and part of the program. They need no build step.

use std::borrow::Cow;
use std::sync::LazyLock;

use axum::extract::Path;
use axum::http::{HeaderMap, StatusCode, header};
use axum::response::{IntoResponse, Response};
use sha2::{Digest, Sha256};

use super::error::ApiError;
use crate::response::annotations::Fails;

/// Allows only files of this node, and requests to it.
const POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self' data: blob:; \
                      connect-src 'self'; media-src 'self'; base-uri 'none'; form-action 'none'; frame-ancestors 'none'";

struct File {
    name: &'static str,
    content: &'static str,
}

macro_rules! files {
    ($($name:literal)*) => {
        [$(File { name: $name, content: include_str!(concat!("console/", $name)) }),*]
    };
}

static FILES: &[File] = &files! {
    "access.js" "api.js" "app.js" "attachment.js" "collection.js" "conflicts.js" "delivery.js" "document.js" "documents.js"
    "erase.js" "fields.js" "files.js" "fleet.js" "hooks.js" "icon.svg" "index.html" "layout.js" "located.js" "login.js" "map.js"
    "members.js" "mesh.js" "node.js" "nodes.js" "parts.js" "preact.js" "risks.js" "search.js" "session.js" "settings.js"
    "sso.js" "style.css" "tables.js" "values.js" "world.json"
    "replaced.js"
    "move.js" "prefix.js" "schema.js" "device.js" "revoke.js" "space.js"
    "enrollment.js" "groups.js" "paged.js" "placing.js" "preview.js" "rights.js"
    "absent.js" "bulk.js" "filters.js" "overview.js" "states.js"
};

/// Changes with every file, so that browsers never mix two versions.
static VERSION: LazyLock<String> = LazyLock::new(|| {
    let digest =
        FILES.iter().fold(Sha256::new(), |digest, file| digest.chain_update(file.content)).finalize();
    format!("\"{}\"", data_encoding::HEXLOWER.encode(&digest[..8]))
});

/// The page for `/` and `/console`. Its links are relative, because a proxy can serve the node under any path.
static OUTER_PAGE: LazyLock<String> =
    LazyLock::new(|| include_str!("console/index.html").replace("../console/", "./console/"));

fn serve(name: &str, headers: &HeaderMap) -> Option<Response> {
    respond(FILES.iter().find(|file| file.name == name)?, headers)
}

fn respond(file: &File, headers: &HeaderMap) -> Option<Response> {
    let kind = match file.name.rsplit_once('.')?.1 {
        "html" => "text/html; charset=utf-8",
        "css" => "text/css; charset=utf-8",
        "js" => "text/javascript; charset=utf-8",
        "svg" => "image/svg+xml",
        _ => "application/json",
    };
    let common = [
        (header::ETAG, VERSION.as_str()),
        (header::CACHE_CONTROL, "no-cache"),
        (header::CONTENT_SECURITY_POLICY, POLICY),
        (header::REFERRER_POLICY, "no-referrer"),
        (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
    ];
    if headers.get(header::IF_NONE_MATCH).is_some_and(|known| known.as_bytes() == VERSION.as_bytes()) {
        return Some((StatusCode::NOT_MODIFIED, common).into_response());
    }
    let content = if file.name.ends_with(".js") {
        without_comments(file.content).into()
    } else {
        Cow::from(file.content)
    };
    Some((common, [(header::CONTENT_TYPE, kind)], content).into_response())
}

/// Leaves out the comments that begin a line, which are mostly types. Licenses stay, because they begin with only one star. Each line
/// keeps its number, for the errors that a browser reports.
fn without_comments(script: &str) -> String {
    let mut is_in_comment = false;
    let lines = script.lines().map(|line| {
        let text = line.trim_start();
        if is_in_comment || text.starts_with("/**") {
            let rest = text.split_once("*/").map(|(_, rest)| rest);
            is_in_comment = rest.is_none();
            return rest.unwrap_or_default();
        }
        if text.starts_with("//") { "" } else { line }
    });
    Vec::from_iter(lines).join("\n")
}

/// Returns the console, a web page.
#[utoipa::path(
    get, path = "/", tag = "Status", operation_id = "get_console",
    responses((status = 200, description = "The page", body = String, content_type = "text/html")),
)]
pub(super) async fn page(headers: HeaderMap) -> Result<Response, ApiError> {
    respond(&File { name: "index.html", content: &OUTER_PAGE }, &headers)
        .ok_or_else(|| ApiError::NoRoute { path: "/".to_owned() })
}

/// Returns the console, even if the node serves an application at `/`.
#[utoipa::path(
    get, path = "/console/", tag = "Status", operation_id = "get_console_folder",
    responses((status = 200, description = "The page", body = String, content_type = "text/html")),
)]
pub(super) async fn own_page(headers: HeaderMap) -> Result<Response, ApiError> {
    serve("index.html", &headers).ok_or_else(|| ApiError::NoRoute { path: "/console/".to_owned() })
}

/// Returns the console, for requests that omit the trailing slash.
#[utoipa::path(
    get, path = "/console", tag = "Status", operation_id = "get_console_without_slash",
    responses((status = 200, description = "The page", body = String, content_type = "text/html")),
)]
pub(super) async fn short_page(headers: HeaderMap) -> Result<Response, ApiError> {
    page(headers).await
}

/// Returns a file of the console.
#[utoipa::path(
    get, path = "/console/{file}", tag = "Status", operation_id = "get_console_file",
    params(("file" = String, Path, description = "The name of the file", example = "app.js")),
    responses((status = 200, description = "The file", body = String, content_type = "text/javascript"), Fails<404>),
)]
pub(super) async fn file(Path(name): Path<String>, headers: HeaderMap) -> Result<Response, ApiError> {
    serve(&name, &headers).ok_or_else(|| ApiError::NoRoute { path: format!("/console/{name}") })
}
