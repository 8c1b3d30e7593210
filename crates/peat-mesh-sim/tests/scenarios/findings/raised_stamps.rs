//! Runs in which a node raised the stamp of a write that others had already seen.

use super::*;

/// Node 5 only reaches devices, whose time it does not trust. They pass its write on, and a hub deletes it.
#[test]
fn device_without_a_clock_keeps_the_stamp_of_a_write_that_it_has_sent_to_other_devices() {
    let steps = [
        (257, FillDisk(3, 189)),
        (313, Disconnect(0, 5)),
        (314, Disconnect(1, 5)),
        (315, Disconnect(2, 5)),
        (322, Wait(2000)),
        (326, Restore(5)),
        (327, Edit(2, "d/truck-8:shared".into(), Field)),
        (329, Wait(2000)),
        (337, Retain(2, 1, 3)),
        (341, Set(5, "p~/truck-8:lasting".into(), 1, None)),
        (344, Wait(2000)),
        (356, FailAfterCommit(4)),
        (362, Wait(2000)),
        (367, Wait(2000)),
        (368, Delete(1, "p~/truck-8:lasting".into())),
        (369, Wait(2000)),
    ];
    Run::new(Kind::Fleet, Profile::Ordinary, 3_097_549_112).with_steps(steps).assert_passes();
}

/// The hub's time goes back, so node 3 takes the PUT of node 4 for one from the future, and raises its own earlier write.
#[test]
fn device_does_not_raise_the_floor_of_another_one_with_its_own_write() {
    let steps = [
        (98, Admin(SetWrite(0, "vans".into(), "p,d/depot".into(), true, None))),
        (103, Fleet(EndFaults)),
        (110, Put(4, "p~/depot:lasting".into(), 1, None)),
        (115, Set(3, "p~/depot:lasting".into(), 2, None)),
        (116, Wait(2000)),
        (118, Admin(ChangeSecret)),
        (119, Wait(8000)),
        (123, Admin(SetHubClock(0, -3_600_000))),
        (128, Put(4, "p~/depot:lasting".into(), 1, None)),
        (130, Wait(2000)),
        (131, Put(4, "p~/depot:lasting".into(), 0, None)),
        (138, Admin(ChangeSecret)),
    ];
    Run::new(Kind::Fleet, Profile::Hostile, 893_982_736).with_steps(steps).assert_passes();
}
