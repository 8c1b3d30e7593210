//! Garbage collection of a blob while clients upload the same content.

use std::sync::Barrier;
use std::thread;
use std::time::{Duration, Instant};

use peat_mesh_testing::{Setup, until};

use super::forgetful;
use crate::rig::{content, get, hash, send, state};

const UPLOADERS: usize = 8;
const ROUNDS: u64 = 14;
const UPLOADS_PER_ROUND: usize = 2;
/// The grace period of the node.
const GRACE: Duration = Duration::from_secs(1);
/// How long a blob must stay after its upload. This is less than the grace period, which starts some milliseconds before the
/// node responds.
const STAYS: Duration = Duration::from_millis(800);

/// 224 uploads of the same content, in bursts around the time at which the blob is deleted.
#[test]
#[ignore = "extended: real timeouts"]
fn acknowledged_upload_is_kept_for_the_grace_period() {
    let folder = tempfile::tempdir().unwrap();
    let node = forgetful(&Setup::node("n", folder.path())).serve();
    let bytes = content(1, 200_000);
    let name = hash(&bytes);
    let together = Barrier::new(UPLOADERS);
    let upload = || {
        let mut new = 0;
        for round in 0..ROUNDS {
            together.wait();
            let burst = Instant::now();
            for _ in 0..UPLOADS_PER_ROUND {
                let start = Instant::now();
                let status = send(&node, &bytes).status;
                assert!(status == 200 || status == 201, "{status}");
                new += usize::from(status == 201);
                let answer = get(&node, &name);
                if start.elapsed() < STAYS {
                    assert_eq!(answer.status, 200, "{:?} after it was sent", start.elapsed());
                    assert!(answer.body == bytes);
                }
            }
            // The next burst starts around the end of the grace period, or when the blob is deleted.
            let pause = GRACE + Duration::from_millis(round * 20);
            until("the next burst is due", || burst.elapsed() >= pause || state(&node, &name) == "absent");
        }
        new
    };
    let new: usize = thread::scope(|scope| {
        let uploaders: Vec<_> = (0..UPLOADERS).map(|_| scope.spawn(upload)).collect();
        uploaders.into_iter().map(|uploader| uploader.join().unwrap()).sum()
    });
    println!("{new} of {} uploads found that it was gone", ROUNDS as usize * UPLOADERS * UPLOADS_PER_ROUND);
    until("it is gone in the end", || state(&node, &name) == "absent");
    assert!(!node.stop().all().contains(" WARN "));
}
