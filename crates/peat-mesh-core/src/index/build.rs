//! Builds indexes from stored documents: for an index that is new, or whose function has changed.
//!
//! Each step is one commit of the store with the progress, so a crash costs at most one step:
//!
//! ```text
//! other version ──▶ Clearing ──▶ Indexing(None) ──▶ Indexing(a/1) ──▶ … ──▶ Complete
//! not in the set ─▶ Clearing ──▶ forgotten
//! ```
//!
//! Documents can be written between two steps. Each write also writes the keys of its document in incomplete indexes, and the
//! next steps write the same keys again.
//!
//! All outdated rows are cleared before any index is built, so that new rows can use their space. An index for which the store has no
//! room returns to `Clearing`, and then waits at `Indexing(None)`.

use super::{Index, IndexedDocument, Indexes, Keys, conflict_files};
use crate::id::{DocId, collection_of};
use crate::store::{
    BuildAdmission, BuildProgress, BuildStep, IndexRange, IndexRow, Store, StoreError, StoredDocument,
};

/// Most documents that are read at a time.
const PAGE_DOCUMENTS_COUNT_MAX: usize = 1_000;

/// The size of a step.
#[derive(Debug, Clone, Copy)]
pub(super) struct StepSize {
    /// Most rows to remove. A step also ends with the document with which it adds this many rows.
    rows_count: usize,
    /// Most documents to index.
    documents_count: usize,
    /// Whether the rows are added even beyond the limit of the store, because the node cannot start without them.
    is_essential: bool,
}

impl StepSize {
    /// For a start, when nothing else uses the store.
    pub(super) const LARGE: Self = Self { rows_count: 4_096, documents_count: 50_000, is_essential: true };
    /// For a running node: writes wait for a few milliseconds.
    pub(super) const SMALL: Self = Self { rows_count: 1_024, documents_count: 256, is_essential: false };
}

/// Does one step for one of these indexes, or removes rows of an index that the node no longer has. Returns `false` if nothing
/// can be done for now.
pub(super) fn step<'a>(
    store: &dyn Store,
    all: &Indexes,
    wanted: impl Iterator<Item = &'a dyn Index>,
    size: StepSize,
) -> Result<bool, StoreError> {
    let states = store.index_states()?;
    if let Some(state) = states.iter().find(|state| !all.iter().any(|index| index.name() == state.name)) {
        return clear(store, &state.name, state.version, None, size);
    }
    let mut unbuilt = Vec::new();
    for index in wanted {
        let state = states.iter().find(|state| state.name == index.name());
        match state.map(|state| (state.version == index.version(), &state.progress)) {
            Some((true, BuildProgress::Complete)) => {}
            Some((true, BuildProgress::Indexing(last, count))) => {
                unbuilt.push((index, last.as_ref(), *count))
            }
            Some(_) => {
                return clear(
                    store,
                    index.name(),
                    index.version(),
                    Some(BuildProgress::Indexing(None, 0)),
                    size,
                );
            }
            None => unbuilt.push((index, None, 0)),
        }
    }
    let next =
        unbuilt.into_iter().find(|(index, ..)| store.build_problem(index.name(), index.version()).is_none());
    next.map_or(Ok(false), |(index, last, count)| add(store, index, last, count, size))
}

/// Writes a step if the store has room for it. Returns `false` if the build must pause.
fn write_if_admitted(store: &dyn Store, step: &BuildStep) -> Result<bool, StoreError> {
    match store.admit_build(step)? {
        BuildAdmission::Granted => store.build_index(step)?,
        BuildAdmission::Preparing => {}
        BuildAdmission::Later => return Ok(false),
        BuildAdmission::Denied => {
            let state = step.state.as_ref().map(|(version, _)| (*version, BuildProgress::Clearing));
            store.build_index(&BuildStep::new(&step.name, state))?;
        }
    }
    Ok(true)
}

/// Prepares the store for writes that update only the rows of these indexes. An index that is defined again later must be built
/// again, and an index without a state would keep its rows forever.
pub(super) fn begin(store: &dyn Store, all: &Indexes) -> Result<(), StoreError> {
    let states = store.index_states()?;
    for state in &states {
        let is_kept = all.iter().any(|index| index.name() == state.name && index.version() == state.version);
        if !is_kept && state.progress != BuildProgress::Clearing {
            let progress = Some((state.version, BuildProgress::Clearing));
            store.build_index(&BuildStep::new(&state.name, progress))?;
        }
    }
    for index in all.iter().filter(|index| !states.iter().any(|state| state.name == index.name())) {
        let progress = Some((index.version(), BuildProgress::Indexing(None, 0)));
        store.build_index(&BuildStep::new(index.name(), progress))?;
    }
    Ok(())
}

