//! Documents without history: their writes, and what time does to them.

use std::collections::BTreeMap;

use peat_mesh_core::DocId;
use peat_mesh_core::document::Patch;
use peat_mesh_core::latest::{CLOCK_MS_MIN, HORIZON_MS, Lifetime, RowExpiry, RowNote, SETTINGS};
use peat_mesh_core::store::Store;
use peat_mesh_core::write::{
    ContentChange, EditBase, JsonSnapshot, Source, WriteFate, WriteOp, WriteOptions, WriteOutcome,
    WriteRequest,
};
use serde_json::{Value, json};

use super::{World, object, parse};
use crate::site::{Ask, BEGINNING_MS, Site};

fn living(ttl_ms: Option<u64>) -> WriteOptions {
    WriteOptions { expiry: ttl_ms.map(RowExpiry::After), ..WriteOptions::default() }
}

/// Rows. Their addresses have the stored form, such as `positions~/t7`.
impl World {
    /// Sets a collection to `history: latest`, and the clocks to a time from which they can be years behind. Restarts the node.
    pub fn keep_latest(&mut self, site: Site, collection: &str) {
        self.skipped_ms = self.skipped_ms.max(CLOCK_MS_MIN - BEGINNING_MS + 36 * HORIZON_MS);
        self.has_rows = true;
        self.preload(site, [(format!("{SETTINGS}/{collection}"), json!({ "history": "latest" }))]);
    }

    /// Sets some fields of a row, which need not exist. Each value must be new.
    pub fn set_fields(&mut self, site: Site, doc: &str, fields: Value, ttl_ms: Option<u64>) {
        let options = WriteOptions { base: Some(EditBase::Json("{}".into())), ..living(ttl_ms) };
        self.ask_row(site, doc, WriteOp::Put(object(fields)), options);
    }

    /// Replaces the content of a row.
    pub fn put_row(&mut self, site: Site, doc: &str, content: Value, ttl_ms: Option<u64>) {
        self.ask_row(site, doc, WriteOp::Put(object(content)), living(ttl_ms));
    }

    /// Replaces the content and the deadline of a row.
    pub fn put_expiring_row(&mut self, site: Site, doc: &str, content: Value, expiry: RowExpiry) {
        let options = WriteOptions { expiry: Some(expiry), ..WriteOptions::default() };
        self.ask_row(site, doc, WriteOp::Put(object(content)), options);
    }

    /// Applies a merge patch to a row.
    pub fn patch_row(&mut self, site: Site, doc: &str, patch: &Value, ttl_ms: Option<u64>) {
        let patch = Patch::merge(patch.to_string().as_bytes()).expect("a valid patch");
        self.ask_row(site, doc, WriteOp::Patch(patch), living(ttl_ms));
    }

    /// Writes the edit of a client that has read `base`.
    pub fn edit_row(&mut self, site: Site, doc: &str, base: &Value, content: Value) {
        let base = Some(EditBase::Json(base.to_string().into()));
        self.ask_row(
            site,
            doc,
            WriteOp::Put(object(content)),
            WriteOptions { base, ..WriteOptions::default() },
        );
    }

    /// Removes some fields of a row.
    pub fn remove_fields(&mut self, site: Site, doc: &str, names: impl IntoIterator<Item = String>) {
        let patch: Value = names.into_iter().map(|name| (name, Value::Null)).collect();
        self.patch_row(site, doc, &patch, None);
    }

    /// Deletes a row.
    pub fn delete_row(&mut self, site: Site, doc: &str) {
        self.ask_row(site, doc, WriteOp::Delete, WriteOptions::default());
    }

    /// Merges the row that an earlier write has made, like the restore of a backup.
    pub fn merge_old_copy(&mut self, site: Site, doc: &str, number: usize) {
        if let Some(row) = self.books.get(&parse(doc)).and_then(|book| book.rows.get(number)) {
            self.ask_row(site, doc, WriteOp::Merge(row.clone()), WriteOptions::default());
            self.note(site, &format!("restores copy {number} of {doc}"));
        }
    }

    fn ask_row(&mut self, site: Site, doc: &str, work: WriteOp, options: WriteOptions) {
        self.enqueue(site, Ask::Unplanned(WriteRequest::of_client(parse(doc), work).with(options)));
    }

    pub(super) fn take_note(&mut self, site: Site, note: RowNote) {
        let machine = &mut self.machines[site.0];
        if let Some(process) = machine.process.as_mut() {
            process.queue.take_note(&machine.disk.store, note).expect("a store in memory keeps meetings");
        }
    }

    /// Records that a node has met a peer, and takes the dates of its writes for final.
    pub(super) fn book_dated(&mut self, site: Site) {
        self.machines[site.0].disk.has_had_peer = true;
        self.excuse_wrong_peers(site, None);
    }

    /// Returns how long ago a row has last left a store, in milliseconds.
    pub(crate) fn since_row_ended_ms(&self) -> u64 {
        self.now_ms() - self.row_ended_ms
    }

    /// Checks the rows that have left the store of a node.
    pub(super) fn book_ended(&mut self, site: Site, docs: &[DocId]) {
        let (node_ms, removable_ms) = (self.node_ms(site), self.removable_ms(site).max(self.judged_ms()));
        for doc in docs.iter().filter(|doc| doc.is_row()) {
            self.row_ended_ms = self.now_ms();
            let here = self.machines[site.0].disk.rows.remove(doc).unwrap_or_default();
            let copies = || self.machines.iter().filter_map(|machine| machine.disk.rows.get(doc));
            let book = self.books.entry(doc.clone()).or_default();
            book.note_clock(removable_ms);
            let is_last = |number: usize| !copies().any(|copy| copy.heard.contains(&number));
            let verdict =
                book.check_ended(&here, node_ms).and_then(|()| book.check_last_copy(&here, is_last));
            self.judge(site, doc, verdict);
        }
    }

