//! The reads for the removal of [withdrawn](crate::withdrawn) documents: a leaf describes its copies, and its hub looks them up.

use super::AnswerError;
use crate::document::HistorySummary;
use crate::id::DocId;
use crate::index::{blob_refs, conflict_files};
use crate::latest::{Anchor, KnownWrites, LineagePoint, Row, nearly_reaches, reaches};
use crate::membership::MemberRights;
use crate::scope::Collections;
use crate::store::{BuildProgress, DocumentMeta, Store, StoreError};
use crate::withdrawn::{
    CopyWrites, LeavingDocument, PAGE_DOCUMENTS_COUNT_MAX, POINTS_COUNT_MAX, ProofRead, RowSummary,
    SUMMARY_ENTRIES_COUNT_MAX, WithdrawnCopy, WithdrawnPage,
};

/// A read ends with the document with which it has reached this many bytes.
const READ_BYTES_TARGET: u64 = 1024 * 1024;
/// A read ends with the document with which it has reached this many files.
const FILES_COUNT_TARGET: usize = 1_024;

/// A read that must not run on the thread of the engine or of the writer.
#[derive(Debug)]
pub enum WithdrawalRead {
    /// At a device.
    List(PageRead),
    /// At a hub.
    Prove(ProofRead),
}

/// Reads the next documents of a keyspace that are outside `rights` and `spared`.
#[derive(Debug)]
pub struct PageRead {
    /// The number for [`WithdrawalNews::Listed`](crate::withdrawn::WithdrawalNews::Listed).
    pub number: u64,
    /// The name of the collection in the store.
    pub keyspace: String,
    pub(crate) after: Option<DocId>,
    pub(crate) rights: MemberRights,
    pub(crate) spared: Collections,
    pub(crate) anchors: Vec<Anchor>,
    /// The time of the node, in milliseconds since 1970.
    pub(crate) clock_ms: u64,
}

impl PageRead {
    /// Returns the page. `has_file` returns whether the file with this hash is complete on this node.
    ///
    /// # Errors
    /// When the store fails.
    pub fn run(
        &self,
        store: &dyn Store,
        has_file: &dyn Fn(&[u8; 32]) -> bool,
    ) -> Result<WithdrawnPage, StoreError> {
        let points = self.anchors.iter().take(POINTS_COUNT_MAX).map(Anchor::point).collect();
        let mut page = WithdrawnPage { points, ..WithdrawnPage::default() };
        let (start, mut docs, mut bytes) = (format!("{}/", self.keyspace), Vec::new(), 0);
        let count_max = PAGE_DOCUMENTS_COUNT_MAX.min(store.commit_count_max());
        store.for_each_chunks(self.after.as_ref().map_or(&start, DocId::as_str), &mut |doc, chunks| {
            if doc.keyspace() != self.keyspace {
                return false;
            }
            bytes += chunks.iter().map(|chunk| chunk.len() as u64).sum::<u64>();
            if !self.rights.holds(&doc) && !self.spared.has(&doc) {
                docs.push(doc.clone());
            }
            page.last = (docs.len() >= count_max || bytes >= READ_BYTES_TARGET).then_some(doc);
            page.last.is_none()
        })?;
        let mut files_count = 0;
        for doc in docs {
            // First, so that a change during the following reads makes the writer keep the document.
            let Some(DocumentMeta { heads, seq, .. }) = store.record(&doc)? else { continue };
            let (writes, files) = self.describe(store, &doc, seq)?;
            files_count += files.len();
            let here = files.iter().copied().filter(has_file).collect();
            let copy = WithdrawnCopy { doc: doc.clone(), heads: heads.clone(), writes, files: here };
            page.documents.push((LeavingDocument { doc: doc.clone(), heads, files }, copy));
            if files_count >= FILES_COUNT_TARGET {
                page.last = Some(doc);
                break;
            }
        }
        Ok(page)
    }

    /// Returns the writes and the files of a document. One that cannot be parsed gets an empty summary, which proves nothing.
    fn describe(
        &self,
        store: &dyn Store,
        doc: &DocId,
        seq: u64,
    ) -> Result<(CopyWrites, Vec<[u8; 32]>), StoreError> {
        let chunks = store.chunks(doc)?;
        if doc.is_row() {
            let row = chunks.first().and_then(|bytes| Row::unpack(bytes));
            let described =
                row.map(|(row, json)| (self.summary_of(doc, seq, row), blob_refs::referenced(json)));
            let (summary, files) = described.unwrap_or_default();
            return Ok((CopyWrites::Row(summary), files));
        }
        let mut files = blob_refs::in_history(&chunks);
        files.extend(conflict_files::stored(store, doc)?);
        if let Some(stored) = store.document(doc)?.filter(|it| blob_refs::may_reference(&it.json)) {
            files.extend(blob_refs::referenced(&stored.json));
        }
        files.sort_unstable();
        files.dedup();
        let fits = |it: &HistorySummary| it.last.len().max(it.markers.len()) <= SUMMARY_ENTRIES_COUNT_MAX;
        Ok((CopyWrites::History(HistorySummary::of(&chunks).ok().filter(fits).unwrap_or_default()), files))
    }

    fn summary_of(&self, doc: &DocId, seq: u64, row: Row<'_>) -> RowSummary {
        let anchors = || self.anchors.iter().take(POINTS_COUNT_MAX);
        let covering = anchors().rfold(0, |later, anchor| later << 1 | u32::from(anchor.covers(doc, seq)));
        let nearest = anchors().rposition(|anchor| anchor.seq < seq).unwrap_or_default();
        RowSummary {
            anchors: if covering == 0 { 1 << nearest } else { covering },
            may_be_forgotten: covering != 0 && row.lifetime().may_be_forgotten(self.clock_ms),
            known: row.known,
            gone: row.gone,
        }
    }
}

