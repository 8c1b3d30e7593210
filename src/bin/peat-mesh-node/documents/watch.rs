//! `watch`: prints changes as they happen.

use std::time::Duration;

use reqwest::header::HeaderName;
use reqwest::{Body, Method};
use serde_json::Value;

use crate::client::{Client, ClientError, Format, ServerEvents, print};

/// Wait before a broken stream of changes is opened again, in seconds.
const AGAIN_SECS: u64 = 1;

/// Prints changes, and continues after a lost connection.
pub(super) async fn run(client: &Client, path: &str, output: Format) -> Result<(), ClientError> {
    let mut last_id = None;
    loop {
        let headers: Vec<_> = last_id
            .iter()
            .map(|id: &String| (HeaderName::from_static("last-event-id"), id.clone()))
            .collect();
        let opened = async {
            client.soon(client.send(Method::GET, path, &headers, Body::default())).await?.good().await
        };
        let ended = match opened.await {
            Ok(answer) => print_all(ServerEvents::new(answer), &mut last_id, output).await,
            Err(error) => Err(error),
        };
        match ended {
            Err(error) if !error.may_pass() || last_id.is_none() => return Err(error),
            Err(error) => say!("{error}; trying again"),
            Ok(()) => say!("the node has ended the stream; trying again"),
        }
        tokio::time::sleep(Duration::from_secs(AGAIN_SECS)).await;
    }
}

async fn print_all(
    mut events: ServerEvents,
    last_id: &mut Option<String>,
    output: Format,
) -> Result<(), ClientError> {
    while let Some(next) = events.next().await? {
        if next.name.as_deref() == Some("reset") {
            say!("the stream cannot continue where it left off, so all documents follow");
        }
        if let Some(data) = &next.data {
            print(event(data, output).as_bytes())?;
        }
        *last_id = next.id.or(last_id.take());
    }
    Ok(())
}

/// Returns the output for an event: for people without numbers and versions, and only if a document has changed.
fn event(data: &str, output: Format) -> String {
    if output != Format::Table {
        return format!("{data}\n");
    }
    let event: Value = serde_json::from_str(data).unwrap_or_default();
    let text = |name: &str| event[name].as_str().unwrap_or_default();
    if text("id").is_empty() {
        return String::new();
    }
    let document = event.get("document").map(Value::to_string).unwrap_or_default();
    let index = event.get("index").map(|index| format!("[{index}] ")).unwrap_or_default();
    format!("{:<7} {}/{} {index}{document}\n", text("action"), text("collection"), text("id"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn events_for_people_have_the_document() {
        let data = r#"{"action":"put","collection":"notes","id":"a","document":{"text":"x"},"seq":3}"#;
        assert_eq!(event(data, Format::Table), "put     notes/a {\"text\":\"x\"}\n");
        let entered = r#"{"action":"enter","collection":"notes","id":"b","document":{"n":2}}"#;
        assert_eq!(event(entered, Format::Table), "enter   notes/b {\"n\":2}\n");
        let placed = r#"{"action":"enter","collection":"notes","id":"b","index":3,"document":{"n":2}}"#;
        assert_eq!(event(placed, Format::Table), "enter   notes/b [3] {\"n\":2}\n");
        let left = r#"{"action":"leave","collection":"notes","id":"b"}"#;
        assert_eq!(event(left, Format::Table), "leave   notes/b \n");
        assert_eq!(event(r#"{"action":"live"}"#, Format::Table), "");
        assert_eq!(event(data, Format::Ndjson), format!("{data}\n"));
    }
}