    /// Records and checks the rows of a commit. Peers get the writes of a failed commit, too.
    pub(super) fn book_rows<'a>(
        &mut self,
        site: Site,
        jobs: &[WriteRequest],
        outcomes: &[WriteOutcome],
        mut contents: impl Iterator<Item = &'a ContentChange>,
        has_failed: bool,
    ) {
        let (node_ms, lag_ms, judged_ms) = (self.node_ms(site), self.lag_ms(site), self.judged_ms());
        let mut known = BTreeMap::new();
        for (job @ WriteRequest { doc, work, .. }, outcome) in jobs.iter().zip(outcomes) {
            let Ok(written) = &outcome.result else { continue };
            let content = written.seq.and_then(|_| contents.next());
            if !doc.is_row() {
                continue;
            }
            if outcome.source == Source::Client && written.seq.is_some() {
                self.excuse_wrong_peers(site, Some(doc));
            }
            let stored = || self.machines[site.0].disk.rows.get(doc).cloned().unwrap_or_default();
            let (here, book) =
                (known.entry(doc).or_insert_with(stored), self.books.entry(doc.clone()).or_default());
            // A node whose time is ahead edits and merges a document as an expired one.
            let is_changed = written.seq.is_some() && *work != WriteOp::Expire;
            book.note_clock(if is_changed { node_ms.max(judged_ms) } else { judged_ms });
            let lag_ms = if matches!(job.options().expiry, Some(RowExpiry::At(_))) { 0 } else { lag_ms };
            let rights = &self.machines[site.0].rights;
            let is_replaced =
                job.options().replaces.is_some() || rights.is_leaf() && !rights.may_write_document(doc);
            match work {
                WriteOp::Expire => {}
                _ if is_replaced && written.seq.is_some() => book.replaced(here, &written.heads),
                _ if is_replaced => {}
                _ if job.options().adopted.is_some() && written.seq.is_none() => {}
                _ if job.options().adopted.is_some() => {
                    // An adopted write has not known the stored row.
                    book.wrote(&mut Default::default(), &written.new, true, 0);
                    let verdict = book.merged(here, &written.new, &written.heads, false);
                    self.judge(site, doc, verdict);
                }
                WriteOp::Merge(theirs)
                    if matches!(written.fate, WriteFate::RowHeld(_) | WriteFate::RowReplaced) =>
                {
                    // A clock that was put back shows an expired document again with its next change.
                    let was_hidden = |before: &JsonSnapshot| {
                        *before == JsonSnapshot::Absent && written.deadline_ms.is_some()
                    };
                    let shows_news = content.is_some_and(|ContentChange { before, after, .. }| {
                        after != before && *after != JsonSnapshot::Absent && !was_hidden(before)
                    });
                    let verdict = book.merged(here, theirs, &written.heads, shows_news);
                    self.judge(site, doc, verdict);
                }
                _ if written.seq.is_some() => book.wrote(here, &written.new, written.created, lag_ms),
                _ => {}
            }
        }
        for (doc, here) in known.into_iter().filter(|_| !has_failed) {
            let row = self.store(site).row(doc).expect("a store in memory can be read");
            let is_live = |bytes: &[u8]| Lifetime::read(bytes).is_some_and(|row| row.is_live(node_ms));
            if let Some(row) = row.filter(|row| row.is_live && is_live(&row.bytes)) {
                self.judge(site, doc, self.books[doc].check_shown(&here, &row.bytes, node_ms));
            }
            if self.machines[site.0].is_old {
                self.judge(site, doc, Err("a node of version 0.1 got a row".to_owned()));
            }
            self.machines[site.0].disk.rows.insert(doc.clone(), here);
        }
        if has_failed {
            self.rows_lost();
        }
    }

    /// Excuses the writes that no disk has.
    pub(super) fn rows_lost(&mut self) {
        for (doc, book) in &mut self.books {
            let disks = || self.machines.iter().filter_map(|machine| machine.disk.rows.get(doc));
            book.keep_only(|number| disks().any(|here| here.heard.contains(&number)));
        }
    }

    fn judge(&mut self, site: Site, doc: &DocId, verdict: Result<(), String>) {
        let line = verdict.err().map(|error| format!("{doc:?} on {}: {error}", self.name(site)));
        if let Some(line) = line {
            self.remark(&line);
            self.ledger.violations.push(line);
        }
    }

    /// Returns the violations on a disk that has all rows.
    pub(super) fn check_rows(&self, site: Site) -> Vec<String> {
        /// How long after its deadline a store can still list a document, in milliseconds.
        const LATE_MS_MAX: u64 = 200;
        let mut violations = Vec::new();
        for (doc, book) in self.books.iter().filter(|_| !self.machines[site.0].is_old) {
            let row = self.store(site).row(doc).expect("a store in memory can be read");
            let mut verdict =
                book.check_complete(row.as_ref().map(|row| &row.bytes[..]), self.judged_ms(), |_| true);
            if let Some(row) = row.filter(|row| row.is_live) {
                let (here, then_ms) =
                    (&self.machines[site.0].disk.rows[doc], self.node_ms(site).saturating_sub(LATE_MS_MAX));
                verdict = verdict.and(book.check_shown(here, &row.bytes, then_ms));
            }
            violations.extend(verdict.err().map(|error| format!("{doc:?} on {}: {error}", self.name(site))));
        }
        violations
    }
}
