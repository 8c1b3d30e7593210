//! What a hub reads from its files after a kill or a stop.

use peat_mesh_core::open::{NodeCore, NodeSetup, open};
use peat_mesh_core::store::MemoryStore;
use peat_mesh_core::sync::Engine;
use peat_mesh_core::sync::io::Input;

use super::*;

const LEAVES_COUNT: u8 = 200;

fn report(leaf: u8, contact_ms: u64) -> LeafReport {
    LeafReport {
        key: EndpointId([leaf; 32]),
        name: NodeName::new(&format!("van-{leaf}")).unwrap(),
        hub: NodeName::new("hub").unwrap(),
        version: Default::default(),
        is_connected: false,
        is_in_sync: true,
        contact_ms,
        in_sync_ms: 0,
        waiting_count: 0,
        sent_bytes: 0,
        received_bytes: 0,
        clock_ahead_secs: None,
        ahead: None,
        lost_settings: Vec::new(),
        warnings: Default::default(),
        run: None,
        receipt: None,
        details: None,
    }
}

struct Hub {
    engine: Engine,
    writer: FleetWriter,
    folder: tempfile::TempDir,
}

impl Hub {
    /// Returns a hub that has stored a report of each leaf with the contact 1.
    fn new() -> Self {
        let setup = NodeSetup::new(EndpointId([u8::MAX; 32]), 1);
        let NodeCore { engine, .. }: NodeCore = open(&MemoryStore::default(), setup, &mut None).unwrap();
        let folder = tempfile::tempdir().unwrap();
        let mut hub = Self { engine, writer: FleetWriter::new(folder.path().into(), Lives::new(1)), folder };
        hub.hear(0..LEAVES_COUNT, 1);
        hub
    }

    fn hear(&mut self, leaves: std::ops::Range<u8>, contact_ms: u64) {
        self.engine.handle(0, Input::Reports(leaves.map(|leaf| report(leaf, contact_ms)).collect()));
        self.writer.save(self.engine.fleet().clone(), false).unwrap();
    }

    fn file(&self, name: &str) -> Vec<u8> {
        std::fs::read(self.folder.path().join(name)).unwrap_or_default()
    }

    /// Returns the contacts of the first two leaves that a start would read.
    fn contacts(&self) -> [u64; 2] {
        let name = NodeName::new("hub").unwrap();
        let reports = load(self.folder.path(), &name, &Lives::new(1), &MemoryStore::default()).reports;
        assert_eq!(reports.len(), usize::from(LEAVES_COUNT));
        [reports[0].contact_ms, reports[1].contact_ms]
    }
}

#[test]
fn new_report_costs_only_its_own_bytes_and_survives_a_kill() {
    let mut hub = Hub::new();
    let before = hub.file(REPORTS_FILE);
    hub.hear(0..1, 2);
    assert_eq!(hub.file(REPORTS_FILE), before);
    assert!(hub.file(log::FILE).len() < 200);
    assert_eq!(hub.contacts(), [2, 1]);
}

#[test]
fn damaged_entry_ends_the_log_and_the_next_run_starts_a_new_one() {
    let mut hub = Hub::new();
    hub.hear(0..1, 2);
    hub.hear(1..2, 2);
    let whole = hub.file(log::FILE);
    let (cut, last) = (&whole[..whole.len() - 1], whole[whole.len() - 1]);
    for damaged in [[cut, &[!last]].concat(), cut.to_vec()] {
        std::fs::write(hub.folder.path().join(log::FILE), damaged).unwrap();
        assert_eq!(hub.contacts(), [2, 1]);
    }
    hub.writer = FleetWriter::new(hub.folder.path().into(), Lives::new(1));
    hub.hear(0..1, 3);
    hub.hear(1..2, 3);
    assert_eq!(hub.contacts(), [3, 3]);
}

#[test]
fn stop_leaves_all_reports_in_one_file() {
    let mut hub = Hub::new();
    hub.hear(0..1, 2);
    hub.writer.save(hub.engine.fleet().clone(), true).unwrap();
    assert!(hub.file(log::FILE).is_empty());
    assert_eq!(hub.contacts(), [2, 1]);
}

#[test]
fn log_that_a_crash_has_left_replaces_no_newer_report() {
    let mut hub = Hub::new();
    hub.hear(0..1, 2);
    let stale = hub.file(log::FILE);
    hub.hear(0..1, 3);
    hub.writer.save(hub.engine.fleet().clone(), true).unwrap();
    std::fs::write(hub.folder.path().join(log::FILE), stale).unwrap();
    assert_eq!(hub.contacts(), [3, 1]);
}

#[test]
fn rewrite_stores_each_report_once() {
    let hub = Hub::new();
    let (mut bytes, mut count) = (BytesMut::from(&hub.file(REPORTS_FILE)[..]), 0);
    while let Some(Frame::Fleet(reports)) = Decoder::default().take(&mut bytes).unwrap() {
        count += reports.len();
    }
    assert_eq!(count, usize::from(LEAVES_COUNT));
}

#[test]
fn last_copy_of_a_report_wins_in_a_file_of_version_0_7() {
    let whole = LeafReport { details: Some(Default::default()), ..report(0, 1) };
    let copies = [report(0, 1), whole.clone()].map(|copy| Frame::Fleet(vec![copy]).encode());
    let mut newest = BTreeMap::new();
    unpack_reports(&copies.concat(), &mut newest);
    assert_eq!(Vec::from_iter(newest.into_values()), [whole]);
}

#[test]
fn log_stays_near_its_limit() {
    let mut hub = Hub::new();
    for contact_ms in 2..=300 {
        hub.hear(0..LEAVES_COUNT, contact_ms);
        assert!(hub.file(log::FILE).len() < LOG_BYTES_MIN + hub.file(REPORTS_FILE).len());
    }
    assert_eq!(hub.contacts(), [300, 300]);
}

#[test]
fn start_reads_the_marks_in_the_log() {
    let mut hub = Hub::new();
    hub.writer.append(&[], &[([1; 12], 0)]).unwrap();
    let stored = load(hub.folder.path(), &report(0, 0).hub, &Lives::new(1), &MemoryStore::default());
    assert_eq!(stored.marks, [([1; 12], 0)]);
}

#[test]
fn marks_count_only_undamaged_and_for_a_store_that_has_their_changes() {
    let marks = vec![([1; 12], 10), ([2; 12], 7)];
    let mut bytes = pack_marks(&marks, &Lives::new(1));
    assert_eq!(unpack_marks(&bytes, &Lives::new(1), 10), Some(marks));
    assert_eq!(unpack_marks(&bytes, &Lives::new(1), 9), None);
    assert_eq!(unpack_marks(&bytes, &Lives::new(2), 10), None);
    *bytes.last_mut().unwrap() = 9;
    assert_eq!(unpack_marks(&bytes, &Lives::new(1), 10), None);
}
