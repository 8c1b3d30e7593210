use rand::SeedableRng;
use rand::rngs::StdRng;

use super::*;

const ME: EndpointId = EndpointId([0xff; 32]);
/// The number of the first fake peer.
const FAKE: usize = 1_000;

fn id(number: usize) -> EndpointId {
    let mut id = [0; 32];
    id[..8].copy_from_slice(&(number as u64).to_be_bytes());
    EndpointId(id)
}

fn see(table: &mut Peers, now_ms: u64, number: usize) {
    table.seen(now_ms, id(number), None, vec![([127, 0, 0, 1], 1).into()], false);
}

fn connect(table: &mut Peers, number: usize) {
    let name = NodeName::new(&format!("n{number}")).unwrap();
    table.connected(0, id(number), ConnId(number as u64), name, None);
}

/// Dials all peers that are due.
fn dial(table: &mut Peers, now_ms: u64) -> Vec<EndpointId> {
    std::iter::from_fn(|| table.next_dial(now_ms)).map(|(id, _)| id).collect()
}

#[test]
fn fake_peers_do_not_delay_dials_of_members() {
    let mut table = Peers::new(ME);
    table.all_count_max = 16;
    see(&mut table, 0, 1);
    table.vouch(id(1));
    dial(&mut table, 300);
    (0..200).for_each(|number| see(&mut table, 1_000, FAKE + number));
    assert_eq!(dial(&mut table, 1_300).len(), limits::NEW_PEER_DIALS_COUNT_MIN);
    table.dial_failed(1_301, id(1), DialError::NoAnswer, &mut StdRng::seed_from_u64(1));
    see(&mut table, 1_301, 2);
    let mut now_ms = 1_301;
    let mut dialed = Vec::new();
    while !dialed.contains(&id(2)) {
        now_ms = table.next_wakeup().unwrap().max(now_ms + 1);
        dialed.extend(dial(&mut table, now_ms));
        let is_member_due = now_ms >= 1_301 + 2 * limits::DIAL_RETRY_MS_MIN;
        assert!(!is_member_due || dialed.contains(&id(1)), "{now_ms}");
    }
    assert!(now_ms < 1_301 + 2_500, "all of them are dialed within 2.5 s: {now_ms}");
}

#[test]
fn full_table_drops_fake_peers_before_members() {
    let mut table = Peers::new(ME);
    table.all_count_max = 16;
    connect(&mut table, 1);
    see(&mut table, 0, 2);
    table.vouch(id(2));
    for number in 0..limits::PEERS_COUNT_MAX + 10 {
        see(&mut table, 0, FAKE + number);
    }
    assert_eq!(table.peers.len(), limits::PEERS_COUNT_MAX);
    assert!(table.peers.contains_key(&id(1)) && table.peers.contains_key(&id(2)));
    assert_eq!(table.known(), 2);
    // A peer that authenticates always gets a place.
    connect(&mut table, 3);
    assert_eq!(table.conn(id(3)), Some(ConnId(3)));
    // A discovered peer only replaces one that could not be reached.
    see(&mut table, 0, 4);
    assert!(!table.peers.contains_key(&id(4)));
    for id in dial(&mut table, 1_000) {
        table.dial_failed(1_000, id, DialError::NoAnswer, &mut StdRng::seed_from_u64(1));
    }
    see(&mut table, 0, 4);
    assert!(table.peers.contains_key(&id(4)));
    assert_eq!(table.peers.len(), limits::PEERS_COUNT_MAX);
}

#[test]
fn revoked_node_backs_off_to_one_dial_in_30_minutes_until_it_is_accepted() {
    let mut table = Peers::new(ME);
    let mut rng = StdRng::seed_from_u64(1);
    see(&mut table, 0, 1);
    let mut now_ms = table.next_wakeup().unwrap();
    let errors = [DialError::Revoked, DialError::NoAnswer].into_iter().cycle();
    for (wait_secs, error) in [15, 30, 60, 120, 240, 480, 960, 1_800, 1_800].into_iter().zip(errors) {
        assert_eq!(dial(&mut table, now_ms), [id(1)]);
        table.dial_failed(now_ms, id(1), error, &mut rng);
        table.online(now_ms);
        now_ms += wait_secs * 1_000;
        assert_eq!(table.next_wakeup(), Some(now_ms));
    }
    connect(&mut table, 1);
    table.disconnected(now_ms - 60_000, id(1), &Disconnect::Goodbye, String::new(), &mut rng);
    assert_eq!(dial(&mut table, now_ms - 59_000), [id(1)]);
}

const HOUR_MS: u64 = 3_600_000;

/// Returns the table of a leaf that dials all its hubs.
fn leaf(hubs_count: usize) -> Peers {
    let mut table = Peers::new(ME);
    table.ration_refused_dials();
    (1..=hubs_count).for_each(|number| see(&mut table, 0, number));
    table.want(0, Some((1..=hubs_count).map(id).collect()), false);
    table
}

