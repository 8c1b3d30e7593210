//! Runs that still break a promise. Each test fails once its run is repaired, and should then move to the parent module.

use super::*;

/// The node raises the stamp of its write after a volume snapshot, which it cannot notice. Once it is restored, its delete only names
/// the old stamp. A delete that covered the new stamp would also remove real writes that the node has lost.
#[test]
#[should_panic(expected = "the document was deleted, and is back")]
fn delete_on_a_restored_snapshot_misses_the_raised_copy_of_a_write() {
    // Node 2 is a leaf whose clock starts in 1970.
    let steps = [
        (128, Crash(0)),
        (140, Fleet(Reinvite(2))),
        (142, Fleet(Reinvite(1))),
        (156, Set(2, "p~/truck-70:lasting".into(), 0, None)),
        (190, Wait(8000)),
        (191, Backup(2)),
        (194, Fleet(Overrule(0, 1, false))),
        (201, Restore(0)),
        (211, Restore(2)),
        (291, Delete(2, "p~/truck-70:lasting".into())),
    ];
    Run::new(Kind::Fleet, Profile::Hostile, 701_030).with_steps(steps).assert_passes();
}

/// The leaf follows a hub whose clock is an hour ahead, so its PUT covers what the hub writes after its clock was set back.
#[test]
#[should_panic(expected = "write 1 is lost")]
fn blind_put_with_the_wrong_time_of_its_hub_covers_a_later_write() {
    let steps = [
        (127, Admin(SetWrite(0, "vans".into(), "p/depot".into(), false, Some(0)))),
        (158, Fleet(Interval(1, Some(10_000)))),
        (190, Admin(SetHubClock(0, 3_600_000))),
        (193, Admin(Place(0, "vans".into(), 1))),
        (197, Wait(70_000)),
        (247, Put(1, "p~/depot:lasting".into(), 2, None)),
        (249, Wait(2000)),
        (322, Set(0, "p~/depot:lasting".into(), 0, None)),
    ];
    Run::new(Kind::Fleet, Profile::Hostile, 701_328).with_steps(steps).assert_passes();
}

/// The clock of hub 0 is three seconds behind. The leaf raises its PUT above a write that has followed it after 40 ms.
#[test]
#[should_panic(expected = "write 1 is lost")]
fn blind_put_covers_a_write_that_follows_within_the_error_of_a_right_clock() {
    let steps = [
        (0, Fleet(PoorLinks)),
        (13, Admin(ChangeSecret)),
        (14, Wait(2)),
        (53, Admin(ChangeSecret)),
        (57, Admin(SetWrite(1, "trucks".into(), "p/depot".into(), false, Some(40_000)))),
        (58, Wait(70_000)),
        (66, Admin(ChangeSecret)),
        (71, Restore(0)),
        (72, Restore(1)),
        (82, ReplaceDisk(2)),
        (84, Admin(SetHubClock(0, -3000))),
        (85, Wait(2000)),
        (118, Put(3, "p~/depot:lasting".into(), 2, None)),
        (120, Wait(40)),
        (121, Set(2, "p~/depot:lasting".into(), 0, None)),
        (124, Wait(300)),
    ];
    Run::new(Kind::Fleet, Profile::Ordinary, 730_193).with_steps(steps).assert_passes();
}

/// The hub seems to have crashed before it stored the end of its lineage, and to have deleted the row since. So the leaf keeps the row
/// and counts it as ahead, instead of sending it.
#[test]
#[should_panic(expected = "and None on the first hub")]
fn leaf_keeps_back_the_row_of_the_second_after_a_snapshot_if_nothing_has_followed() {
    snapshot_just_before_a_write([]).assert_passes();
}

/// Node 2 may only read, and has a write that node 4 has lost. It ignores the hubs' copy, because that is 60 days older, and because
/// node 4 no longer sends the document under its old key.
#[test]
#[should_panic(expected = "on the first hub")]
fn reader_that_is_no_leaf_ignores_an_old_row_if_the_writer_of_its_own_is_gone() {
    let steps = [
        (281, Disconnect(0, 4)),
        (282, Disconnect(1, 4)),
        (300, Set(1, "p~/truck-8:passing".into(), 2, None)),
        (308, Wait(300)),
        (309, Skip(5_184_000_000)),
        (313, Wait(40)),
        (314, Fleet(Reinvite(4))),
        (320, Fleet(Reinvite(2))),
        (330, Put(4, "p~/truck-8:passing".into(), 2, None)),
        (331, Wait(2000)),
        (332, ReplaceDisk(4)),
        (333, Fleet(Reinvite(4))),
    ];
    Run::new(Kind::Fleet, Profile::Ordinary, 3_383_938_247).with_steps(steps).assert_passes();
}

