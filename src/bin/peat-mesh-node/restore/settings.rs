//! Restores rules, indexes and the settings of collections, which must exist before their documents.

use peat_mesh::checks::{SchemaReview, SettingKind, is_strict_schema};
use reqwest::header::CONTENT_TYPE;
use reqwest::{Body, Method, StatusCode};
use serde_json::{Value, json};

use super::archive::BackupLine;
use super::differences::SettingsSnapshot;
use super::sender::DocumentSender;
use crate::client::{Client, ClientError};
use crate::terminal::counted;

/// Returns the route of a setting that a restore can write as a new edit. A retention is only merged.
fn route(line: &BackupLine) -> Option<String> {
    let route = line.kind().filter(|kind| *kind != SettingKind::Retention)?.route()?;
    // The id of an index is `collection:name`.
    Some(format!("{route}/{}", line.id.replacen(':', "/", 1)))
}

/// Returns the body for the [`route`] of a setting; `None` if the setting is deleted.
fn body(line: &BackupLine) -> Option<String> {
    use SettingKind::*;
    let content = line.content();
    match line.kind()? {
        Schema => content["schema"].as_str().map(str::to_owned),
        Rule => content["rule"].as_str().map(str::to_owned),
        Index => content["definition"].as_str().map(str::to_owned),
        Retention | Block | Token | Login | Repair | FormerKey | Drop | Applied => None,
        Latest => {
            let ttl = content["ttl_ms"].as_u64().map(|ms| format!("{ms}ms"));
            content["history"].as_str().map(|history| json!({ "history": history, "ttl": ttl }).to_string())
        }
    }
}

/// Restores all settings, or those that one collection lacks today. `present` has those of the node.
pub(super) async fn restore(
    sender: &mut DocumentSender<'_>,
    settings: &[BackupLine],
    present: &SettingsSnapshot,
    collection: Option<&str>,
    with_history: bool,
) -> Result<(), ClientError> {
    let client = sender.client;
    let listed: Value = client.get("/documents").await?.good().await?.json().await?;
    let has_histories = |name: &str| {
        let mut all = listed["collections"].as_array().into_iter().flatten();
        all.any(|it| it["collection"] == name && it["history"].is_null() && it["count"] != 0)
    };
    let mut chosen = Vec::new();
    for line in settings {
        if let Some(name) = collection {
            let Some(route) = route(line).filter(|_| line.id.split(':').next() == Some(name)) else {
                continue;
            };
            if exists(client, line, &route).await? {
                continue;
            }
        }
        // After a loss, the two histories have nothing in common, and either value could win a merge.
        if with_history && let Some(content) = present.get(&line.collection, &line.id) {
            sender.done.imported += u64::from(*content == line.content());
            continue;
        }
        if sets_latest(line)
            && has_histories(&line.id)
            && !(with_history && may_adopt(client, &line.id).await?)
        {
            let reason = "the backup's setting would hide its documents";
            sender.progress.tell(&format!("collection {:?} keeps its history, because {reason}", line.id));
            continue;
        }
        chosen.push(line);
    }
    // A new edit could win against a later one that the node has not received yet. A history cannot.
    if with_history || collection.is_some() {
        let mut merger = DocumentSender::new(client, sender.progress.clone());
        merger.merge(&chosen).await?;
        for line in chosen.iter().filter(|line| sets_latest(line)) {
            adopt(sender, &line.id).await.map_err(|cause| {
                let remedy =
                    "`collection list` shows which collections have hidden documents (ASIDE); run `adopt` \
                     for them, and restore again";
                ClientError::Incomplete { cause: Box::new(cause), remedy: remedy.to_owned() }
            })?;
        }
        if merger.done.failed > 0 {
            let problem = "no document was restored, because some settings could not be restored";
            return Err(ClientError::Stopped(problem.to_owned()));
        }
        sender.done.imported += if with_history { merger.done.imported } else { 0 };
    }
    for line in chosen {
        // A retention deletes documents, so no restore replaces today's, or brings back one that was removed.
        if !with_history
            && line.kind() == Some(SettingKind::Retention)
            && present.get(&line.collection, &line.id).is_none()
        {
            let imported = sender.done.imported;
            sender.merge(&[line]).await?;
            sender.done.imported = imported;
        }
        let Some((route, body)) = route(line).zip(body(line)) else { continue };
        let is_written = match (collection, with_history) {
            (None, _) => !with_history,
            // A merge does not undo a later delete, but documents must not come back without any rule.
            (Some(_), true) if line.kind() != Some(SettingKind::Rule) => false,
            (Some(_), _) => !exists(client, line, &route).await?,
        };
        if is_written {
            write(sender, line, &route, body).await?;
        }
    }
    Ok(())
}