/// Removes rows of an index. After the last one, the index has the progress `then`, or is forgotten.
fn clear(
    store: &dyn Store,
    name: &str,
    version: u32,
    then: Option<BuildProgress>,
    size: StepSize,
) -> Result<bool, StoreError> {
    let removed = store.index_rows(name, &IndexRange::all(), size.rows_count)?;
    // The new version is written with the first step, so that no other version of the program takes the index for complete.
    let progress = if removed.len() < size.rows_count { then } else { Some(BuildProgress::Clearing) };
    write_if_admitted(
        store,
        &BuildStep { removed, ..BuildStep::new(name, progress.map(|progress| (version, progress))) },
    )
}

/// Adds the keys of the documents after `last`, and completes the index if there are no more.
fn add(
    store: &dyn Store,
    index: &dyn Index,
    last: Option<&DocId>,
    mut documents_count: u64,
    size: StepSize,
) -> Result<bool, StoreError> {
    let (mut added, mut left) = (Vec::new(), size.documents_count);
    let mut last_done = None;
    visit_documents(store, index.collection(), last, size.documents_count, &mut |document| {
        added.extend(rows(store, index, document)?);
        documents_count += 1;
        left -= 1;
        let is_full = added.len() >= size.rows_count || left == 0;
        last_done = is_full.then(|| document.doc.clone());
        Ok(!is_full)
    })?;
    let progress = match last_done {
        Some(last) => BuildProgress::Indexing(Some(last), documents_count),
        None => BuildProgress::Complete,
    };
    let step = BuildStep { added, ..BuildStep::new(index.name(), Some((index.version(), progress))) };
    if size.is_essential { store.build_index(&step).map(|()| true) } else { write_if_admitted(store, &step) }
}

fn rows(
    store: &dyn Store,
    index: &dyn Index,
    document: &StoredDocument,
) -> Result<Vec<IndexRow>, StoreError> {
    let mut files = Vec::new();
    if index.has_conflict_files() && conflict_files::applies_to(&document.doc) {
        // One corrupt history must not keep the node from starting.
        files = match store.chunks(&document.doc) {
            Err(StoreError::Corrupt { .. }) => Vec::new(),
            chunks => conflict_files::find(&chunks?).unwrap_or_default(),
        };
    }
    let mut keys = Keys::default();
    index.add_keys(&IndexedDocument::new(&document.doc, &document.json, &files), &mut keys);
    Ok(keys.keys.into_iter().map(|key| IndexRow { key, doc: document.doc.clone() }).collect())
}

/// Calls `visit` with the live documents after `after`, ordered by collection and id, until the result is `false`.
fn visit_documents(
    store: &dyn Store,
    only: Option<&str>,
    after: Option<&DocId>,
    page_max: usize,
    visit: &mut dyn FnMut(&StoredDocument) -> Result<bool, StoreError>,
) -> Result<(), StoreError> {
    for (collection, _) in store.collections()? {
        let mut last = match after {
            _ if only.is_some_and(|only| only != collection_of(&collection)) => continue,
            Some(after) if *after.keyspace() > *collection => continue,
            Some(after) if *after.keyspace() == *collection => Some(after.key().to_owned()),
            _ => None,
        };
        loop {
            let page = store.list(&collection, last.as_deref(), page_max.min(PAGE_DOCUMENTS_COUNT_MAX))?;
            for document in &page.documents {
                if !visit(document)? {
                    return Ok(());
                }
            }
            last = page.next;
            if last.is_none() {
                break;
            }
        }
    }
    Ok(())
}

pub(super) fn check(store: &dyn Store, indexes: &Indexes) -> Result<(), String> {
    let failed = |error: StoreError| error.to_string();
    for index in indexes.iter() {
        let mut wanted = Vec::new();
        visit_documents(store, index.collection(), None, usize::MAX, &mut |document| {
            wanted.extend(rows(store, index, document)?);
            Ok(true)
        })
        .map_err(failed)?;
        wanted.sort_unstable();
        let found = store.index_rows(index.name(), &IndexRange::all(), usize::MAX).map_err(failed)?;
        if found != wanted {
            return Err(format!("index {:?} has {found:?}, its documents have {wanted:?}", index.name()));
        }
    }
    Ok(())
}
