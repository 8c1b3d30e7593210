//! Faults that random runs have found, as `sim --shrink` has printed them.

mod lasting_differences;
mod raised_stamps;
mod unsolved;

use peat_mesh_sim::steps::*;

#[test]
fn restored_device_without_a_clock_does_not_undo_a_correction() {
    // The leaf reads and writes its own rows, and its clock starts in 1970.
    for (seed, write) in [(2372, WriteRecord), (2416, WriteReadings(2))] {
        let steps = [
            (3, Unsent(PowerOff(3_600_000))),
            (4, Unsent(write)),
            (5, Unsent(CopyCard)),
            (9, Unsent(Correct)),
            (17, Unsent(RestoreCard)),
        ];
        Run::new(Kind::Unsent, Profile::Ordinary, seed).with_steps(steps).assert_passes();
    }
}

#[test]
fn write_that_a_backup_has_carried_does_not_rise_above_its_correction() {
    let steps = [
        (0, Wait(10_000)),
        (1, Split(1)),
        (2, Wait(20_000)),
        (3, Set(0, "d~/0".into(), 0, None)),
        (4, Wait(1_000)),
        (5, Rows(RestoreCopy(1, "d~/0".into(), 0))),
        (6, Wait(1_000)),
        (7, Set(1, "d~/0".into(), 0, None)),
        (8, Wait(1_000)),
        (9, SetClock(0, 40_000)),
    ];
    let mut runs = (0..).map(|seed| Run::new(Kind::Rows, Profile::Ordinary, seed));
    runs.find(|run| run.mesh_size() == 2).unwrap().with_steps(steps).assert_passes();
}

#[test]
fn leaf_hears_of_the_delete_of_a_row_that_it_has_sent_in_a_backlog() {
    // Node 1 is a leaf that writes `p/truck-7`, and cannot read it.
    let steps = [
        (111, Set(1, "p~/truck-7:lasting".into(), 2, None)),
        (113, Put(1, "p~/truck-7:44".into(), 1, None)),
        (147, Edit(0, "_blocked/depot:56".into(), Field)),
        (155, Set(1, "p~/truck-7:_rules-1-107".into(), 0, Some(259_200_000_000))),
        (204, Edit(0, "d/truck-7:shared".into(), Field)),
        (224, Fleet(Park(1))),
    ];
    Run::new(Kind::Fleet, Profile::Hostile, 500_499).with_steps(steps).assert_passes();
}

#[test]
fn hub_requests_a_paused_document_as_soon_as_the_share_of_its_leaf_has_space() {
    // Node 3 is a leaf that sleeps, and writes `d` without reading it. Node 2 is its hub.
    let steps = [
        (0, Fleet(Interval(3, Some(10_000)))),
        (5, Fleet(Share(2, 0))),
        (17, Wait(8000)),
        (21, Wait(70_000)),
        (27, Wait(70_000)),
        (49, Wait(70_000)),
        (50, Edit(3, "d/truck-70:shared".into(), Field)),
        (52, Wait(70_000)),
        (53, Edit(2, "d/truck-70:shared".into(), Field)),
        (58, Wait(2000)),
        (61, Wait(8000)),
        (75, Wait(2000)),
        (78, Edit(3, "d/truck-8:30".into(), Field)),
        (87, Wait(8000)),
        (100, Wait(70_000)),
    ];
    Run::new(Kind::Fleet, Profile::Hostile, 701_302).with_steps(steps).assert_passes();
}

