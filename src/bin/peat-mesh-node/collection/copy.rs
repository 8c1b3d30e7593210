//! `collection copy`: fills a collection from another one, and follows its changes while programs change over.

use std::collections::BTreeMap;
use std::time::Duration;

use clap::Args;
use peat_mesh::checks::SettingKind;
use reqwest::header::CONTENT_TYPE;
use reqwest::{Body, Method, StatusCode};
use serde::Deserialize;
use serde_json::value::RawValue;
use serde_json::{Value, json};

use crate::client::{Client, ClientError, LINES_TYPE, LinesDownload, NodeResponse, print, query};
use crate::terminal::counted;

/// Wait before a broken stream of changes is opened again.
const AGAIN: Duration = Duration::from_secs(1);
/// How long changes wait for further ones, so that they share a request.
const GATHER: Duration = Duration::from_millis(50);
/// Changes are written when their events have this many bytes.
const GATHER_BYTES_TARGET: usize = 1024 * 1024;
/// Most documents that one request reads with their deadlines. Their ids must fit into a URL.
const READ_DOCUMENTS_COUNT_MAX: usize = 64;

#[derive(Debug, Args)]
pub(super) struct CopyArguments {
    /// The collection to copy
    #[arg(value_parser = super::collection_name)]
    from: String,
    /// The new collection, which also receives the rule, the schema and the indexes. Each copied change
    /// replaces the whole document in it
    #[arg(value_parser = super::collection_name)]
    to: String,
    /// Whether the new collection keeps every change (full) or only the current values (latest) [default: the
    /// old collection's setting, including its ttl]
    #[arg(long, value_parser = ["latest", "full"])]
    history: Option<String>,
    /// Let the new collection's documents expire after this time, such as 90s, 10m, 1h or 30d. Copied
    /// documents keep their own deadlines
    #[arg(long, requires = "history")]
    ttl: Option<String>,
    /// Don't warn that the copies expire together with their originals. For copies that don't expire, use
    /// --history full
    #[arg(long)]
    keep_deadlines: bool,
    /// Exit when all documents are copied, instead of copying further changes until Ctrl-C
    #[arg(long)]
    once: bool,
    /// Resume at the position that an earlier run printed
    #[arg(long, value_name = "POSITION")]
    since: Option<String>,
    /// Copy even if the new collection already has documents. Those with the same ids are replaced, and none
    /// are deleted
    #[arg(long, conflicts_with = "since")]
    overwrite: bool,
}

/// An event of a live query.
#[derive(Deserialize)]
struct CopiedEvent {
    action: Option<String>,
    id: Option<String>,
    document: Option<Box<RawValue>>,
}

/// A line of an export.
#[derive(Deserialize)]
struct ExportedLine {
    id: String,
    document: Box<RawValue>,
    /// `expires_at`, if the line has it. Null has a meaning, too.
    #[serde(default, deserialize_with = "present")]
    expires_at: Option<Value>,
}

fn present<'de, D: serde::Deserializer<'de>>(member: D) -> Result<Option<Value>, D::Error> {
    Value::deserialize(member).map(Some)
}

/// A copy under way.
struct CollectionCopy<'a> {
    client: &'a Client,
    /// `since` is the position up to which all changes are written.
    arguments: CopyArguments,
    /// The newest content of documents that are not written yet; `None` for deleted ones.
    waiting: BTreeMap<String, Option<Box<RawValue>>>,
    copied_count: u64,
    deleted_count: u64,
    failed_count: u64,
    is_filled: bool,
    /// Whether documents can have deadlines, and the copy keeps them.
    has_deadlines: bool,
    /// Whether a flag or a warning has said that copies expire.
    is_expiry_known: bool,
    /// Whether both collections have the same schema. Then documents that do not fit are copied, too.
    shares_schema: bool,
}

