//! Documents in the order of their ids.

use std::ops::Bound;

use ::redb::{Database, ReadableDatabase, ReadableTable};
use peat_mesh_core::id::DocId;
use peat_mesh_core::store::{BatchSize, Direction, DocumentMeta, IdRange, StoredBatch, StoredPage};

use super::fault::Fault;
use super::opened::Opened;
use super::tables::{self, COLLECTIONS, DOCUMENTS, JSON};

/// Returns a page of a collection, and its count as of the same moment.
pub(super) fn page(
    opened: &Opened,
    collection: &str,
    after: Option<&str>,
    size: BatchSize,
) -> Result<StoredPage, Fault> {
    let database = opened.database()?;
    if size.count_max == 0 {
        let count = opened.query_tables()?.collections.get(collection)?.map_or(0, |count| count.value());
        return Ok(StoredPage { count, ..StoredPage::default() });
    }
    let transaction = database.begin_read()?;
    let counts = transaction.open_table(COLLECTIONS)?;
    let count = counts.get(collection)?;
    let mut page = StoredPage { count: count.map_or(0, |count| count.value()), ..StoredPage::default() };
    let first = format!("{collection}/{}", after.unwrap_or_default());
    let end = format!("{collection}0"); // '0' is the character after '/'
    let range = (Bound::Excluded(first.as_str()), Bound::Excluded(end.as_str()));
    let mut json_bytes = 0;
    for entry in transaction.open_table(JSON)?.range(range)? {
        let (key, packed) = entry?;
        if size.is_reached(page.documents.len(), json_bytes) {
            page.next = page.documents.last().map(|last| last.doc.key().to_owned());
            break;
        }
        let stored = tables::unpack_json(tables::parse_doc(&JSON, key.value())?, packed.value())?;
        json_bytes += stored.json.len();
        page.documents.push(stored);
    }
    Ok(page)
}

pub(super) fn documents(
    opened: &Opened,
    collection: &str,
    range: &IdRange,
    direction: Direction,
    size: BatchSize,
) -> Result<StoredBatch, Fault> {
    let (mut batch, mut json_bytes) = (StoredBatch::default(), 0);
    for_each(opened, collection, range, direction, |doc, packed| {
        batch.has_more = size.is_reached(batch.documents.len(), json_bytes);
        if !batch.has_more {
            let stored = tables::unpack_json(tables::parse_doc(&JSON, doc)?, packed)?;
            json_bytes += stored.json.len();
            batch.documents.push(stored);
        }
        Ok(!batch.has_more)
    })?;
    Ok(batch)
}

pub(super) fn ids(
    opened: &Opened,
    collection: &str,
    range: &IdRange,
    direction: Direction,
    limit: usize,
) -> Result<Vec<DocId>, Fault> {
    let mut ids = Vec::new();
    if limit > 0 {
        for_each(opened, collection, range, direction, |doc, _| {
            ids.push(tables::parse_doc(&JSON, doc)?);
            Ok(ids.len() < limit)
        })?;
    }
    Ok(ids)
}

/// Also returns deleted documents.
pub(super) fn records(
    database: &Database,
    collection: &str,
    range: &IdRange,
    limit: usize,
) -> Result<Vec<(DocId, DocumentMeta)>, Fault> {
    let (mut records, (start, end)) = (Vec::new(), range.addresses(collection));
    if !range.is_empty() {
        let table = database.begin_read()?.open_table(DOCUMENTS)?;
        for entry in table.range(start.as_str()..end.as_str())?.take(limit) {
            let (key, packed) = entry?;
            let doc = tables::parse_doc(&DOCUMENTS, key.value())?;
            records.push((doc, tables::unpack_record(key.value(), packed.value())?));
        }
    }
    Ok(records)
}

/// Calls `visit` with the address and the packed JSON of each live document, until it returns `false`.
fn for_each(
    opened: &Opened,
    collection: &str,
    range: &IdRange,
    direction: Direction,
    mut visit: impl FnMut(&str, &[u8]) -> Result<bool, Fault>,
) -> Result<(), Fault> {
    if range.is_empty() {
        return Ok(());
    }
    opened.database()?;
    let (view, (start, end)) = (opened.tables()?, range.addresses(collection));
    let mut entries = view.json.range(start.as_str()..end.as_str())?;
    while let Some((doc, packed)) = direction.next(&mut entries).transpose()? {
        if !visit(doc.value(), packed.value())? {
            break;
        }
    }
    Ok(())
}