/// Ends all dials in a time with an error, or without one as a hub does that takes no leaves. Returns their times and hubs.
fn refuse(
    table: &mut Peers,
    time_ms: std::ops::Range<u64>,
    error: Option<&DialError>,
) -> Vec<(u64, EndpointId)> {
    let (mut rng, mut dials) = (StdRng::seed_from_u64(1), Vec::new());
    while let Some(now_ms) =
        table.next_wakeup().map(|at_ms| at_ms.max(time_ms.start)).filter(|at_ms| *at_ms < time_ms.end)
    {
        for hub in dial(table, now_ms) {
            dials.push((now_ms, hub));
            if let Some(error) = error {
                table.dial_failed(now_ms, hub, error.clone(), &mut rng);
            } else {
                table.connected(now_ms, hub, ConnId(1), NodeName::new("hub").unwrap(), None);
                table.disconnected(
                    now_ms,
                    hub,
                    &Disconnect::Unavailable(String::new()),
                    String::new(),
                    &mut rng,
                );
            }
        }
    }
    dials
}

#[test]
fn refused_leaf_dials_one_hub_in_ten_minutes_however_many_it_has() {
    let errors = [DialError::OtherFormation, DialError::RevokedPeer, DialError::Unsuitable(String::new())];
    for (hubs_count, error) in [1, 3, 8]
        .into_iter()
        .flat_map(|count| errors.iter().map(Some).chain([None]).map(move |error| (count, error)))
    {
        let mut table = leaf(hubs_count);
        refuse(&mut table, 0..HOUR_MS, error);
        table.online(HOUR_MS);
        let dials = refuse(&mut table, HOUR_MS..25 * HOUR_MS, error);
        assert!((144..=192).contains(&dials.len()), "{hubs_count}, {error:?}: {}", dials.len());
        assert!(dials.windows(2).all(|pair| (450_000..=600_000).contains(&(pair[1].0 - pair[0].0))));
        for round in dials.windows(hubs_count) {
            assert_eq!(BTreeSet::from_iter(round.iter().map(|(_, hub)| hub)).len(), hubs_count);
        }
    }
}

#[test]
fn leaf_dials_a_hub_that_is_starting_busy_or_silent_like_any_node() {
    for (error, until_ms) in
        [(None, 480_000), (Some(DialError::Busy), HOUR_MS), (Some(DialError::NoAnswer), HOUR_MS)]
    {
        let mut other = leaf(3);
        other.turns = None;
        let [of_leaf, of_other] =
            [leaf(3), other].map(|mut table| refuse(&mut table, 0..until_ms, error.as_ref()));
        assert_eq!(of_leaf, of_other);
        assert!(of_leaf.len() > 90);
    }
}

#[test]
fn leaf_dials_a_hub_that_says_that_it_is_starting_every_15_s_for_hours() {
    let (mut table, mut rng, mut last_ms) = (leaf(1), StdRng::seed_from_u64(1), 0);
    while last_ms < 3 * HOUR_MS {
        let now_ms = table.next_wakeup().unwrap();
        assert!(now_ms - last_ms <= 20_000, "{last_ms} {now_ms}");
        for hub in dial(&mut table, now_ms) {
            table.connected(now_ms, hub, ConnId(1), NodeName::new("hub").unwrap(), None);
            table.disconnected(now_ms, hub, &Disconnect::Starting(String::new()), String::new(), &mut rng);
        }
        last_ms = now_ms;
    }
}

#[test]
fn refused_leaf_dials_a_new_address_of_its_hub_at_once() {
    let mut table = leaf(1);
    refuse(&mut table, 0..HOUR_MS, Some(&DialError::OtherFormation));
    table.seen(HOUR_MS, id(1), None, vec![([192, 0, 2, 99], 1).into()], true);
    assert!(table.next_wakeup().unwrap() <= HOUR_MS + 10_000);
}

#[test]
fn steady_connection_ends_the_waits_of_a_refused_leaf() {
    let mut table = leaf(2);
    refuse(&mut table, 0..HOUR_MS, Some(&DialError::OtherFormation));
    table.connected(HOUR_MS, id(1), ConnId(1), NodeName::new("hub").unwrap(), None);
    let lost_ms = HOUR_MS + STEADY_MS;
    table.disconnected(lost_ms, id(1), &Disconnect::Goodbye, String::new(), &mut StdRng::seed_from_u64(1));
    let dials = refuse(&mut table, lost_ms..lost_ms + 20_000, Some(&DialError::OtherFormation));
    for hub in [id(1), id(2)] {
        assert!(dials.iter().any(|(_, dialed)| *dialed == hub), "{dials:?}");
    }
    assert!(dials.len() > 2, "{dials:?}");
}
