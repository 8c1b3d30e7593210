//! Markers, in replicas that store their chunks as the writer does.

use proptest::prelude::*;

use super::*;
use crate::MarkerKind::{Cut, Erase, Soft};

#[derive(Clone)]
struct Replica {
    actor: ActorId,
    chunks: Vec<Bytes>,
    thresholds: Thresholds,
    /// Stands for the secret.
    key: u8,
    only_writes: bool,
}

impl DocumentHost for Replica {
    type Error = FormError;

    fn actor(&self) -> &ActorId {
        &self.actor
    }
    fn chunks(&self) -> Result<Vec<Bytes>, FormError> {
        Ok(self.chunks.clone())
    }
    fn may_take_long(&self) -> bool {
        true
    }
    fn count_automerge_us(&self, _: u64) {}
    fn chosen_history(&self) -> Result<Option<ChosenHistory>, FormError> {
        Ok(None)
    }
    fn sign_marker(&self, _: &[u8]) -> Result<[u8; 64], FormError> {
        Ok([self.key; 64])
    }
    fn accepts_marker(&self, _: &[u8], signature: &[u8; 64]) -> Result<bool, FormError> {
        Ok(*signature == [self.key; 64])
    }
    fn declines_partial_cuts(&self) -> bool {
        !self.only_writes
    }
    fn omitted_rule(&self) -> Option<PurgeRule> {
        None
    }
    fn error(&self, error: FormError) -> FormError {
        error
    }
}

/// The number of the replica that may only write.
const PUMP: u8 = 77;

fn pump() -> BlindWriter {
    BlindWriter { name: id::NodeName::new("pump").unwrap(), tags: vec![id::NodeTag([PUMP; 8])] }
}

impl Replica {
    fn pump(json: &str) -> Self {
        Self { only_writes: true, ..Self::with(PUMP, json) }
    }

    /// Merges what a hub returns to a device that may only write.
    fn take_returned(&mut self, hub: &Self) {
        let chunks = [hub.op_set().markers().1, hub.op_set().kept_for(&pump().name).1].concat();
        self.take(&Self { chunks: vec![chunks.into()], ..hub.clone() });
    }

    fn new(number: u8) -> Self {
        Self {
            actor: actor(number),
            chunks: Vec::new(),
            thresholds: Thresholds::DEFAULT,
            key: 0,
            only_writes: false,
        }
    }

    fn with(number: u8, json: &str) -> Self {
        let mut replica = Self::new(number);
        replica.put(json);
        replica
    }

    fn copy(&self, number: u8) -> Self {
        Self { actor: actor(number), ..self.clone() }
    }

    fn load(&self) -> EditableDocument {
        let mut document = EditableDocument::new(self.thresholds);
        document.load(self).unwrap();
        document
    }

    fn json(&self) -> Option<String> {
        Some(self.load()).filter(|document| !document.is_deleted()).map(|document| document.json().unwrap())
    }

    fn op_set(&self) -> OpSet {
        OpSet::load(&self.chunks).unwrap()
    }

    fn has_text(&self, text: &str) -> bool {
        let changes = self.op_set().next_changes(&[], usize::MAX, usize::MAX).0.concat();
        changes.windows(text.len()).any(|bytes| bytes == text.as_bytes())
    }

    fn append(&mut self, new: Bytes) {
        self.chunks.extend(Some(new).filter(|new| !new.is_empty()));
    }

    fn store(&mut self, merged: Merged) -> Purged {
        if merged.is_whole {
            self.chunks.clear();
        }
        self.append(merged.new);
        merged.purged
    }

    fn put(&mut self, json: &str) {
        let intent = Intent { by: Author::new("anna"), ..Intent::at(2_000) };
        self.append(self.load().put(self, &object(json), &intent).unwrap());
    }