#[test]
fn leaf_goes_to_sleep_although_its_hub_has_not_answered_a_probe() {
    // Node 1 is a leaf that loses all its read rights, and removes its last document.
    let steps = [
        (14, Admin(Place(0, "trucks".into(), 2))),
        (36, Admin(SetWrite(0, "trucks".into(), "p,d/depot".into(), false, Some(10_000)))),
        (115, Fleet(EndFaults)),
        (146, Edit(2, "d/depot:50".into(), Field)),
        (147, Wait(70_000)),
        (160, Admin(ChangeSecret)),
        (235, Fleet(Interval(1, Some(10_000)))),
        (248, Admin(OpenPorts("2".into()))),
        (263, ReplaceDisk(0)),
        (273, Wait(70_000)),
        (274, Skip(34_560_000_000)),
        (275, Admin(ChangeSecret)),
        (324, Admin(OpenPorts("12".into()))),
        (337, Admin(SetWrite(0, "trucks".into(), "p/depot".into(), true, None))),
    ];
    Run::new(Kind::Fleet, Profile::Ordinary, 730_184).with_steps(steps).assert_passes();
}

#[test]
fn hub_repeats_a_request_that_its_leaf_has_held_back_after_a_full_disk() {
    // Node 3 is a leaf that sleeps, and comes to write `d/depot` without reading it.
    let steps = [
        (27, Admin(Place(0, "vans".into(), 2))),
        (104, Admin(SetRead(0, "vans".into(), "p".into(), false, Some(40_000)))),
        (109, Wait(8000)),
        (112, Edit(3, "d/depot:shared".into(), Field)),
        (113, Edit(3, "d/truck-7:26".into(), Field)),
        (115, Edit(2, "d/depot:shared".into(), Field)),
        (119, FillDisk(0, 252)),
        (125, Wait(70_000)),
    ];
    Run::new(Kind::Fleet, Profile::Ordinary, 750_928).with_steps(steps).assert_passes();
}

#[test]
fn reader_takes_a_cut_from_its_hub_after_it_has_declined_the_bare_marker_of_a_device() {
    // The devices are no leaves. Node 2 may only read the document, and its cut keeps nothing because of the purge.
    let steps = [
        (266, Edit(1, "d/truck-7:107".into(), Field)),
        (268, Wait(2000)),
        (269, Crash(2)),
        (282, Purge(0, "d/truck-7:107".into(), Cut)),
        (306, Delete(0, "d/truck-7:107".into())),
        (307, Purge(0, "d/truck-7:107".into(), Soft)),
        (312, Wait(8000)),
        (317, Restore(0)),
    ];
    Run::new(Kind::Fleet, Profile::Ordinary, 780_090).with_steps(steps).assert_passes();
}

#[test]
fn reader_that_is_no_leaf_saves_the_last_copy_of_an_old_row_before_it_gives_it_up() {
    // After the restore, only node 4 has the write, and it may not send it. A hub then creates a document with the same id.
    let steps = [
        (7, Fleet(Reinvite(4))),
        (137, Set(2, "p~/depot:55".into(), 2, None)),
        (161, Wait(2000)),
        (291, Restore(0)),
        (292, Restore(1)),
        (293, Restore(2)),
        (322, Skip(5_184_000_000)),
        (325, Fleet(Overrule(0, 4, false))),
    ];
    Run::new(Kind::Fleet, Profile::Ordinary, 700_242).with_steps(steps).assert_passes();
}

#[test]
fn leaf_accepts_no_refused_write_between_its_renewal_and_its_restart() {
    // Node 2 is a leaf whose group refuses all its former permissions.
    let steps = [
        (73, Wait(300)),
        (79, Admin(Place(1, "vans".into(), 2))),
        (216, Admin(Refuse(0, "vans".into(), "*".into(), Some(40_000)))),
        (294, Fleet(Reinvite(2))),
        (297, Wait(300)),
        (298, Set(2, "p~/truck-8:80".into(), 0, None)),
    ];
    Run::new(Kind::Fleet, Profile::Ordinary, 800_597).with_steps(steps).assert_passes();
}