impl ProofRead {
    /// Returns a value for each of the first documents of the question: `None` if this hub has not had it, and otherwise the files that
    /// the caller must check. The leaf asks again for the other documents.
    #[must_use]
    pub fn run(&self, store: &dyn Store) -> Vec<Option<Vec<[u8; 32]>>> {
        // Until then, a file that this hub needs can look unreferenced.
        let knows_files = store.index_states().is_ok_and(|all| {
            all.iter().any(|it| it.name == blob_refs::NAME && it.progress == BuildProgress::Complete)
        });
        let (mut answers, mut bytes, mut files_count) = (Vec::new(), 0, 0);
        for copy in &self.question.copies {
            // What cannot be read is not proved.
            let is_proved = !self.spared.has(&copy.doc)
                && (knows_files || copy.files.is_empty())
                && self.has_had(store, copy, &mut bytes).unwrap_or(false);
            answers.push(is_proved.then(|| copy.files.clone()));
            files_count += copy.files.len();
            if bytes >= READ_BYTES_TARGET || files_count >= FILES_COUNT_TARGET {
                break;
            }
        }
        answers
    }

    /// Adds what it reads to `bytes`.
    fn has_had(&self, store: &dyn Store, copy: &WithdrawnCopy, bytes: &mut u64) -> Result<bool, AnswerError> {
        if store.record(&copy.doc)?.is_some_and(|record| record.heads == copy.heads) {
            return Ok(true);
        }
        let chunks = store.chunks(&copy.doc)?;
        *bytes += chunks.iter().map(|chunk| chunk.len() as u64).sum::<u64>();
        Ok(match &copy.writes {
            CopyWrites::History(summary) => {
                !chunks.is_empty() && summary.is_covered_by(&copy.heads, &chunks)?
            }
            CopyWrites::Row(theirs)
                if theirs.may_be_forgotten
                    && self.points_of(theirs).any(|point| reaches(&self.reached, point)) =>
            {
                true
            }
            // Stamps alone are not enough. A restored hub covers a lost write with its next one. And anyone can guess stamps, but only
            // a leaf that has synced the keyspace knows a run of its lineage.
            CopyWrites::Row(theirs) => {
                let all = || self.question.points.iter().copied();
                self.points_of(theirs).any(|point| nearly_reaches(&self.reached, point, all()))
                    && chunks.first().and_then(|bytes| Row::unpack(bytes)).is_some_and(|(own, _)| {
                        own.known.covers(&theirs.known)
                            && own.gone.covers(&theirs.gone)
                            && !self.may_hide_write(&own.known, &theirs.known)
                    })
            }
        })
    }

    /// Returns whether a later stamp of the leaf may only seem to cover its last write. A leaf with a wrong clock and a new disk makes
    /// stamps below those that it has made before.
    fn may_hide_write(&self, own: &KnownWrites, theirs: &KnownWrites) -> bool {
        let leaf = self.ticket.leaf.tag();
        let last = theirs.writers.iter().find(|(writer, _)| *writer == leaf);
        last.is_some_and(|last| last.1.mark() != 0 && !own.writers.contains(last) && own.floor < last.1)
    }

    /// Returns the points of the anchors that a leaf has named for a row.
    fn points_of(&self, row: &RowSummary) -> impl Iterator<Item = LineagePoint> {
        let points = self.question.points.iter().enumerate();
        points.filter(|(at, _)| row.anchors >> at & 1 == 1).map(|(_, point)| *point)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::heads::Heads;
    use crate::id::{ConnId, EndpointId};
    use crate::store::MemoryStore;
    use crate::withdrawn::{CopyQuestion, ProofTicket};
    use crate::write::{DocumentWriter, WriteOp, WriteRequest};

    #[test]
    fn hub_confirms_neither_a_guessed_id_nor_a_spared_document() {
        let store = MemoryStore::default();
        let mut writer = DocumentWriter::new(&store, [1; 16]).unwrap();
        let row = RowSummary { anchors: 1, may_be_forgotten: true, ..RowSummary::default() };
        for (doc, writes) in
            [("a/1", CopyWrites::History(HistorySummary::default())), ("b~/1", CopyWrites::Row(row))]
        {
            let doc: DocId = doc.parse().unwrap();
            let put = WriteOp::Put(json!({"n": 1}).as_object().unwrap().clone());
            assert!(
                writer.run(&store, [WriteRequest::of_client(doc.clone(), put)], 1_800_000_000_000)[0]
                    .result
                    .is_ok()
            );
            let is_proved = |heads, spared| {
                let copies = vec![WithdrawnCopy {
                    doc: doc.clone(),
                    heads,
                    writes: writes.clone(),
                    files: Vec::new(),
                }];
                let ticket = ProofTicket { leaf: EndpointId([2; 32]), conn: ConnId(1), number: 1 };
                let question = CopyQuestion { number: 1, points: vec![(7, 0)], copies };
                ProofRead { ticket, question, spared, reached: [(8, 100)].into() }.run(&store)[0].is_some()
            };
            let heads = store.record(&doc).unwrap().unwrap().heads;
            assert!(is_proved(heads.clone(), Collections::none()), "{doc}");
            assert!(!is_proved(heads, Collections::All), "{doc}");
            assert!(!is_proved(Heads::none(), Collections::none()), "{doc}");
        }
    }
}