/// The hub writes with a clock that is an hour behind, so the earlier PUT of a leaf that may not read has the later stamp.
#[test]
#[should_panic(expected = "write 1 is lost")]
fn blind_put_covers_a_later_write_of_a_hub_whose_clock_is_slow() {
    let steps = [
        (67, Admin(SetWrite(0, "vans".into(), "p,d/depot".into(), true, None))),
        (68, Wait(8000)),
        (101, Admin(OpenPorts("2".into()))),
        (105, Wait(70_000)),
        (106, Put(1, "p~/nfekhel2rw3zgm2y:lasting".into(), 2, None)),
        (107, Admin(SetHubClock(0, -3_600_000))),
        (128, Set(0, "p~/nfekhel2rw3zgm2y:lasting".into(), 0, None)),
        (130, Wait(70_000)),
    ];
    Run::new(Kind::Fleet, Profile::Hostile, 1_332_364_945).with_steps(steps).assert_passes();
}

/// Node 2 writes a row without reading it, and may only read it before it has sent that write. The hubs' copy is 60 days older.
#[test]
#[should_panic(expected = "on the first hub")]
fn reader_that_is_no_leaf_ignores_an_old_row_beside_its_own_stranded_write() {
    let steps = [
        (42, Set(0, "p~/truck-7:lasting".into(), 0, None)),
        (43, Wait(70_000)),
        (71, Skip(5_184_000_000)),
        (142, Set(2, "p~/truck-7:lasting".into(), 2, None)),
        (293, Disconnect(0, 2)),
        (295, Wait(2000)),
        (326, Fleet(Reinvite(2))),
    ];
    Run::new(Kind::Fleet, Profile::Hostile, 1_332_365_919).with_steps(steps).assert_passes();
}

/// Node 4 keeps the time that its hub had before the correction, so its PUT has a stamp from the future.
#[test]
#[should_panic(expected = "write 1 is lost")]
fn blind_put_of_an_offline_leaf_with_the_wrong_time_of_its_hub_covers_a_later_write() {
    let steps = [
        (106, Fleet(Park(2))),
        (117, Admin(SetHubClock(0, 3_600_000))),
        (118, Wait(300)),
        (168, Admin(SetHubClock(0, 0))),
        (170, Disconnect(0, 4)),
        (184, Wait(8000)),
        (185, Put(4, "p~/truck-7:lasting".into(), 2, None)),
        (205, Set(1, "p~/truck-7:lasting".into(), 1, None)),
    ];
    Run::new(Kind::Fleet, Profile::Hostile, 1_332_366_075).with_steps(steps).assert_passes();
}

/// The times of the two leaves are 260 ms apart, and they write within 2 ms.
#[test]
#[should_panic(expected = "write 1 is lost")]
fn blind_delete_covers_a_write_whose_clock_is_a_moment_behind() {
    let steps = [
        (56, Admin(SetHubClock(0, 3_600_000))),
        (85, Admin(NamePort(0, "vans".into(), 2, Some(10_000)))),
        (86, Wait(2000)),
        (87, Edit(1, "d/472herrybirzilam:shared".into(), Field)),
        (118, Admin(SetWrite(0, "vans".into(), "p/depot".into(), false, Some(10_000)))),
        (142, Fleet(EndFaults)),
        (152, Set(5, "p~/depot:lasting".into(), 1, None)),
        (195, Delete(5, "p~/depot:lasting".into())),
        (219, Put(3, "p~/depot:lasting".into(), 0, None)),
    ];
    Run::new(Kind::Fleet, Profile::Hostile, 1_332_366_134).with_steps(steps).assert_passes();
}

/// The leaf cannot raise a stamp from before its restart, because its disk may have been restored.
#[test]
#[should_panic(expected = "write 1 is lost")]
fn blind_put_covers_a_write_that_a_leaf_without_a_clock_made_before_its_restart() {
    let steps = [
        (9, Put(5, "p~/truck-8:lasting".into(), 0, None)),
        (10, Wait(300)),
        (52, Admin(Place(1, "vans".into(), 2))),
        (63, Admin(NamePort(0, "vans".into(), 2, Some(40_000)))),
        (64, Wait(70_000)),
        (106, Admin(OpenPorts("23".into()))),
        (148, Restore(4)),
        (175, Set(4, "p~/truck-8:lasting".into(), 1, None)),
    ];
    Run::new(Kind::Fleet, Profile::Ordinary, 2_920_088_934).with_steps(steps).assert_passes();
}