#[test]
fn hub_does_not_confirm_the_withdrawn_row_of_a_leaf_with_a_new_disk_and_no_clock() {
    // The second write of node 5 has an earlier stamp than the one that the hubs have from the same key.
    let steps = [
        (9, Wait(300)),
        (19, Set(5, "p~/truck-8:passing".into(), 2, None)),
        (37, Admin(Place(2, "vans".into(), 5))),
        (42, Wait(2000)),
        (179, Admin(OpenPorts("23".into()))),
        (297, ReplaceDisk(5)),
        (298, Admin(SetOwn(1, "vans".into(), "".into(), false, None))),
        (299, Wait(2000)),
        (301, Admin(ChangeSecret)),
        (309, Admin(Refuse(2, "vans".into(), "p".into(), Some(10_000)))),
        (345, Admin(ChangeSecret)),
        (357, Put(5, "p~/truck-8:passing".into(), 2, None)),
    ];
    Run::new(Kind::Fleet, Profile::Ordinary, 800_750).with_steps(steps).assert_passes();
}

#[test]
fn leaf_may_remove_a_withdrawn_row_whose_commit_has_failed_on_its_hub() {
    // Node 3 is a leaf that receives the row while the hub's disk is still trying to store it.
    let steps = [
        (37, Wait(2000)),
        (38, FailDisk(0, true)),
        (40, Wait(70_000)),
        (80, Wait(70_000)),
        (81, Set(0, "p~/35yla3vzwttflrn4:lasting".into(), 0, None)),
        (83, Wait(300)),
        (226, Admin(Place(0, "trucks".into(), 3))),
        (237, Admin(SetWrite(0, "trucks".into(), "".into(), true, None))),
        (240, Fleet(Overrule(0, 3, false))),
    ];
    Run::new(Kind::Fleet, Profile::Ordinary, 2_484_369_041).with_steps(steps).assert_passes();
}

/// Returns a run in which the hub's snapshot is from the last second before a write, and is restored two months later.
fn snapshot_just_before_a_write(later: impl IntoIterator<Item = (u32, Step)>) -> Run {
    // Node 1 is a leaf that reads and writes `p/truck-7`.
    let mut steps = vec![
        (1, Set(0, "p~/truck-7:passing".into(), 0, Some(20_000))),
        (2, Admin(Place(0, "trucks".into(), 3))),
        (4, Edit(1, "d/truck-7:shared".into(), Field)),
        (5, Wait(70_000)),
        (6, Set(3, "p~/truck-8:lasting".into(), 0, None)),
        (7, Wait(2000)),
        (9, Wait(300)),
        (11, Wait(300)),
        (18, Backup(0)),
        (20, Set(0, "p~/truck-7:passing".into(), 2, None)),
        (98, Fleet(EndFaults)),
    ];
    steps.extend(later);
    steps.extend([(134, Skip(5_184_000_000)), (136, Restore(0))]);
    Run::new(Kind::Fleet, Profile::Hostile, 1_328_727_981).with_steps(steps)
}

#[test]
fn leaf_returns_the_row_of_the_second_after_a_snapshot_if_the_hub_has_lost_later_ones() {
    let later = [(99, Set(0, "p~/truck-7:lasting".into(), 0, None)), (100, Wait(70_000))];
    snapshot_just_before_a_write(later).assert_passes();
}

#[test]
fn reader_that_is_no_leaf_takes_the_old_row_of_a_hub_that_has_lost_its_own_write() {
    // Node 4 may only read, and has a write that the hubs have lost. Their copy is 60 days older.
    let steps = [
        (38, Fleet(Reinvite(4))),
        (43, Fleet(Reinvite(3))),
        (49, Fleet(Reinvite(4))),
        (159, Fleet(Reinvite(4))),
        (193, Set(1, "p~/truck-8:passing".into(), 1, None)),
        (194, Wait(2000)),
        (195, Skip(5_184_000_000)),
        (221, CutPower(3, 2)),
        (223, Set(1, "p~/truck-70:89".into(), 1, Some(648_000_000))),
        (224, Wait(70_000)),
        (236, Restore(0)),
        (237, Restore(1)),
        (238, Restore(2)),
        (291, Set(0, "p~/truck-8:passing".into(), 2, None)),
        (300, Wait(70_000)),
        (301, Restore(0)),
        (302, Restore(1)),
        (303, Restore(2)),
    ];
    Run::new(Kind::Fleet, Profile::Ordinary, 750_146).with_steps(steps).assert_passes();
}