    fn increment(&mut self) {
        let Some(json) = self.json() else { return };
        let patch = Patch::steps(br#"[{"op":"inc","path":"/count","by":1}]"#).unwrap();
        let mut intent = Intent { is_relative: true, ..Intent::at(2_000) };
        let object = patch.apply_noting(&json, &mut intent.first_paths).unwrap();
        self.append(self.load().put(self, &object, &intent).unwrap());
    }

    fn delete(&mut self) {
        let key = IdempotencyKey::new("", b"key").naming(&blake3::hash(b""));
        self.append(self.load().delete(self, &Intent { key: Some(key), ..Intent::at(3_000) }).unwrap());
    }

    fn purge(&mut self, kind: MarkerKind) -> Purged {
        let merged = match (kind, self.json()) {
            (Cut, Some(json)) => self.load().cut(self, &object(&json), &Intent::at(4_000), &[pump()]),
            (Cut, None) | (Soft, Some(_)) => Ok(Merged::default()),
            _ => self.load().purge(self, kind),
        };
        self.store(merged.unwrap())
    }

    fn take(&mut self, other: &Self) -> Purged {
        let merged = self.load().merge(self, &other.chunks.concat().into()).unwrap();
        assert!(!merged.missing);
        self.store(merged)
    }

    fn joined(&self, other: &Self) -> Self {
        let mut joined = self.clone();
        joined.take(other);
        joined
    }
}

#[test]
fn an_erasure_drops_and_reports_an_offline_edit_at_both_ends() {
    let mut hub = Replica::with(1, r#"{"name":"Meyer","photo":{"$blob":"aa"}}"#);
    let mut truck = hub.copy(2);
    truck.put(r#"{"name":"Meyer","notes":["rings twice"],"photo":{"$blob":"bb"}}"#);
    assert_eq!(Vec::from_iter(hub.purge(Erase).files), ["aa"]);
    let at_hub = hub.take(&truck);
    let at_truck = truck.take(&hub);
    assert_eq!(Vec::from_iter(at_truck.files), ["aa", "bb"]);
    assert_eq!(at_hub.dropped, at_truck.dropped);
    let [dropped] = &at_hub.dropped[..] else { panic!("{at_hub:?}") };
    assert_eq!((dropped.node, &dropped.by), (Some(id::NodeTag([2; 8])), &Author::new("anna")));
    assert_eq!(hub.chunks, truck.chunks);
    assert!(truck.json().is_none() && !truck.has_text("Meyer"));
    assert_eq!(hub.purge(Erase), Purged::default());
}

#[test]
fn a_cut_returns_only_the_unchanged_values_of_a_blind_writer_and_its_next_put_replaces_them() {
    for thresholds in [Thresholds::DEFAULT, Thresholds::TINY] {
        let mut pump =
            Replica::pump(r#"{"alarm":true,"limits":{"high":9,"low":1},"note":"hunter2","stops":["a"]}"#);
        let mut hub = Replica { thresholds, ..Replica::new(1) }.joined(&pump);
        let corrected =
            r#"{"alarm":true,"limits":{"high":8,"low":1},"note":"call back","price":7,"stops":["a"]}"#;
        hub.put(corrected);
        hub.purge(Cut);
        assert_eq!(hub.json().unwrap(), corrected);
        pump.take_returned(&hub);
        assert_eq!(pump.json().unwrap(), r#"{"alarm":true,"limits":{"low":1},"stops":["a"]}"#);
        assert!(["hunter2", "call back", "price"].iter().all(|text| !pump.has_text(text)));
        pump.put(r#"{"limits":{"low":2},"stops":["a","b"]}"#);
        hub.take(&pump);
        assert_eq!(
            hub.json().unwrap(),
            r#"{"limits":{"high":8,"low":2},"note":"call back","price":7,"stops":["a","b"]}"#
        );
        assert_eq!(FoundConflicts::read(&hub.chunks, 9).unwrap().listed, []);
    }
}

#[test]
fn a_blind_writer_that_builds_on_the_writes_of_others_does_not_get_them_after_a_cut() {
    let mut hub = Replica::with(1, r#"{"salary":"secret","stops":["secret"]}"#);
    let mut thief = Replica { only_writes: true, ..hub.copy(PUMP) };
    thief.put(r#"{"more":1,"salary":"secret","stops":["secret"]}"#);
    hub.take(&thief);
    hub.purge(Cut);
    assert!(hub.op_set().kept_for(&pump().name).1.is_empty());
}

#[test]
fn an_offline_edit_undoes_a_soft_marker_and_an_offline_delete_does_not() {
    let mut hub = Replica::with(1, r#"{"name":"Meyer"}"#);
    let [mut editor, mut deleter] = [2, 3].map(|number| hub.copy(number));
    editor.put(r#"{"done":true,"name":"Meyer"}"#);
    deleter.delete();
    hub.delete();
    hub.purge(Soft);
    hub.take(&deleter);
    assert!(!hub.has_text("Meyer"));
    let mut eraser = hub.copy(4);
    assert!(hub.take(&editor).dropped.is_empty());
    assert_eq!(hub.json(), editor.json());
    assert_eq!(FoundConflicts::read(&hub.chunks, 9).unwrap().listed[0].kind, ConflictKind::Deleted);
    eraser.purge(Erase);
    assert!(!hub.joined(&eraser).has_text("Meyer"));
}

#[test]
fn an_erased_id_takes_the_same_writes_again() {
    let mut hub = Replica::with(1, r#"{"stops":["a"]}"#);
    hub.increment();
    let truck = hub.copy(2);
    hub.purge(Erase);
    hub.put(r#"{"stops":["a"]}"#);
    hub.increment();
    assert_eq!(truck.joined(&hub).json().unwrap(), r#"{"count":{"$counter":1},"stops":["a"]}"#);
    assert_eq!(hub.joined(&truck).chunks, hub.chunks);
    assert!(FoundConflicts::read(&hub.chunks, 9).unwrap().listed.is_empty());
    let mut history = Document::load([&hub.chunks.concat()[..]], &actor(9)).unwrap();
    assert_eq!(history.history(None, 9).unwrap().len(), 2);
}

#[test]
fn two_cuts_of_one_version_keep_its_content_once() {
    let present =
        format!(r#"{{"n":{{"$counter":2}},"stops":["a"],"text":{{"$text":"{}"}}}}"#, "x".repeat(33_000));
    let mut one = Replica::with(1, r#"{"password":"hunter2"}"#);
    one.put(&present);
    let mut other = one.copy(2);
    one.purge(Cut);
    other.purge(Cut);
    one.take(&other);
    assert_eq!(one.json(), Some(present));
    assert!(!one.has_text("hunter2") && !one.has_text("password"));
    assert_eq!(one.load().marks().iter().count(), 1);
}

#[test]
fn a_stored_head_state_remembers_the_markers() {
    let mut hub = Replica::with(1, r#"{"password":"hunter2"}"#);
    let old = Bytes::from(hub.chunks.concat());
    hub.purge(Erase);
    (0..70).for_each(|n| hub.put(&format!(r#"{{"n":{n}}}"#)));
    let mut loaded = hub.load();
    let packed = loaded.settle(&hub, 0, true).unwrap().unwrap();
    let mut resumed = EditableDocument::new(hub.thresholds);
    assert!(resumed.resume(&packed, &[], &loaded.heads()));
    assert!(resumed.merge(&hub, &old).unwrap().new.is_empty());
    let peer = hub.copy(2);
    let new = resumed.put(&hub, &object(r#"{"n":70}"#), &Intent::at(5_000)).unwrap();
    hub.append(new);
    assert_eq!(peer.joined(&hub).json().unwrap(), r#"{"n":70}"#);
}

#[test]
fn a_marker_without_the_secret_is_refused() {
    let hub = Replica::with(1, r#"{"name":"Meyer"}"#);
    let mut thief = Replica { key: 1, ..hub.copy(2) };
    thief.purge(Erase);
    let refusal = hub.load().merge(&hub, &thief.chunks[0]);
    assert!(matches!(refusal, Err(FormError::Refused(DocumentError::UnverifiedMarker(_)))));
    let mut disguised = Document::new(&ActorId::from(&b"pm!e0123456789abcdef"[..]));
    let refusal = hub.load().merge(&hub, &put(&mut disguised, r#"{"a":1}"#).unwrap());
    assert!(matches!(refusal, Err(FormError::Refused(DocumentError::Chunk { .. }))));
}

proptest! {
    #[test]
    fn order_and_repeats_of_merges_do_not_matter(steps in prop::collection::vec((0..3_usize, 0..14_usize), 1..40)) {
        let mut replicas = [1, 2, 3].map(|number| Replica::with(1, "{}").copy(number));
        replicas[1].thresholds = Thresholds::AUTOMERGE_ALONE;
        replicas[2].thresholds = Thresholds::TINY;
        for (number, (at, step)) in steps.into_iter().enumerate() {
            let other = replicas[step % 3].clone();
            let replica = &mut replicas[at];
            match step {
                0 => replica.put(&format!(r#"{{"n":{number}}}"#)),
                1 => replica.put(r#"{"stops":["a"]}"#),
                2 => replica.increment(),
                3 | 4 => replica.delete(),
                5..=8 => drop(replica.purge([Soft, Soft, Cut, Erase][step - 5])),
                _ => drop(replica.take(&other)),
            }
            prop_assert!(!replica.op_set().has_erased_write());
            prop_assert_eq!(Marks::of(&replica.chunks[0]), Marks::of(&replica.chunks.concat()));
        }
        let [x, y, z] = &replicas;
        let all = x.joined(y).joined(z);
        for other in [z.joined(y).joined(x), y.joined(&x.joined(z)), all.joined(y), Replica::new(4).joined(&all)] {
            prop_assert_eq!(other.op_set().heads(), all.op_set().heads());
            prop_assert_eq!(other.json(), all.json());
        }
    }
}
