//! Measures one blob from client to node and from node to node, alternating with bare iroh-blobs and nginx.

use std::path::Path;
use std::time::Instant;

use super::bare::Bare;
use super::disk::{Limits, MB, measure, settle};
use super::http::{contents, delete, fetch, read, send};
use super::nginx::Nginx;
use crate::figure::Figure;
use crate::machine::Machine;
use crate::nodes::{Failed, Formation, pair};
use crate::report::Report;
use crate::usage::Usage;

/// Number of measurements of each kind. The figure is their median.
const ROUNDS: usize = 5;
/// Copies on disk at the same time: the sample, two of bare iroh-blobs, and two of the nodes or of curl.
pub(super) const COPIES: u64 = 5;

/// One measurement: duration, and CPU time of sender and receiver, in seconds.
#[derive(Debug, Default, Clone, Copy)]
struct Round {
    seconds: f64,
    sender_cpu_s: f64,
    receiver_cpu_s: f64,
}

#[derive(Debug, Default)]
struct Rounds(Vec<Round>);

impl Rounds {
    /// Returns the median of a value.
    fn middle(&self, of: impl Fn(&Round) -> f64) -> f64 {
        middle(self.0.iter().map(of).collect())
    }

    fn rate(&self, bytes: f64) -> f64 {
        bytes / self.middle(|round| round.seconds)
    }

    /// Returns the rate relative to `others`: the median of the ratios in each round.
    fn share_of(&self, others: &Self) -> f64 {
        middle(self.0.iter().zip(&others.0).map(|(own, other)| other.seconds / own.seconds).collect())
    }

    fn words(&self, what: &str, bytes: f64) -> String {
        let rates: Vec<String> =
            self.0.iter().map(|round| format!("{:.0}", bytes / round.seconds / MB)).collect();
        format!("{what} {}", rates.join(", "))
    }
}

fn middle(mut all: Vec<f64>) -> f64 {
    all.sort_by(f64::total_cmp);
    all.get(all.len() / 2).copied().unwrap_or(f64::NAN)
}

pub(super) async fn run(bytes: u64, machine: &Machine, report: &mut Report) -> Result<(), Failed> {
    let formation = Formation::new()?;
    let folder = formation.path();
    let sample = folder.join("sample");
    let limits = measure(&sample, bytes, report)?;
    let (first, second) = pair(&formation).await?;
    let provider = Bare::start(folder.join("bare")).await?;
    let hash = provider.add(&sample).await?;
    let nginx = Nginx::start(&folder.join("nginx"), folder).await?;

    let [mut sent, mut bare, mut bare_synced, mut fetched, mut drained, mut curled] =
        std::array::from_fn(|_| Rounds::default());
    for round in 0..ROUNDS {
        if round > 0 {
            delete(&first, &hash).await?;
        }
        settle(folder)?;
        let begun = Instant::now();
        let before = first.usage()?;
        let named = send(&first, bytes, contents(&sample)?).await?;
        let seconds = begun.elapsed().as_secs_f64();
        let receiver_cpu_s = first.usage()?.cpu_s_since(&before);
        sent.0.push(Round { seconds, receiver_cpu_s, ..Round::default() });
        if named != hash {
            return Err(
                format!("the sample has hash {hash} in bare iroh-blobs, but {named} in a node").into()
            );
        }

        settle(folder)?;
        let (alone, synced) = bare_round(&provider, &hash, &folder.join("bare-fetched")).await?;
        bare.0.push(alone);
        bare_synced.0.push(synced);
        for (is_read, rounds) in [(false, &mut fetched), (true, &mut drained)] {
            settle(folder)?;
            let before = [first.usage()?, second.usage()?];
            let seconds = if is_read { read(&second, &hash).await? } else { fetch(&second, &hash).await? };
            let [sender_cpu_s, receiver_cpu_s] =
                [first.usage()?.cpu_s_since(&before[0]), second.usage()?.cpu_s_since(&before[1])];
            rounds.0.push(Round { seconds, sender_cpu_s, receiver_cpu_s });
            delete(&second, &hash).await?;
        }
        if let Some(nginx) = &nginx {
            settle(folder)?;
            let seconds = nginx.fetch("sample", &folder.join("curled")).await?;
            curled.0.push(Round { seconds, ..Round::default() });
        }
    }
    if let Some(nginx) = nginx {
        nginx.stop().await?;
    }
    provider.stop().await?;
    second.stop().await?;
    first.stop().await?;

    let size = bytes as f64;
    tell_sent(&sent, size, &limits, report);
    let stream = (machine.stream_bytes_per_s / MB, "one stream of bare iroh");
    tell("bare iroh-blobs", &bare, size, Some(stream), report);
    tell("bare iroh-blobs, until it is on disk", &bare_synced, size, None, report);
    let reference = (bare.rate(size) / MB, "bare iroh-blobs");
    let ours =
        [("a fetch in the background", &fetched, true), ("a GET of a blob on another node", &drained, false)];
    for (what, rounds, has_budget) in ours {
        tell(what, rounds, size, Some(reference), report);
        let share = |of: &str, other: &Rounds| {
            Figure::new(format!("{what}: rate relative to {of}"), rounds.share_of(other), "x").rate()
        };
        report.add(share("bare iroh-blobs", &bare));
        // A node reports a blob only when it is on disk, so the budget compares equal work.
        let share = share("bare iroh-blobs until it is on disk", &bare_synced);
        // A GET has no budget, because the reading client uses the same cores.
        report.add(if has_budget { share.budget_least(0.9) } else { share });
    }
    if curled.0.is_empty() {
        report.note("curl from nginx is not measured: nginx or curl is not installed");
    } else {
        tell("curl from nginx, to a file", &curled, size, None, report);
    }
    Ok(())
}