#[test]
fn reader_takes_the_old_row_although_another_hub_carries_the_documents_of_its_restored_writer() {
    // Node 3 may only read the row. It is far from the hubs, so its connection to hub 0 is on standby.
    let steps = [
        (106, Fleet(Reinvite(4))),
        (115, CutPower(4, 1)),
        (117, Set(4, "p~/truck-70:lasting".into(), 1, None)),
        (120, Wait(300)),
        (121, Skip(5_184_000_000)),
        (160, Set(0, "p~/truck-70:lasting".into(), 2, None)),
        (164, Wait(2000)),
        (165, Restore(0)),
        (166, Restore(1)),
        (167, Restore(2)),
    ];
    Run::new(Kind::Fleet, Profile::Hostile, 1_328_727_700).with_steps(steps).assert_passes();
}

#[test]
fn run_waits_until_a_failed_expiry_is_repeated() {
    let steps = [
        (167, Rows(Churn(0, "d~/1".into(), Some(500)))),
        (178, Wait(1780)),
        (179, Crash(0)),
        (237, Wait(14_240)),
        (238, Set(2, "d~/1".into(), 1, Some(500))),
        (248, FailCommit(0)),
    ];
    Run::new(Kind::Rows, Profile::Ordinary, 1_460_634_989).with_steps(steps).assert_passes();
}

#[test]
fn leaf_gets_no_frame_from_the_input_that_revokes_it() {
    // One frame brings hub 1 both a change of the group of node 3, and the revocation of that leaf.
    let steps = [
        (15, Wait(70_000)),
        (22, Crash(1)),
        (23, Wait(2000)),
        (56, Disconnect(0, 1)),
        (85, Wait(2000)),
        (88, Restore(0)),
        (89, Restore(1)),
        (95, Admin(NamePort(0, "trucks".into(), 1, None))),
        (98, Admin(Revoke(0, 3))),
        (102, Wait(70_000)),
    ];
    Run::new(Kind::Fleet, Profile::Ordinary, 1_460_635_365).with_steps(steps).assert_passes();
}

#[test]
fn reader_keeps_the_longer_life_of_a_row_whose_restored_writer_has_forgotten_it() {
    // Node 3 may only read the row, and gets it both from the hubs and from node 4, which may only write it.
    let steps = [
        (34, Wait(8000)),
        (35, Fleet(Reinvite(4))),
        (107, Set(4, "p~/truck-8:passing".into(), 2, None)),
        (116, Wait(2000)),
        (117, Restore(4)),
        (160, Wait(300)),
        (161, Set(4, "p~/truck-8:passing".into(), 2, Some(20_000))),
        (170, Wait(70_000)),
    ];
    Run::new(Kind::Fleet, Profile::Ordinary, 1_460_635_399).with_steps(steps).assert_passes();
}

#[test]
fn corrected_blind_put_rises_above_an_earlier_one_from_the_future() {
    // Nodes 1 and 3 may only write the row. Node 3 first corrects its slow stamp, and then learns of the one from the future.
    let steps = [
        (8, Wait(300)),
        (9, Restore(0)),
        (38, Admin(ChangeSecret)),
        (44, Wait(70_000)),
        (45, Restore(0)),
        (49, Admin(SetWrite(0, "vans".into(), "p".into(), false, Some(40_000)))),
        (110, Admin(ChangeSecret)),
        (117, Fleet(Interval(1, Some(10_000)))),
        (212, Admin(SetHubClock(0, 3_600_000))),
        (223, Wait(8000)),
        (224, Put(1, "p~/truck-8:lasting".into(), 2, None)),
        (232, Fleet(EndFaults)),
        (237, Fleet(Interval(3, Some(10_000)))),
        (240, Put(3, "p~/truck-8:lasting".into(), 2, None)),
    ];
    Run::new(Kind::Fleet, Profile::Hostile, 1_332_364_876).with_steps(steps).assert_passes();
}

