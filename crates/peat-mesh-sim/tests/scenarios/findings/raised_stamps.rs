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
