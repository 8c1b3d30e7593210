//! Sorts the lines of a large import by id, a few megabytes at a time.
//!
//! The store keeps documents in the order of their ids, and a commit writes each page that it changes. With mixed ids, each line would
//! cost several pages. Lines with the same id keep their order, so the last one wins.

use std::collections::VecDeque;
use std::time::Duration;

use futures_util::stream::{self, Stream, StreamExt};
use tokio::time::{Instant, timeout_at};

use super::pending::{LineGroup, PendingLine};
use crate::error::ApiError;

/// The lines that are sorted together, a *run*, end at this size, in bytes.
const RUN_BYTES: usize = 8 * 1024 * 1024;
/// A run also ends with this many lines.
const RUN_LINES_COUNT: usize = 16 * 1024;
/// How long a run waits for its next group.
const GROUP_WAIT: Duration = Duration::from_secs(1);
/// How long it waits for all of them. A client that streams lines expects to see them soon.
const RUN_WAIT: Duration = Duration::from_secs(3);

type GroupResult = Result<LineGroup, ApiError>;

/// Returns the same lines in other groups. Groups of a slow client, which are not full, and sorted ones are not held back.
pub(super) fn sorted(groups: impl Stream<Item = GroupResult>) -> impl Stream<Item = GroupResult> {
    stream::unfold((Box::pin(groups.fuse()), VecDeque::new()), |(mut groups, mut ready)| async move {
        if ready.is_empty() {
            ready = next_run(&mut groups).await;
        }
        Some((ready.pop_front()?, (groups, ready)))
    })
}

async fn next_run(groups: &mut (impl Stream<Item = GroupResult> + Unpin)) -> VecDeque<GroupResult> {
    let mut run = match groups.next().await {
        Some(Ok(group))
            if group.is_full() && !group.lines.iter().filter_map(PendingLine::doc).is_sorted() =>
        {
            group
        }
        other => return other.into_iter().collect(),
    };
    let (mut is_fast, mut error, until) = (true, None, Instant::now() + RUN_WAIT);
    while is_fast && run.bytes < RUN_BYTES && run.lines.len() < RUN_LINES_COUNT {
        // The rows of a table are always ready.
        tokio::task::yield_now().await;
        match timeout_at(until.min(Instant::now() + GROUP_WAIT), groups.next()).await {
            Ok(Some(Ok(mut group))) => {
                is_fast = group.is_full();
                run.lines.append(&mut group.lines);
                run.lasting.append(&mut group.lasting);
                run.expired_count += group.expired_count;
                run.bytes += group.bytes;
            }
            Ok(Some(Err(cause))) => (is_fast, error) = (false, Some(cause)),
            Ok(None) | Err(_) => break,
        }
    }
    divide(run).into_iter().map(Ok).chain(error.map(Err)).collect()
}

/// Sorts a run, and returns its groups.
fn divide(mut run: LineGroup) -> Vec<LineGroup> {
    let mut lines = std::mem::take(&mut run.lines);
    lines.sort_by(|one, other| one.doc().cmp(&other.doc()));
    let (mut groups, mut group) = (Vec::new(), LineGroup { bytes: 0, ..run });
    for PendingLine { number, bytes, write } in lines {
        if group.is_full() {
            groups.push(std::mem::take(&mut group));
        }
        group.push(number, bytes, write);
    }
    groups.push(group);
    let mut first_later = None;
    for group in groups.iter_mut().rev() {
        group.postponed = first_later;
        first_later = group.lines.iter().map(|line| line.number).chain(first_later).min();
    }
    groups
}

#[cfg(test)]
mod tests {
    use serde_json::Value;

    use super::super::pending::PendingWrite;
    use super::*;
    use crate::tests::rig::Rig;

    /// Returns a group with these lines, each of this size. The ids of three trucks take turns.
    fn group(rig: &Rig, numbers: std::ops::Range<u64>, bytes: usize) -> GroupResult {
        let mut group = LineGroup::default();
        for number in numbers {
            let documents = rig.node().collection::<Value>("c").unwrap();
            group.push(
                number,
                bytes,
                Ok(PendingWrite::new("c", format!("truck-{}", number % 3), move |id| documents.delete(id))),
            );
        }
        Ok(group)
    }

    fn numbers(group: &LineGroup) -> Vec<u64> {
        group.lines.iter().map(|line| line.number).collect()
    }

    #[tokio::test]
    async fn lines_with_one_id_keep_their_order_and_an_error_comes_after_all_lines() {
        let rig = Rig::new();
        let given = [group(&rig, 0..512, 1), group(&rig, 512..1024, 1), Err(ApiError::BodyStalled)];
        let groups: Vec<_> = sorted(stream::iter(given)).collect().await;
        let [Ok(first), Ok(second), Err(ApiError::BodyStalled)] = &groups[..] else { panic!("other groups") };
        let by_truck: Vec<u64> = (0..3).flat_map(|truck| (truck..1024).step_by(3)).collect();
        assert_eq!([numbers(first), numbers(second)].concat(), by_truck);
        assert_eq!([first.postponed, second.postponed], [Some(2), None]);
    }

    #[tokio::test(start_paused = true)]
    async fn a_run_ends_at_its_size_and_when_the_client_pauses() {
        let rig = Rig::new();
        let given = (0..9).map(|number| group(&rig, 4 * number..4 * number + 4, RUN_BYTES / 32));
        let groups: Vec<_> =
            sorted(stream::iter(given).chain(stream::pending())).take(9).map(Result::unwrap).collect().await;
        assert!(groups[..8].iter().flat_map(numbers).all(|number| number < 32));
        assert_eq!(numbers(&groups[8]), [33, 34, 32, 35]);
    }
}
