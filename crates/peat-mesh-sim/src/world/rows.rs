//! Documents without history: their writes, and what time does to them.

use std::collections::BTreeMap;

use peat_mesh_core::DocId;
use peat_mesh_core::document::Patch;
use peat_mesh_core::latest::{CLOCK_MS_MIN, HORIZON_MS, Lifetime, RowExpiry, RowNote, SETTINGS};
use peat_mesh_core::store::{Action, Store, StoredDocument};
use peat_mesh_core::write::{
    ContentChange, EditBase, JsonSnapshot, Source, WriteFate, WriteOp, WriteOptions, WriteOutcome,
    WriteRequest,
};
use serde_json::{Value, json};

use super::true_time::note_right_time;
use super::{World, object, parse};
use crate::rows::RowBook;
use crate::site::{Ask, BEGINNING_MS, Machine, Site};
use crate::verdict::{Excuse, Violation};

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
        if let Some(row) = self.books.get(&parse(doc)).and_then(|book| book.archived(number)) {
            self.ask_row(site, doc, WriteOp::Merge(row.clone()), WriteOptions::default());
            // Any node can have made the archive.
            self.machines.iter_mut().flat_map(|it| &mut it.process).for_each(|it| it.queue.note_backup());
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
        self.note_wrong_peers(site, None);
    }

    /// Checks the rows that have left the store of a node.
    pub(super) fn book_ended(&mut self, site: Site, docs: &[DocId]) {
        let node_ms = self.node_ms(site);
        for doc in docs.iter().filter(|doc| doc.is_row()) {
            self.note_removal_time(site, doc);
            let here = self.machines[site.0].disk.rows.remove(doc).unwrap_or_default();
            let copies = || self.machines.iter().filter_map(|machine| machine.disk.rows.get(doc));
            let is_last = |number: usize| !copies().any(|copy| copy.heard.contains(&number));
            let mut violations = self.books[doc].check_last_copy(&here, is_last);
            violations.extend(self.books[doc].check_ended(&here, node_ms));
            self.report(site, doc, violations);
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
        let (node_ms, lag_ms, true_ms) = (self.node_ms(site), self.lag_ms(site), self.true_ms());
        let (mut known, mut has_replaced) = (BTreeMap::new(), false);
        for (job @ WriteRequest { doc, work, .. }, outcome) in jobs.iter().zip(outcomes) {
            let Ok(written) = &outcome.result else { continue };
            let content = written.seq.and_then(|_| contents.next());
            if !doc.is_row() {
                continue;
            }
            if outcome.source == Source::Client && written.seq.is_some() {
                self.note_wrong_peers(site, Some(doc));
            }
            let stored = || self.machines[site.0].disk.rows.get(doc).cloned().unwrap_or_default();
            let (here, book) =
                (known.entry(doc).or_insert_with(stored), self.books.entry(doc.clone()).or_default());
            note_right_time(book, true_ms);
            if written.seq.is_some() && *work != WriteOp::Expire {
                book.note_fast_clock(Excuse::EditWhileAhead, node_ms);
            }
            let lag_ms = if matches!(job.options().expiry, Some(RowExpiry::At(_))) { 0 } else { lag_ms };
            let rights = &self.machines[site.0].rights;
            let is_replaced =
                job.options().replaces.is_some() || rights.is_leaf() && !rights.may_write_document(doc);
            match work {
                WriteOp::Expire => {}
                _ if is_replaced && written.seq.is_some() => {
                    book.replaced(here, &written.heads);
                    has_replaced = true;
                }
                _ if is_replaced => {}
                _ if job.options().adopted.is_some() && written.seq.is_none() => {}
                _ if job.options().adopted.is_some() => {
                    // An adopted write has not known the stored row.
                    book.wrote(&mut Default::default(), &written.new, true, 0);
                    let violation = book.merged(here, &written.new, &written.heads, false);
                    self.report(site, doc, violation);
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
                    let Machine { disk, rights, outdated, .. } = &mut self.machines[site.0];
                    if !rights.may_read_document(doc) && written.action == Action::Delete {
                        outdated.insert(doc.clone());
                    }
                    let previous = content.and_then(|it| it.previous.as_ref());
                    let is_previous = |it: &StoredDocument| it.doc == *doc && Some(&it.version) == previous;
                    if !rights.may_write_document(doc) && disk.store.replaced().iter().any(is_previous) {
                        disk.saved_writes.extend(here.heard.iter().map(|number| (doc.clone(), *number)));
                    }
                    let violation = book.merged(here, theirs, &written.heads, shows_news);
                    self.report(site, doc, violation);
                }
                _ if written.seq.is_some() => {
                    book.wrote(here, &written.new, written.created, lag_ms);
                    if has_failed {
                        book.note_failure();
                    }
                }
                _ => {}
            }
        }
        for (doc, here) in known.into_iter().filter(|_| !has_failed) {
            let row = self.store(site).row(doc).expect("a store in memory can be read");
            let is_live = |bytes: &[u8]| Lifetime::read(bytes).is_some_and(|row| row.is_live(node_ms));
            if let Some(row) = row.filter(|row| row.is_live && is_live(&row.bytes)) {
                self.report(site, doc, self.books[doc].check_shown(&here, &row.bytes, node_ms));
            }
            self.machines[site.0].disk.rows.insert(doc.clone(), here);
        }
        if has_failed {
            self.rows_lost(Excuse::OnlyCopyLost);
        } else if has_replaced {
            self.rows_lost(Excuse::HubsDecide);
        }
    }

    /// Records why the writes that no disk has any more are gone.
    pub(super) fn rows_lost(&mut self, cause: Excuse) {
        for (doc, book) in &mut self.books {
            let disks = || self.machines.iter().filter_map(|machine| machine.disk.rows.get(doc));
            book.keep_only(cause, |number| disks().any(|here| here.heard.contains(&number)));
        }
    }

    /// Returns whether the PUT of a device that may not read has deleted the earlier writes of a row. After a restore,
    /// a third device can bring that delete to the hubs without the PUT.
    pub(crate) fn has_blind_put(&self, doc: &DocId) -> bool {
        self.books.get(doc).is_some_and(RowBook::has_blind_put)
    }

    fn report(&mut self, site: Site, doc: &DocId, violations: impl IntoIterator<Item = Violation>) {
        let (name, count) = (&self.machines[site.0].name, self.violations().len());
        self.ledger.verdict.report(violations.into_iter().map(|it| it.at(format_args!("{doc:?} on {name}"))));
        if let Some(fault) = self.violations().get(count) {
            self.remark(&fault.to_string());
        }
    }

    /// Returns the violations on a disk that must have all rows. A write need not be there if all machines that have it are unable to send it.
    pub(crate) fn check_rows(&self, site: Site, is_silent: impl Fn(Site, &DocId) -> bool) -> Vec<Violation> {
        /// How long after its deadline a store can still list a document, in milliseconds.
        const LATE_MS_MAX: u64 = 200;
        let mut violations = Vec::new();
        for (doc, book) in &self.books {
            let (row, mut book) =
                (self.store(site).row(doc).expect("a store in memory can be read"), book.clone());
            note_right_time(&mut book, self.true_ms());
            let is_due = |number: usize| {
                let has = |site: &Site| {
                    self.machine(*site).disk.rows.get(doc).is_some_and(|it| it.heard.contains(&number))
                };
                let holders = Vec::from_iter(self.sites().into_iter().filter(has));
                let is_saved = |it: &Machine| it.disk.saved_writes.contains(&(doc.clone(), number));
                holders.is_empty() && !self.machines.iter().any(is_saved)
                    || !holders.into_iter().all(|holder| is_silent(holder, doc))
            };
            let mut found = book.check_complete(row.as_ref().map(|row| &row.bytes[..]), is_due);
            if let Some(row) = row.filter(|row| row.is_live) {
                let (here, then_ms) =
                    (&self.machines[site.0].disk.rows[doc], self.node_ms(site).saturating_sub(LATE_MS_MAX));
                found.extend(book.check_shown(here, &row.bytes, then_ms));
            }
            violations
                .extend(found.into_iter().map(|it| it.at(format_args!("{doc:?} on {}", self.name(site)))));
        }
        violations
    }
}
