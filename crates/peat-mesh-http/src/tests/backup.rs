//! Backups with history.

use axum::http::{Request, StatusCode};
use serde_json::{Value, json};

use super::rig::Rig;

#[tokio::test]
async fn a_merged_backup_keeps_later_changes() {
    let rig = Rig::new();
    for document in ["a", "b", "c"] {
        rig.put(&format!("notes/{document}"), 1).await;
    }
    rig.delete("notes/c").await;
    let saved = rig.get("/api/v1/backup").await;
    assert_eq!(saved.status, StatusCode::OK);
    let lines: Vec<Value> = saved.text.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
    assert_eq!(lines.len(), 3);
    assert_eq!((&lines[0]["id"], lines[2]["document"].is_null()), (&json!("a"), true));

    rig.put("notes/a", 2).await;
    rig.delete("notes/b").await;
    let changed = rig.get("/api/v1/documents/notes/a").await.text;
    let merge = |text: String| rig.send(Request::builder().method("POST").uri("/api/v1/backup"), text);
    let report = merge(saved.text.clone()).await.json();
    assert_eq!(report, json!({"imported": 3, "failed": 0, "errors": []}));
    assert_eq!(rig.get("/api/v1/documents/notes/a").await.text, changed);
    assert_eq!(rig.get("/api/v1/documents/notes/b").await.status, StatusCode::NOT_FOUND);

    // Another node gets the same versions.
    let other = Rig::new();
    other.send(Request::builder().method("POST").uri("/api/v1/backup"), saved.text).await;
    assert_eq!(other.get("/api/v1/documents/notes/b").await.status, StatusCode::OK);
    assert_eq!(other.get("/api/v1/documents/notes").await.json()["count"], 2);

    let report =
        merge("{}\n\n{\"collection\":\"notes\",\"id\":\"a\",\"changes\":\"AAAA\"}".to_owned()).await.json();
    assert_eq!((&report["failed"], &report["errors"][1]["line"]), (&json!(2), &json!(3)), "{report}");
}