pub(super) async fn run(
    client: &Client,
    arguments: CopyArguments,
    stop: impl Future<Output = ()>,
) -> Result<(), ClientError> {
    let (waiting, copied_count, deleted_count, failed_count, is_filled, has_deadlines) = Default::default();
    let mut copy = CollectionCopy {
        client,
        is_expiry_known: arguments.keep_deadlines || arguments.ttl.is_some(),
        shares_schema: false,
        arguments,
        waiting,
        copied_count,
        deleted_count,
        failed_count,
        is_filled,
        has_deadlines,
    };
    let ended = tokio::select! {
        ended = copy.run() => ended,
        () = stop => Ok(()),
    };
    let (to, written) = (&copy.arguments.to, counted(copy.copied_count, "document"));
    match (copy.copied_count, copy.deleted_count) {
        (0, 0) if copy.is_filled => unchanged!("no change was copied to {to}"),
        (0, 0) => {}
        (_, deleted) => changed!("wrote {written} to {to}, and deleted {deleted} there"),
    }
    if let Some(position) = &copy.arguments.since {
        print(format!("to copy later changes, repeat the command with --since {position}\n").as_bytes())?;
    }
    ended?;
    match copy.failed_count {
        _ if !copy.is_filled => {
            Err(ClientError::Stopped("stopped before all documents were copied".to_owned()))
        }
        0 => Ok(()),
        count => Err(ClientError::Stopped(format!("documents that could not be copied: {count}"))),
    }
}

