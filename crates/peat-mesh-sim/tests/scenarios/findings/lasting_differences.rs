//! Runs in which reconciliations kept finding a difference, and never repaired it.

use super::*;

/// The restored node gets the rule again with each repair, and merging it takes long.
#[test]
fn rule_with_concurrent_edits_does_not_hold_back_its_documents() {
    let steps = [
        (6, Rule(3, 5)),
        (7, Edit(3, "d/1".into(), Field)),
        (9, Rule(0, 1)),
        (11, Rule(2, 0)),
        (13, Rule(3, 3)),
        (25, Rule(3, 7)),
        (27, Wait(12_207)),
        (32, Rule(0, 4)),
        (37, Wait(123)),
        (102, Restore(0)),
        (108, FailAfterCommit(0)),
    ];
    Run::new(Kind::History, Profile::Ordinary, 1_753_317_143).with_steps(steps).assert_passes();
}

/// Node 3 deletes without reading, so its tombstone names no writer.
#[test]
fn hub_gets_a_blind_delete_from_a_device_that_requests_the_row() {
    let steps = [
        (19, Set(1, "p~/truck-8:10".into(), 1, None)),
        (94, ReplaceDisk(0)),
        (95, Wait(2000)),
        (106, Set(1, "p~/truck-8:passing".into(), 1, None)),
        (112, Backup(0)),
        (176, Fleet(Reinvite(3))),
        (177, Wait(300)),
        (213, Delete(3, "p~/truck-8:10".into())),
        (217, Set(0, "p~/truck-8:lasting".into(), 0, None)),
        (232, Wait(300)),
        (233, Fleet(Reinvite(3))),
        (247, Restore(0)),
    ];
    Run::new(Kind::Fleet, Profile::Ordinary, 1_753_317_985).with_steps(steps).assert_passes();
}

/// Node 3 deletes without reading, so its tombstone names no writer.
#[test]
fn leaf_gets_a_blind_delete_from_a_hub_that_requests_the_row() {
    let steps = [
        (10, Wait(2000)),
        (11, Restore(0)),
        (13, Wait(70_000)),
        (49, Backup(0)),
        (57, Edit(4, "d/truck-8:23".into(), Field)),
        (58, Wait(8000)),
        (59, Edit(3, "d/depot:24".into(), Field)),
        (67, Set(1, "p~/truck-7:27".into(), 0, None)),
        (93, Restore(0)),
        (100, ReplaceDisk(4)),
        (103, Fleet(EndFaults)),
        (119, Edit(2, "d/truck-8:49".into(), Field)),
        (137, Restore(0)),
        (163, Set(4, "p~/ml746tc2ziaaz77a:lasting".into(), 0, None)),
        (196, Admin(SetRead(0, "vans".into(), "p,d/depot".into(), false, None))),
        (202, Edit(4, "d/ml746tc2ziaaz77a:shared".into(), Field)),
        (205, Fleet(EndFaults)),
        (216, Edit(3, "d/truck-8:88".into(), Field)),
        (217, Admin(SetWrite(0, "vans".into(), "p".into(), true, None))),
        (240, Admin(SetRead(0, "vans".into(), "p/depot,d".into(), true, None))),
        (241, Wait(70_000)),
        (248, ReplaceDisk(0)),
        (294, Set(4, "p~/truck-70:119".into(), 0, Some(259_200_000_000))),
        (301, Delete(3, "p~/ml746tc2ziaaz77a:lasting".into())),
        (308, Fleet(EndFaults)),
    ];
    Run::new(Kind::Fleet, Profile::Ordinary, 1_753_318_020).with_steps(steps).assert_passes();
}

/// The rows are the same as at the last anchor, but that does not cover the new copy.
#[test]
fn row_that_a_leaf_has_removed_and_received_again_gets_a_new_anchor() {
    let steps = [
        (79, Admin(ChangeSecret)),
        (116, Set(3, "p~/truck-8:lasting".into(), 1, None)),
        (198, Admin(Revoke(0, 4))),
        (199, Wait(8000)),
        (200, Set(2, "p~/truck-70:lasting".into(), 2, None)),
        (208, Admin(ChangeSecret)),
        (211, Admin(SetOwn(0, "vans".into(), "d".into(), false, None))),
        (219, Fleet(Park(1))),
        (227, Admin(Refuse(0, "vans".into(), "d".into(), None))),
        (228, Wait(300)),
        (233, Admin(SetOwn(0, "vans".into(), "p,d".into(), false, None))),
        (234, Wait(8000)),
        (236, Admin(ChangeSecret)),
        (268, Delete(0, "p~/truck-8:lasting".into())),
        (305, Wait(2)),
        (306, Skip(34_560_000_000)),
    ];
    Run::new(Kind::Fleet, Profile::Ordinary, 1_753_321_655).with_steps(steps).assert_passes();
}

/// The leaf holds the row back for as long as it takes to give up a sync without progress.
#[test]
fn sleeping_leaf_stays_until_it_has_sent_an_old_row_to_a_restored_hub() {
    let steps = [
        (2, Fleet(Interval(4, Some(10_000)))),
        (102, Set(1, "p~/truck-8:lasting".into(), 2, None)),
        (126, Fleet(Overrule(0, 4, false))),
        (179, Wait(2000)),
        (190, Wait(8000)),
        (202, Wait(2000)),
        (212, Backup(1)),
        (231, Wait(70_000)),
        (235, Set(4, "p~/truck-8:lasting".into(), 2, None)),
        (249, Wait(300)),
        (269, Disconnect(0, 4)),
        (270, Disconnect(1, 4)),
        (271, Wait(8000)),
        (279, Delete(1, "p~/truck-8:lasting".into())),
        (280, Wait(300)),
        (284, Skip(34_560_000_000)),
        (320, Restore(1)),
    ];
    Run::new(Kind::Fleet, Profile::Ordinary, 3_097_541_400).with_steps(steps).assert_passes();
}
