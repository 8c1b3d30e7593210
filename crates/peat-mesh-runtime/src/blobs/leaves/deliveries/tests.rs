use super::*;

const DAY: Duration = Duration::from_secs(24 * 3_600);
const FIRST: BlobHash = BlobHash([0; 32]);

struct TestLeaf {
    ledger: DeliveryLedger,
    conn: ConnId,
    now: Instant,
}

impl TestLeaf {
    fn new(count: u16) -> Self {
        let hash = |number: u16| BlobHash(std::array::from_fn(|at| number.to_be_bytes()[at % 2]));
        let mut leaf = Self { ledger: DeliveryLedger::default(), conn: ConnId(1), now: Instant::now() };
        leaf.ledger.set_blobs(&(0..count).map(|number| (hash(number), 1)).collect(), leaf.now);
        leaf
    }

    /// Lets a hub give the same answer for a day. Returns the number of offers, and of blobs in them.
    fn day(&mut self, run: u64, answer: HubAnswer) -> (usize, usize) {
        let end = self.now + DAY;
        let mut sizes = Vec::new();
        self.ledger.connected(self.conn, run, self.now);
        loop {
            match self.ledger.next_offer(self.conn, self.now) {
                NextOffer::Now(offer) => {
                    let reply = OfferReply { run, answers: vec![answer; offer.len()] };
                    self.ledger.record(self.conn, &offer, &reply, true, self.now);
                    sizes.push(offer.len());
                }
                NextOffer::At(at) if at <= end => self.now = at,
                _ => break,
            }
        }
        self.now = end;
        (sizes.len(), sizes.iter().sum())
    }
}

#[test]
fn delivered_blobs_are_offered_again_only_to_another_run() {
    let mut leaf = TestLeaf::new(5_000);
    assert_eq!(leaf.day(7, HubAnswer::OnDisk).1, 5_000);
    assert_eq!(leaf.day(7, HubAnswer::OnDisk), (0, 0));

    let tags =
        Vec::from_iter(leaf.ledger.take_unstored().into_iter().map(|(hash, tag)| (hash, tag.unwrap())));
    let mut restarted = TestLeaf::new(0);
    restarted.ledger.load(&tags, restarted.now);
    assert_eq!(restarted.day(7, HubAnswer::OnDisk), (0, 0));
    restarted.conn = ConnId(2);
    assert!(!restarted.ledger.is_done(Some(restarted.conn)));
    assert_eq!(restarted.day(8, HubAnswer::Unwanted).1, 5_000);
    assert_eq!(restarted.ledger.undelivered(), UndeliveredBlobs::default());
}

#[test]
fn blob_that_the_hub_keeps_reporting_as_lost_is_offered_once() {
    let mut leaf = TestLeaf::new(10);
    leaf.day(7, HubAnswer::OnDisk);
    for (answer, offered) in [(HubAnswer::OnDisk, 1), (HubAnswer::Unwanted, 1), (HubAnswer::Unwanted, 0)] {
        leaf.ledger.lost_at_hub(&[key(FIRST)]);
        assert_eq!(leaf.day(7, answer).1, offered);
    }
}

#[test]
fn unchanged_answers_cause_few_offers_and_a_change_reaches_all_blobs() {
    for (answer, daily_count) in
        [(HubAnswer::Unwanted, 4), (HubAnswer::CannotStore, 48), (HubAnswer::Elsewhere, 4)]
    {
        let mut leaf = TestLeaf::new(1_000);
        leaf.day(7, answer);
        assert!(leaf.day(7, answer).1 <= daily_count * REPEATED_COUNT_MAX, "{answer:?}");
        assert_eq!(leaf.day(7, HubAnswer::OnDisk).1, 1_000, "{answer:?}");
    }
}

#[test]
fn stalled_delivery_backs_off_at_its_hub_only() {
    let mut leaf = TestLeaf::new(2);
    let [hub, other] = [1, 2].map(|byte| EndpointId([byte; 32]));
    for minutes in [1, 2, 4, 8, 16, 30, 30] {
        leaf.ledger.stalled(hub, vec![FIRST], leaf.now);
        leaf.now += Duration::from_secs(minutes * 60 - 1);
        assert_eq!([hub, other].map(|hub| leaf.ledger.offer_due(hub, leaf.now).len()), [1, 2]);
        leaf.now += Duration::from_secs(1);
        assert_eq!(leaf.ledger.offer_due(hub, leaf.now).len(), 2);
    }
}

#[test]
fn unwanted_blob_is_released_only_after_a_last_offer() {
    for (answer, is_released) in [(HubAnswer::Unwanted, true), (HubAnswer::CannotStore, false)] {
        let mut leaf = TestLeaf::new(1);
        assert!(leaf.ledger.keeps(FIRST));
        leaf.day(7, HubAnswer::Unwanted);
        assert!(!leaf.ledger.keeps(FIRST));
        for _ in 0..3 {
            assert!(!leaf.ledger.release(FIRST));
        }
        leaf.day(7, answer);
        assert_eq!(leaf.ledger.release(FIRST), is_released);
    }
}

#[test]
fn refusal_of_an_offer_from_before_the_sync_ends_no_wait() {
    let mut leaf = TestLeaf::new(1);
    leaf.day(7, HubAnswer::OnDisk);
    leaf.ledger.reference_changed(FIRST, true, leaf.now);
    let NextOffer::Now(offer) = leaf.ledger.next_offer(leaf.conn, leaf.now) else { panic!() };
    leaf.ledger.synced(leaf.now);
    let reply = OfferReply { run: 7, answers: vec![HubAnswer::Unwanted] };
    leaf.ledger.record(leaf.conn, &offer, &reply, true, leaf.now);
    assert!(!leaf.ledger.is_done(Some(leaf.conn)));
}

#[test]
fn wait_for_the_delivery_offers_a_rejected_blob_once_more() {
    let mut leaf = TestLeaf::new(1);
    leaf.day(7, HubAnswer::CannotStore);
    let begun = leaf.now + Duration::from_millis(1);
    leaf.ledger.offer_rejected(begun);
    assert!(!leaf.ledger.is_done(Some(leaf.conn)));
    leaf.day(7, HubAnswer::CannotStore);
    leaf.ledger.offer_rejected(begun);
    assert!(leaf.ledger.is_done(Some(leaf.conn)));
}