impl CollectionCopy<'_> {
    async fn run(&mut self) -> Result<(), ClientError> {
        if self.arguments.from == self.arguments.to {
            return Err(ClientError::Stopped("the new collection needs another name".to_owned()));
        }
        if self.arguments.since.is_none() {
            self.prepare().await?;
        }
        let schema = self.schema(&self.arguments.to).await?;
        self.shares_schema = !schema.is_null() && schema == self.schema(&self.arguments.from).await?;
        self.has_deadlines = self.can_copy_deadlines().await?;
        if self.has_ttl(&self.arguments.from).await? && self.has_ttl(&self.arguments.to).await? {
            self.warn_of_expiry();
        }
        loop {
            match self.follow().await {
                Ok(()) if self.is_filled && self.arguments.once => return Ok(()),
                Ok(()) => say!("the node has ended the stream; trying again"),
                Err(error) if error.may_pass() && self.is_filled => {
                    say!("{error}; trying again")
                }
                Err(error) => return Err(error),
            }
            tokio::time::sleep(AGAIN).await;
        }
    }

    async fn send(
        &self,
        method: Method,
        path: &str,
        kind: &str,
        body: impl Into<Body>,
    ) -> Result<NodeResponse, ClientError> {
        let headers = [(CONTENT_TYPE, format!("application/{kind}"))];
        self.client.soon(self.client.send(method, path, &headers, body.into())).await
    }

    async fn put(&self, path: &str, value: &Value) -> Result<(), ClientError> {
        self.client.send_json(Method::PUT, path, value).await.map(drop)
    }

    /// Returns null for a path that does not exist.
    async fn get(&self, path: &str) -> Result<Value, ClientError> {
        Ok(self.client.find(path).await?.unwrap_or_default())
    }

    /// Returns null if a collection has no schema, or the caller is no admin.
    async fn schema(&self, collection: &str) -> Result<Value, ClientError> {
        match self.get(&format!("/schemas/{collection}")).await {
            Err(error) if error.is_refusal() => Ok(Value::Null),
            found => Ok(found?["schema"].take()),
        }
    }

    /// Creates the collection. The rule comes before the documents, which it hides.
    async fn prepare(&self) -> Result<(), ClientError> {
        let CopyArguments { from, to, history, ttl, overwrite, .. } = &self.arguments;
        let all = self.get("/documents").await?;
        let has_documents = |name: &str| {
            all["collections"]
                .as_array()
                .into_iter()
                .flatten()
                .any(|it| it["collection"] == name && it["count"] != 0)
        };
        if !has_documents(from) {
            return Err(ClientError::Stopped(format!("the node has no documents in {from}")));
        }
        if has_documents(to) && !overwrite {
            let remedy = "continue with --since and the position that the earlier copy has printed, or replace them with --overwrite";
            return Err(ClientError::Stopped(format!("{to} has documents already; {remedy}")));
        }
        if let Some(history) = history {
            let path = format!("/collections/{to}");
            let ttl = if ttl.is_some() { json!(ttl) } else { self.get(&path).await?["ttl"].clone() };
            self.put(&path, &json!({"history": history, "ttl": ttl})).await?;
        } else if !has_documents(to) {
            self.inherit_settings().await?;
        }
        for kind in SettingKind::ALL {
            self.copy_setting(*kind).await?;
        }
        Ok(())
    }

    async fn copy_setting(&self, kind: SettingKind) -> Result<(), ClientError> {
        use SettingKind::*;
        let (CopyArguments { from, to, .. }, Some(route)) = (&self.arguments, kind.route()) else {
            return Ok(());
        };
        let (old, new) = (format!("{route}/{from}"), format!("{route}/{to}"));
        match kind {
            Rule => {
                let rule = self.get(&old).await?;
                if !rule.is_null() && self.get(&new).await?.is_null() {
                    self.put(&new, &rule["rule"]).await?;
                }
            }
            Schema => {
                let schema = self.schema(from).await?;
                if !schema.is_null() && self.schema(to).await?.is_null() {
                    let is_lenient = self.get(&old).await?["lenient"] == true;
                    self.put(&format!("{new}{}", if is_lenient { "?lenient=true" } else { "" }), &schema)
                        .await?;
                }
            }
            Index => {
                for index in self.get(&old).await?["indexes"].as_array().into_iter().flatten() {
                    let name = index["name"].as_str().unwrap_or_default();
                    self.put(&format!("{new}/{name}"), &index["definition"]).await?;
                }
            }
            // The history depends on the flags, so `prepare` has set it.
            Latest | Retention | Block | Token | Login | Repair | FormerKey | Drop | Applied => {}
        }
        Ok(())
    }

    /// Gives an unused collection the history and the `ttl` of the old one.
    async fn inherit_settings(&self) -> Result<(), ClientError> {
        let path = format!("/collections/{}", self.arguments.to);
        let old = self.get(&format!("/collections/{}", self.arguments.from)).await?;
        if old["history"] != "latest" || self.get(&path).await?["history"] == "latest" {
            return Ok(());
        }
        match self.put(&path, &json!({"history": "latest", "ttl": old["ttl"]})).await {
            // The collection has deleted documents with history.
            Err(ClientError::Refused { status: StatusCode::CONFLICT, .. }) => Ok(()),
            done => done,
        }
    }

    /// Returns whether there can be deadlines to copy. Warns if they are lost.
    async fn can_copy_deadlines(&self) -> Result<bool, ClientError> {
        let CopyArguments { from, to, .. } = &self.arguments;
        if self.get(&format!("/collections/{from}")).await?["history"] != "latest" {
            return Ok(false);
        }
        if self.get(&format!("/collections/{to}")).await?["history"] == "latest" {
            return Ok(true);
        }
        say!(
            "warning: the deadlines in {from} are not copied: {to} keeps history, so its documents cannot expire"
        );
        Ok(false)
    }

    async fn has_ttl(&self, collection: &str) -> Result<bool, ClientError> {
        Ok(self.get(&format!("/collections/{collection}")).await?["ttl"].is_string())
    }

    /// Warns once, because a script may use the command to make an archive.
    fn warn_of_expiry(&mut self) {
        if !std::mem::replace(&mut self.is_expiry_known, true) {
            let CopyArguments { from, to, .. } = &self.arguments;
            say!(
                "warning: the copies in {to} expire, like the documents in {from}; for a permanent archive, \
                 copy to a new collection with --history full; if they should expire, add --keep-deadlines"
            );
        }
    }

    /// Reads documents of the old collection again, because events have no deadlines. Those that are gone get a later event.
    async fn with_deadlines(&self, ids: &[&str]) -> Result<Vec<ExportedLine>, ClientError> {
        let filter = format!("id in {}", json!(ids));
        let query = query([("collection", Some(self.arguments.from.clone())), ("filter", Some(filter))]);
        let mut answer = LinesDownload::open(self.client, &format!("/export{query}"), LINES_TYPE).await?;
        let mut text = Vec::new();
        while let Some(piece) = answer.piece().await? {
            text.extend_from_slice(&piece);
        }
        let lines = serde_json::Deserializer::from_slice(&text).into_iter().collect::<Result<_, _>>();
        lines.map_err(|_| answer.response.strange())
    }

    /// Copies what a live query reports, until it ends.
    async fn follow(&mut self) -> Result<(), ClientError> {
        let CopyArguments { from, since, .. } = &self.arguments;
        let query = query([
            ("collection", Some(from.clone())),
            ("snapshot", Some("true".to_owned())),
            ("since", since.clone()),
        ]);
        let mut answer = self.client.get(&format!("/events{query}")).await?.good().await?;
        let mut text = Vec::new();
        while let Some(piece) = answer.piece().await? {
            text.extend_from_slice(&piece);
            let until = tokio::time::Instant::now() + GATHER;
            while text.len() < GATHER_BYTES_TARGET
                && let Ok(piece) = tokio::time::timeout_at(until, answer.piece()).await
                && let Some(piece) = piece?
            {
                text.extend_from_slice(&piece);
            }
            // A position counts only with the rest of its event.
            let Some(end) = text.windows(2).rposition(|pair| pair == b"\n\n") else { continue };
            let events: Vec<u8> = text.drain(..end + 2).collect();
            self.copy(&String::from_utf8_lossy(&events), &answer).await?;
            if self.is_filled && self.arguments.once {
                break;
            }
        }
        Ok(())
    }

    async fn copy(&mut self, events: &str, answer: &NodeResponse) -> Result<(), ClientError> {
        let (mut position, mut is_live) = (self.arguments.since.clone(), false);
        for line in events.lines() {
            match line.split_once(": ") {
                Some(("id", id)) => position = Some(id.to_owned()),
                Some(("event", "live")) => is_live = true,
                Some(("event", "reset")) => {
                    self.arguments.since = None;
                    return Err(ClientError::Stopped(
                        "the node does not know this position; copy to a new collection".to_owned(),
                    ));
                }
                Some(("data", data)) => {
                    let CopiedEvent { action, id, document } =
                        serde_json::from_str(data).map_err(|_| answer.strange())?;
                    if let (Some("enter" | "update" | "leave"), Some(id)) = (action.as_deref(), id) {
                        self.waiting.insert(id, document);
                    }
                }
                _ => {}
            }
        }
        self.write().await?;
        self.arguments.since = position;
        if is_live && !std::mem::replace(&mut self.is_filled, true) {
            let CopyArguments { from, to, once, .. } = &self.arguments;
            let next = if *once { String::new() } else { format!("; following {from} until Ctrl-C") };
            print(format!("documents copied to {to}: {}{next}\n", self.copied_count).as_bytes())?;
        }
        Ok(())
    }

    async fn write(&mut self) -> Result<(), ClientError> {
        let (to, mut changed) = (self.arguments.to.clone(), Vec::new());
        for (id, document) in std::mem::take(&mut self.waiting) {
            let Some(document) = document else {
                let answer = self.send(Method::DELETE, &format!("/documents/{to}/{id}"), "json", "").await?;
                if answer.status != StatusCode::NOT_FOUND {
                    answer.good().await?;
                    self.deleted_count += 1;
                }
                continue;
            };
            changed.push(ExportedLine { id, document, expires_at: None });
        }
        if self.has_deadlines {
            for some in std::mem::take(&mut changed).chunks(READ_DOCUMENTS_COUNT_MAX) {
                changed
                    .extend(self.with_deadlines(&Vec::from_iter(some.iter().map(|line| &*line.id))).await?);
            }
        }
        if changed.iter().any(|line| line.expires_at.as_ref().is_some_and(Value::is_string)) {
            self.warn_of_expiry();
        }
        let (mut ids, mut lines) = (Vec::new(), String::new());
        for ExportedLine { id, document, expires_at } in changed {
            let deadline = expires_at.map(|time| format!(",\"expires_at\":{time}")).unwrap_or_default();
            lines += &format!(
                "{{\"collection\":\"{to}\",\"id\":{},\"document\":{document}{deadline}}}\n",
                json!(id)
            );
            ids.push(id);
        }
        if ids.is_empty() {
            return Ok(());
        }
        let path = if self.shares_schema { "/import?ignore_schema=true" } else { "/import" };
        let report: Value =
            self.send(Method::POST, path, "x-ndjson", lines).await?.good().await?.json().await?;
        self.copied_count += report["imported"].as_u64().unwrap_or_default();
        self.failed_count += report["failed"].as_u64().unwrap_or_default();
        for failure in report["errors"].as_array().into_iter().flatten() {
            let id = failure["line"].as_u64().and_then(|line| ids.get((line as usize).checked_sub(1)?));
            let error = failure["error"].as_str().unwrap_or_default();
            say!("{} was not copied: {error}", id.map_or("a document", String::as_str));
        }
        Ok(())
    }
}
