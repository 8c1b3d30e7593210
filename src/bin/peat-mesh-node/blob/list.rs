//! `blob ls`.

use std::io::{self, Write};

use serde::{Deserialize, Serialize};

use crate::client::{Client, ClientError, Format, print, query};

/// Number of blobs per request.
const PAGE_BLOBS: u64 = 1000;
/// Width of the column with the sizes.
const SIZE_WIDTH: usize = 15;

/// A blob in the responses of the node.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct ListedBlob {
    pub(crate) hash: String,
    pub(crate) size: u64,
}

#[derive(Deserialize)]
struct ListedBlobs {
    blobs: Vec<ListedBlob>,
    next: Option<String>,
}

/// Returns all complete blobs of the node.
pub(crate) async fn all(client: &Client) -> Result<Vec<ListedBlob>, ClientError> {
    let (mut blobs, mut after) = (Vec::new(), None);
    loop {
        let page = page(client, after).await?;
        blobs.extend(page.blobs);
        match page.next {
            Some(next) => after = Some(next),
            None => return Ok(blobs),
        }
    }
}

async fn page(client: &Client, after: Option<String>) -> Result<ListedBlobs, ClientError> {
    let path = format!("/blobs{}", query([("limit", Some(PAGE_BLOBS.to_string())), ("after", after)]));
    client.get(&path).await?.good().await?.json().await
}

pub(super) async fn list(client: &Client, output: Format) -> Result<(), ClientError> {
    let mut count = 0;
    let mut after = None;
    loop {
        let page = page(client, after).await?;
        let mut lines = Vec::new();
        for blob in &page.blobs {
            line(&mut lines, blob, count, output).map_err(|error| ClientError::output(&error))?;
            count += 1;
        }
        let is_last = page.next.is_none();
        if output == Format::Json && is_last {
            lines.extend_from_slice(if count == 0 { b"[]\n" } else { b"\n]\n" });
        }
        print(&lines)?;
        match page.next {
            Some(next) => after = Some(next),
            None => break,
        }
    }
    if count == 0 && output == Format::Table {
        say!("no blobs on this node");
    }
    Ok(())
}

fn line(lines: &mut Vec<u8>, blob: &ListedBlob, count: u64, output: Format) -> io::Result<()> {
    match output {
        Format::Table => writeln!(lines, "{}  {:>SIZE_WIDTH$}", blob.hash, blob.size),
        Format::Json => {
            write!(lines, "{}\n{}", if count == 0 { '[' } else { ',' }, serde_json::to_string(blob)?)
        }
        Format::Ndjson => writeln!(lines, "{}", serde_json::to_string(blob)?),
    }
}