/// Measures one fetch of bare iroh-blobs into a new store, without and with the sync to disk that nodes wait for.
async fn bare_round(provider: &Bare, hash: &str, folder: &Path) -> Result<(Round, Round), Failed> {
    let fetcher = Bare::start(folder.to_owned()).await?;
    let ids = [provider.process_id(), fetcher.process_id()];
    let before = [Usage::of(ids[0])?, Usage::of(ids[1])?];
    let seconds = fetcher.fetch(hash, provider).await?;
    let [sender_cpu_s, receiver_cpu_s] =
        [Usage::of(ids[0])?.cpu_s_since(&before[0]), Usage::of(ids[1])?.cpu_s_since(&before[1])];
    let begun = Instant::now();
    settle(folder)?;
    let synced = seconds + begun.elapsed().as_secs_f64();
    fetcher.stop().await?;
    std::fs::remove_dir_all(folder)?;
    let fetched = Round { seconds, sender_cpu_s, receiver_cpu_s };
    Ok((fetched, Round { seconds: synced, ..Round::default() }))
}

fn tell_sent(sent: &Rounds, size: f64, limits: &Limits, report: &mut Report) {
    let limit = 1.0 / (1.0 / limits.write + 1.0 / limits.hash);
    report.add(
        Figure::new("POST of a blob, until it is on disk", sent.rate(size) / MB, "MB/s")
            .rate()
            .limit(limit / MB, "write to disk, BLAKE3"),
    );
    report.add(Figure::new(
        "POST of a blob: CPU of the node",
        sent.middle(|round| round.receiver_cpu_s) / size * 1e9,
        "s/GB",
    ));
    report.note(sent.words("MB/s in each round: POST", size));
}

fn tell(what: &str, rounds: &Rounds, size: f64, limit: Option<(f64, &'static str)>, report: &mut Report) {
    let mut figure = Figure::new(what, rounds.rate(size) / MB, "MB/s").rate();
    if let Some((limit, of)) = limit {
        figure = figure.limit(limit, of);
    }
    report.add(figure);
    let sides = [
        ("sender", rounds.middle(|round| round.sender_cpu_s)),
        ("receiver", rounds.middle(|round| round.receiver_cpu_s)),
    ];
    for (side, cpu_s) in sides.into_iter().filter(|(_, cpu_s)| *cpu_s > 0.0) {
        report.add(Figure::new(format!("{what}: CPU of the {side}"), cpu_s / size * 1e9, "s/GB"));
    }
    report.note(rounds.words(&format!("MB/s in each round: {what}"), size));
}
