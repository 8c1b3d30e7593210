//! Tests of the plan: parts are requested, arrive, and fail.

use super::*;

const MIB: u64 = 1024 * 1024;
const A: EndpointId = EndpointId([1; 32]);
const B: EndpointId = EndpointId([2; 32]);
const C: EndpointId = EndpointId([3; 32]);

fn plan(size: u64) -> FetchPlan {
    let mut plan = FetchPlan::new(size, ChunkRanges::empty());
    plan.want(None);
    plan
}

fn next(
    plan: &mut FetchPlan,
    provider: EndpointId,
    front: u64,
    chunks_max: u64,
) -> Option<(PartId, Range<u64>)> {
    plan.next(provider, &ChunkRanges::all(), front, chunks_max).map(|next| (next.id, next.chunks))
}

#[test]
fn parts_cover_a_blob_exactly_once() {
    for size in [0, 1, 16 * 1024, 16 * 1024 + 1, 5 * MIB + 7] {
        let mut plan = plan(size);
        let mut at = 0;
        while let Some((id, chunks)) = next(&mut plan, A, 0, 1024) {
            assert_eq!(chunks.start, at, "{size}");
            assert!(chunks.end - chunks.start <= 1024 && chunks.end % GROUP_CHUNKS == 0);
            at = chunks.end;
            plan.came(id, (chunks.end - chunks.start) * 1024);
            plan.ended(id, true);
        }
        assert!(plan.is_done() && plan.is_complete() && plan.parts.is_empty(), "{size}");
        assert_eq!(plan.have_bytes(), size);
    }
}

#[test]
fn the_position_of_a_reader_comes_first() {
    let mut plan = plan(4 * MIB);
    assert_eq!(next(&mut plan, A, 3 * MIB + 5, 2048).unwrap().1, 3072..4096);
    assert_eq!(next(&mut plan, A, 3 * MIB + 5, 2048).unwrap().1, 0..2048);
}

#[test]
fn only_wanted_ranges_are_requested() {
    let mut plan = FetchPlan::new(100 * MIB, ChunkRanges::empty());
    plan.want(Some(vec![10 * MIB + 1..10 * MIB + 2, 100 * MIB - 1..200 * MIB]));
    let (one, chunks) = next(&mut plan, A, 0, 1024).unwrap();
    assert_eq!(chunks, 10 * 1024..10 * 1024 + 16);
    let (two, chunks) = next(&mut plan, A, 0, 1024).unwrap();
    assert_eq!(chunks, 100 * 1024 - 16..100 * 1024);
    assert_eq!(next(&mut plan, A, 0, 1024), None);
    plan.ended(one, true);
    plan.ended(two, true);
    assert!(plan.is_done() && !plan.is_complete());
}

#[test]
fn providers_get_requests_only_for_chunks_they_have() {
    let mut plan = plan(MIB);
    let has = set(512..768);
    assert_eq!(plan.next(A, &has, 0, 1024).unwrap().chunks, 512..768);
    assert!(plan.next(A, &has, 0, 1024).is_none());
    assert!(plan.next(A, &ChunkRanges::empty(), 0, 1024).is_none());
}

#[test]
fn a_failed_part_is_requested_again() {
    let mut plan = plan(MIB);
    let (id, chunks) = next(&mut plan, A, 0, 1024).unwrap();
    plan.came(id, 100 * 1024);
    plan.ended(id, false);
    // The store has kept this much of the part.
    plan.have(&set(0..96));
    assert_eq!(next(&mut plan, A, 0, 1024).unwrap().1, 96..chunks.end);
}

#[test]
fn an_idle_provider_takes_over_half_of_a_slow_part() {
    let mut plan = plan(4 * MIB);
    let slow = plan.next(A, &ChunkRanges::all(), 0, 4096).unwrap();
    plan.came(slow.id, MIB);
    assert_eq!(next(&mut plan, B, 0, 4096), None, "the part is not slow yet");
    for _ in 0..SLOW_TICKS {
        plan.came(slow.id, MIB);
        plan.tick(99);
        plan.came(slow.id, MIB);
    }
    assert_eq!(next(&mut plan, A, 0, 4096), None, "a provider does not take over its own part");
    let (other, half) = next(&mut plan, B, 0, 4096).unwrap();
    assert_eq!(half, 2560..4096);
    assert_eq!(slow.end.load(Ordering::Relaxed), 2560, "each half has one provider");
    plan.ended(other, true);
    plan.ended(slow.id, true);
    assert!(plan.is_complete());
}

#[test]
fn a_stuck_part_is_requested_from_one_other_provider() {
    let mut plan = plan(MIB / 2);
    let stuck = plan.next(A, &ChunkRanges::all(), 0, 4096).unwrap();
    plan.came(stuck.id, 100 * 1024);
    plan.tick(99);
    assert_eq!(next(&mut plan, B, 0, 4096), None);
    assert_eq!(plan.tick(2), [(stuck.id, A)]);
    let (other, rest) = next(&mut plan, B, 0, 4096).unwrap();
    assert_eq!(rest, 96..512);
    assert_eq!(next(&mut plan, C, 0, 4096), None);
    plan.ended(other, true);
    plan.came(stuck.id, 101 * 1024);
    assert_eq!(stuck.end.load(Ordering::Relaxed), 101, "this node has the rest");
}

#[test]
fn a_throttled_part_is_neither_slow_nor_stalled() {
    let mut plan = plan(MIB);
    let held = plan.next(A, &ChunkRanges::all(), 0, 4096).unwrap();
    held.held.store(true, Ordering::Relaxed);
    for _ in 0..20 {
        assert_eq!(plan.tick(2), []);
    }
    assert!(plan.again(B, &ChunkRanges::all()).is_none());
    held.held.store(false, Ordering::Relaxed);
    plan.tick(99);
    assert_eq!(plan.tick(2), [(held.id, A)]);
    assert_eq!(plan.again(B, &ChunkRanges::all()).unwrap().chunks, 0..1024);
}

#[test]
fn random_failures_leave_no_gaps() {
    for seed in 0..200_u64 {
        let mut state = seed * 2 + 1;
        let mut random = |below: u64| {
            state ^= state << 13;
            state ^= state >> 7;
            state ^= state << 17;
            state % below
        };
        let mut plan = plan(random(3 * MIB));
        let mut asked = Vec::new();
        for step in 0.. {
            assert!(step < 100_000, "seed {seed} does not end: {plan:?}");
            if plan.is_done() {
                break;
            }
            match random(5) {
                0 | 1 => {
                    let provider = [A, B, C][random(3) as usize];
                    let next = next(&mut plan, provider, random(3 * MIB), 1 + random(700));
                    asked.extend(next.map(|(id, _)| id));
                }
                2 => drop(plan.tick(99)),
                _ if !asked.is_empty() => {
                    let id = asked.swap_remove(random(asked.len() as u64) as usize);
                    plan.came(id, random(MIB));
                    plan.ended(id, random(3) > 0);
                }
                _ => {}
            }
        }
        assert!(plan.here.is_superset(&plan.wanted), "seed {seed}");
    }
}