#[test]
fn mirror_of_a_hub_on_standby_gets_no_document_that_the_hub_sends() {
    let steps = [
        (74, Edit(4, "d/truck-8:5".into(), Field)),
        (88, Edit(3, "d/truck-70:15".into(), Field)),
        (168, FailAfterCommit(0)),
        (180, Set(2, "p~/truck-70:56".into(), 0, None)),
        (181, Edit(1, "d/truck-70:46".into(), Field)),
        (182, Wait(8000)),
        (187, Fleet(Reinvite(2))),
        (200, Restore(0)),
        (201, Restore(1)),
        (235, Wait(70_000)),
        (236, Fleet(Reinvite(2))),
        (237, Edit(1, "d/truck-7:shared".into(), Field)),
        (250, Wait(300)),
        (260, Fleet(Overrule(0, 2, false))),
        (261, Fleet(Interval(2, Some(10_000)))),
    ];
    Run::new(Kind::Fleet, Profile::Ordinary, 2_920_087_620).with_steps(steps).assert_passes();
}

#[test]
fn peer_that_drops_a_write_does_not_count_for_it_because_of_a_later_delete() {
    let steps = [
        (0, Edit(1, "d/0".into(), Note)),
        (1, Wait(37)),
        (2, Edit(1, "d/0".into(), Note)),
        (3, Wait(428)),
        (6, Delete(4, "d/0".into())),
        (7, Wait(1580)),
        (8, Edit(2, "d/0".into(), Line)),
        (9, Delete(4, "d/0".into())),
        (10, Purge(4, "d/0".into(), Soft)),
        (12, Edit(0, "d/0".into(), Hit)),
        (13, Wait(17_347)),
        (14, Edit(5, "d/0".into(), Line)),
        (15, Purge(1, "d/0".into(), Cut)),
        (17, FailCommit(1)),
        (19, Edit(1, "d/0".into(), Line)),
        (20, Delete(6, "d/0".into())),
        (21, Purge(6, "d/0".into(), Soft)),
        (23, Edit(5, "d/0".into(), Hit)),
        (24, Wait(15)),
        (28, Wait(121)),
        (30, Wait(22)),
        (31, Edit(6, "d/0".into(), Hit)),
        (33, Edit(3, "d/0".into(), Nested)),
        (34, FillDisk(0, 400)),
        (35, Edit(0, "d/0".into(), Field)),
        (39, Edit(3, "d/0".into(), Status)),
        (41, Move(4)),
        (42, Wait(13_931)),
        (43, Edit(3, "d/0".into(), Field)),
        (45, Edit(2, "d/0".into(), Line)),
        (47, Edit(0, "d/0".into(), Field)),
        (48, Wait(1011)),
        (49, Edit(4, "d/0".into(), Line)),
        (50, Wait(16_097)),
        (51, Split(1)),
        (52, Wait(1927)),
        (54, Wait(1035)),
        (55, Heal(0, 6)),
        (56, Purge(5, "d/0".into(), Erase)),
        (57, Wait(32)),
        (60, Wait(30)),
        (62, Purge(3, "d/0".into(), Soft)),
        (64, Edit(6, "d/0".into(), Nested)),
        (65, FillDisk(4, 100_000)),
        (66, Edit(4, "d/0".into(), Field)),
        (67, Delete(4, "d/0".into())),
        (68, Wait(24)),
        (70, Delete(6, "d/0".into())),
        (71, Purge(6, "d/0".into(), Soft)),
        (73, Purge(4, "d/0".into(), Cut)),
        (75, Wait(34)),
        (76, Edit(0, "d/0".into(), Note)),
        (77, Wait(1166)),
        (78, Purge(0, "d/0".into(), Cut)),
        (79, Delete(5, "d/0".into())),
        (81, HealAll),
        (82, Wait(534)),
        (83, Purge(1, "d/0".into(), Erase)),
        (84, Edit(0, "d/0".into(), Hit)),
        (98, Wait(1876)),
        (103, Wait(864)),
    ];
    Run::new(Kind::Purges, Profile::Ordinary, 2_920_094_134).with_steps(steps).assert_passes();
}

