//! Faults that random runs have found, as `sim --shrink` has printed them.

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
fn note_about_the_earlier_rights_of_a_leaf_does_not_win_after_its_renewal() {
    // Nodes 0 and 1 are hubs. The leaf 3 loses the right to read all of `p`, and gets it back while the hubs cannot exchange notes.
    let steps = [
        (32, Admin(SetWrite(0, "vans".into(), "p/depot".into(), true, None))),
        (50, Set(5, "p~/van-1:17".into(), 1, None)),
        (51, Admin(ChangeSecret)),
        (56, Wait(2000)),
        (57, Set(3, "p~/depot:19".into(), 1, None)),
        (63, Admin(ChangeSecret)),
        (119, Fleet(EndFaults)),
        (255, Admin(ChangeSecret)),
        (257, Fleet(EndFaults)),
        (260, Downgrade(0, 5)),
        (328, Admin(ChangeSecret)),
        (337, Admin(SetWrite(0, "vans".into(), "d".into(), false, None))),
        (358, Wait(8000)),
        (360, Admin(ChangeSecret)),
        (370, Admin(SetRead(0, "vans".into(), "p".into(), true, None))),
        (371, Wait(8000)),
    ];
    Run::new(Kind::Fleet, Profile::Ordinary, 300_471).with_steps(steps).assert_passes();
}
