//! All scenarios. The longest ones come first, so that `cargo test` runs the others at the same time.

mod bad_links;
mod behind_nats;
mod data_usage;
mod flapping;
mod gateway;
mod history;
mod ipv6;
mod lan_of_five;
mod moving;
mod one_way;
mod outage;
mod partition;
mod relay_fallback;
mod released;
mod second_line;
mod sleeper;
mod slow_link;
mod small_packets;
mod thin_link;
mod two_formations;
mod two_sites;

use std::sync::Arc;

use libtest_mimic::Trial;
use peat_mesh_testing::TestRun;

use self::bad_links::{MOBILE, SATELLITE, Schedule};
use self::released::{NEW, OLD};
use crate::net::{Lan, Space};
use crate::timeline::Timeline;

/// The name and the function of a scenario.
type Scenario = (&'static str, fn(&Lab));

const SCENARIOS: &[Scenario] = &[
    ("mobile-sleeping", |lab| bad_links::leaf_does_everything(lab, MOBILE, Schedule::Sleeping)),
    ("mobile-connected", |lab| bad_links::leaf_does_everything(lab, MOBILE, Schedule::Connected)),
    ("satellite-sleeping", |lab| bad_links::leaf_does_everything(lab, SATELLITE, Schedule::Sleeping)),
    ("satellite-connected", |lab| bad_links::leaf_does_everything(lab, SATELLITE, Schedule::Connected)),
    ("mobile-short", |lab| bad_links::leaf_delivers_a_small_photo(lab, MOBILE, Schedule::Connected)),
    ("satellite-short", |lab| bad_links::leaf_delivers_a_small_photo(lab, SATELLITE, Schedule::Sleeping)),
    ("night", partition::nodes_reconnect_after_all_mdns_records_have_expired),
    ("relay-fallback", relay_fallback::leaf_uses_the_relay_only_without_a_direct_path),
    ("data-usage", data_usage::count_of_a_leaf_matches_its_interface),
    ("outage", outage::sleeping_leaf_without_a_hub_is_quiet_but_connects_when_needed),
    ("second-line", second_line::site_reconnects_although_its_router_keeps_dead_nat_entries),
    ("flapping", flapping::a_flapping_link_loses_no_write),
    ("partition", partition::edits_on_both_sides_of_a_partition_are_merged),
    ("one-way", one_way::one_way_loss_loses_no_write),
    ("sleeper", sleeper::suspended_node_catches_up),
    ("slow-link", slow_link::a_slow_link_that_loses_packets_stays_connected),
    ("history", history::history_with_cuts_and_kills_matches_the_consistency_model),
    ("moving", moving::node_reconnects_after_its_address_changes),
    ("nat", behind_nats::nodes_behind_nats_move_from_relay_to_direct_path),
    ("symmetric-nat", behind_nats::nodes_behind_symmetric_nats_stay_on_the_relay),
    ("node-port", behind_nats::only_peers_on_a_relay_use_an_external_address),
    ("distance", behind_nats::distance_follows_the_path_between_relay_and_lan),
    ("thin-crowd", thin_link::six_nodes_connect_over_128_kbits),
    ("thin-order", thin_link::small_change_passes_a_backlog_and_a_large_document),
    ("thin-resume", thin_link::large_change_continues_after_restarts),
    ("thin-once", thin_link::documents_cross_once_and_survive_a_lost_node),
    ("thin-compressed", thin_link::similar_documents_cross_compressed),
    ("thin-idle", thin_link::idle_link_is_quiet_and_a_write_notices_a_cut),
    ("thin-acks", thin_link::acks_count_far_nodes_during_a_backlog),
    ("thin-status", thin_link::sync_status_explains_a_backlog),
    ("thin-limit", thin_link::limit_of_the_receiver_covers_documents_and_blobs),
    ("thin-blob", thin_link::blob_leaves_a_deep_queue_almost_empty),
    ("thin-released", released::released_nodes_on_both_sides_get_everything),
    ("thin-update-dials", |lab| released::node_without_a_volume_is_updated_over_a_thin_link(lab, NEW)),
    ("thin-update-accepts", |lab| released::node_without_a_volume_is_updated_over_a_thin_link(lab, OLD)),
    ("far-released", released::released_node_gives_a_far_dialer_time_for_its_handshake),
    ("gateway", gateway::gateway_syncs_documents_between_two_networks),
    ("small-packets", small_packets::documents_sync_with_an_mtu_of_1280),
    ("two-formations", two_formations::two_formations_on_one_network_stay_separate),
    ("ipv6", ipv6::nodes_sync_without_ipv4),
    ("lan-of-five", lan_of_five::five_nodes_find_each_other_by_multicast),
];

/// What a scenario gets to build its networks and to print its progress.
pub struct Lab {
    pub timeline: Timeline,
    switches: Arc<Space>,
}

impl Lab {
    fn new(name: &'static str) -> Self {
        Self { timeline: Timeline::new(name), switches: Arc::new(Space::new("switches")) }
    }

    /// Creates a switch.
    pub fn lan(&self) -> Lan {
        Lan::new(&self.switches)
    }
}

pub fn all() -> Vec<Trial> {
    SCENARIOS
        .iter()
        .map(|(name, scenario)| {
            Trial::test(*name, move || {
                TestRun::named(&format!("lab-{name}"), || {
                    let lab = Lab::new(name);
                    scenario(&lab);
                    lab.timeline.done();
                });
                Ok(())
            })
            .with_ignored_flag(true)
        })
        .collect()
}