fn sets_latest(line: &BackupLine) -> bool {
    line.kind() == Some(SettingKind::Latest) && line.document.is_some()
}

/// Returns whether a collection has a history only because its setting is lost, and none of its documents needs one.
async fn may_adopt(client: &Client, name: &str) -> Result<bool, ClientError> {
    let history = format!("/documents/{}/{name}/history", SettingKind::Latest.collection());
    let is_chosen = client.find(&history).await?.is_some();
    Ok(!is_chosen && !client.documents(name).await?.iter().any(needs_history))
}

fn needs_history(value: &Value) -> bool {
    match value {
        Value::Object(members) => {
            members.iter().any(|(key, value)| key == "$counter" || key == "$text" || needs_history(value))
        }
        Value::Array(items) => items.iter().any(needs_history),
        _ => false,
    }
}

/// Keeps the documents visible that clients have written while `latest` was lost. An adoption skips ids that exist, so it must come
/// before the documents of the backup.
async fn adopt(sender: &mut DocumentSender<'_>, name: &str) -> Result<(), ClientError> {
    let client = sender.client;
    // A node that does not take the collection answers with an error, and has none of its documents.
    let settings: Value = client.get(&format!("/collections/{name}")).await?.json().await?;
    if settings["history"] != "latest" || settings["aside"] == 0 {
        return Ok(());
    }
    let path = format!("/collections/{name}/adopt");
    let report: Value =
        client.send(Method::POST, &path, &[], Body::default()).await?.good().await?.json().await?;
    if let Some(count @ 1..) = report["adopted"].as_u64() {
        let documents = counted(count, "document");
        sender.progress.tell(&format!("changed: adopted {documents} that clients had written to {name}"));
    }
    for (field, cause) in
        [("skipped", "whose id is taken"), ("refused", "with a counter or collaborative text")]
    {
        if let Some(count @ 1..) = report[field].as_u64() {
            sender
                .progress
                .tell(&format!("warning: {name} now hides {} {cause}", counted(count, "document")));
        }
    }
    Ok(())
}

async fn exists(client: &Client, line: &BackupLine, route: &str) -> Result<bool, ClientError> {
    let answer = client.get(route).await?;
    if answer.status == StatusCode::NOT_FOUND {
        return Ok(false);
    }
    let setting: Value = answer.good().await?.json().await?;
    Ok(line.kind() != Some(SettingKind::Latest) || setting["history"] == "latest")
}

/// Returns whether a line has a schema from version 0.4 that would refuse more if the node set it in the usual way.
fn is_lenient(line: &BackupLine, body: &str) -> bool {
    let is_stricter = |schema| SchemaReview::new(&schema).has_become_stricter;
    let is_old = line.kind() == Some(SettingKind::Schema) && !is_strict_schema(&line.content());
    is_old && serde_json::from_str(body).is_ok_and(is_stricter)
}

/// Writes a setting as a new edit. Only a rule is so important that the restore ends without it.
async fn write(
    sender: &mut DocumentSender<'_>,
    line: &BackupLine,
    route: &str,
    body: String,
) -> Result<(), ClientError> {
    let headers = [(CONTENT_TYPE, "application/json".to_owned())];
    let query = if is_lenient(line, &body) { "?lenient=true" } else { "" };
    let route = format!("{route}{query}");
    let sent = sender.client.send(Method::PUT, &route, &headers, body.into());
    match sender.client.soon(sent).await?.good().await {
        Err(error) if error.is_refusal() && line.kind() != Some(SettingKind::Rule) => {
            sender.fail(line, &error.to_string())
        }
        answer => drop(answer?),
    }
    Ok(())
}
