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