#[test]
fn archive_has_no_stamp_that_its_writer_has_raised_later() {
    let steps = [
        (6, SetClock(5, 3000)),
        (28, Set(4, "d~/1".into(), 5, Some(90_000))),
        (29, Wait(1960)),
        (50, Rows(RestoreCopy(1, "d~/1".into(), 0))),
        (51, Wait(198)),
        (81, Delete(2, "d~/1".into())),
    ];
    Run::new(Kind::Rows, Profile::Ordinary, 2_920_096_118).with_steps(steps).assert_passes();
}

#[test]
fn document_that_arrives_after_its_pause_does_not_restart_the_wait_for_pauses() {
    let edits = |site, doc: &str, count| vec![Edit(site, doc.into(), Field); count];
    let steps = [
        // Node 0 is the only hub. It loses the settings of `p`, so the sleeping leaf 1 is never in step with it.
        vec![Fleet(Interval(1, Some(40_000))), Wait(5000), ReplaceDisk(0), Wait(70_000)],
        // The erasure leaves space for a small write, so the hub never reports that it is full, or has space again.
        edits(0, "d/depot:1", 6),
        vec![Wait(2000), FillDisk(0, 600), Purge(0, "d/depot:1".into(), Erase), Wait(2000)],
        vec![Disconnect(0, 2), Wait(60_000)],
        edits(2, "d/truck-70:1", 60),
        // The last pause of the large document ends about seven minutes after the faults.
        vec![Heal(0, 2), Wait(520_000)],
    ];
    let steps = Vec::from_iter((0..).zip(steps.concat()));
    Run::new(Kind::Fleet, Profile::Ordinary, 2_920_089_951).with_steps(steps).assert_passes();
}

#[test]
fn deferred_delete_that_peers_have_is_not_reported_as_without_effect() {
    let steps = [
        (0, Edit(3, "d/1".into(), Line)),
        (1, Wait(1866)),
        (2, Edit(2, "d/1".into(), Nested)),
        (5, Rule(0, 2)),
        (6, Edit(0, "d/1".into(), Field)),
        (8, Delete(1, "d/1".into())),
        (10, Edit(2, "d/0".into(), Hit)),
        (26, Edit(3, "d/1".into(), Field)),
        (37, Edit(2, "d/0".into(), Note)),
        (38, Wait(1100)),
        (49, Crash(1)),
        (65, Crash(0)),
        (79, Restart(1)),
        (84, Wait(1195)),
        (93, Edit(1, "d/0".into(), Hit)),
        (94, Wait(49)),
        (95, Restore(3)),
        (101, Edit(3, "d/1".into(), Note)),
        (104, Wait(1634)),
        (105, Delete(2, "d/1".into())),
        (107, Delete(3, "d/0".into())),
        (108, Wait(17)),
        (109, Delete(3, "d/0".into())),
        (116, FillDisk(2, 400)),
        (117, Edit(2, "d/1".into(), Field)),
        (118, Delete(2, "d/1".into())),
        (119, Wait(39)),
        (120, Edit(2, "d/1".into(), Line)),
        (121, Wait(14)),
        (124, Break(2, 3)),
        (125, Wait(100)),
    ];
    Run::new(Kind::History, Profile::Ordinary, 1_753_315_755).with_steps(steps).assert_passes();
}