/// Node 0 removes a field while node 4 changes it. The removal wins, but its name is forgotten, and a late copy has the first value.
#[test]
#[should_panic(expected = "write 1 loses against a write that it knew")]
fn forgotten_removal_brings_back_a_value_that_a_concurrent_write_had_replaced() {
    let steps = [
        (7, Wait(11_694)),
        (10, Set(7, "d~/0".into(), 1, None)),
        (11, Wait(1409)),
        (14, Set(4, "d~/0".into(), 1, None)),
        (16, Set(2, "d~/0".into(), 3, None)),
        (18, Rows(Churn(7, "d~/0".into(), None))),
        (22, Rows(Churn(7, "d~/0".into(), None))),
        (27, Remove(0, "d~/0".into(), 1)),
    ];
    Run::new(Kind::Rows, Profile::Ordinary, 1_753_319_799).with_steps(steps).assert_passes();
}

/// Node 3 removes a row and receives it again. Its share holds back another row, so it gets no anchor before the hub deletes the first.
#[test]
#[should_panic(expected = "and None on the first hub")]
fn leaf_keeps_a_row_that_it_has_received_again_while_it_differed_from_its_hub() {
    let steps = [
        (79, Admin(ChangeSecret)),
        (87, Set(4, "p~/van-1:passing".into(), 1, None)),
        (108, Fleet(EndFaults)),
        (113, Edit(3, "d/truck-8:43".into(), Field)),
        (116, Set(3, "p~/truck-8:lasting".into(), 1, None)),
        (146, Restore(0)),
        (198, Admin(Revoke(0, 4))),
        (199, Wait(8000)),
        (208, Admin(ChangeSecret)),
        (211, Admin(SetOwn(0, "vans".into(), "d".into(), false, None))),
        (219, Fleet(Park(1))),
        (220, Fleet(Share(0, 1500))),
        (227, Admin(Refuse(0, "vans".into(), "d".into(), None))),
        (228, Wait(300)),
        (229, Set(3, "p~/depot:_rules-3-217".into(), 0, None)),
        (233, Admin(SetOwn(0, "vans".into(), "p,d".into(), false, None))),
        (234, Wait(8000)),
        (236, Admin(ChangeSecret)),
        (268, Delete(0, "p~/truck-8:lasting".into())),
        (305, Wait(2)),
        (306, Skip(34_560_000_000)),
    ];
    Run::new(Kind::Fleet, Profile::Ordinary, 1_753_321_655).with_steps(steps).assert_passes();
}

/// The hub sends that order once for each connection. Only the hostile network loses a frame without its connection.
#[test]
#[should_panic(expected = "has another place or group")]
fn leaf_keeps_its_place_if_a_connection_outlives_the_loss_of_the_order_to_renew() {
    let steps = [
        (47, Admin(ChangeSecret)),
        (51, Admin(ChangeSecret)),
        (135, Fleet(Interval(5, Some(0)))),
        (257, Wait(2000)),
        (266, Disconnect(0, 5)),
        (275, Admin(Place(0, "trucks".into(), 5))),
    ];
    Run::new(Kind::Fleet, Profile::Hostile, 893_982_551).with_steps(steps).assert_passes();
}

/// The same happens to a change of the group.
#[test]
#[should_panic(expected = "has another place or group")]
fn leaf_keeps_its_group_if_a_connection_outlives_the_loss_of_the_order_to_renew() {
    let steps = [
        (98, Admin(ChangeSecret)),
        (100, Fleet(EndFaults)),
        (108, Admin(ChangeSecret)),
        (120, Admin(ChangeSecret)),
        (142, Admin(ChangeSecret)),
        (180, Admin(ChangeSecret)),
        (209, Admin(ChangeSecret)),
        (229, Admin(ChangeSecret)),
        (235, Admin(MakeLine(0, "trucks".into()))),
        (265, Admin(ChangeSecret)),
        (292, Admin(SetRead(0, "vans".into(), "p/depot".into(), false, None))),
        (295, Admin(ChangeSecret)),
        (323, Wait(70_000)),
        (324, Disconnect(0, 3)),
        (325, Admin(SetRead(1, "vans".into(), "p".into(), false, None))),
        (326, Wait(40)),
    ];
    Run::new(Kind::Fleet, Profile::Hostile, 893_982_762).with_steps(steps).assert_passes();
}
