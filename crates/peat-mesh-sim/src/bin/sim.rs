//! Runs simulated scenarios from seeds. `docs/internals/testing.md` explains how to use it.

use std::process::ExitCode;
use std::str::FromStr;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, PoisonError};
use std::time::Instant;

use peat_mesh_history::{self as history, History};
use peat_mesh_sim::{Kind, Profile, Run, Tally};

/// The allocator of the node. That of the system takes a tenth of a run.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// A large draw takes hours, so it reports its progress after this many seeds.
const PROGRESS_EVERY_SEEDS: u64 = 500;

const USAGE: &str = "\
usage: sim [--seeds COUNT] [--from SEED] [--threads COUNT]   play many seeds, and print a summary
       sim --seed SEED [--history FILE]                      play one seed, and print its trace
       sim --seed SEED --shrink                              reduce a failure to a short test
       sim check FILE                                        check a saved history

  --profile ordinary|hostile   the faults that real fleets see (the default), or all faults
  --only KIND                  play only history, rows, purges, lifecycle, unsent or fleet";

#[derive(Debug)]
struct Options {
    profile: Profile,
    kinds: Vec<Kind>,
    from: u64,
    seeds_count: u64,
    threads_count: usize,
    seed: Option<u64>,
    shrinks: bool,
    history_file: Option<String>,
}

fn main() -> ExitCode {
    let arguments = Vec::from_iter(std::env::args().skip(1));
    let has_passed = match &arguments[..] {
        [command, file] if command == "check" => check(file),
        _ => Options::parse(&arguments).and_then(|options| match options.seed {
            Some(seed) if options.shrinks => shrink(&options, seed),
            Some(seed) => show(&options, seed),
            None => Ok(play_all(&options)),
        }),
    };
    match has_passed.inspect_err(|error| eprintln!("{error}")) {
        Ok(true) => ExitCode::SUCCESS,
        _ => ExitCode::FAILURE,
    }
}

fn number<T: FromStr>(text: &str) -> Result<T, String> {
    text.parse().map_err(|_| format!("{text} is not a number"))
}

impl Options {
    fn parse(arguments: &[String]) -> Result<Self, String> {
        let mut options = Self {
            profile: Profile::Ordinary,
            kinds: Kind::ALL.to_vec(),
            from: 0,
            seeds_count: 100,
            threads_count: std::thread::available_parallelism().map_or(1, usize::from),
            seed: None,
            shrinks: false,
            history_file: None,
        };
        let mut arguments = arguments.iter().map(String::as_str);
        while let Some(name) = arguments.next() {
            let mut value = || arguments.next().ok_or_else(|| format!("{name} needs a value\n{USAGE}"));
            match name {
                "--profile" => options.profile = value()?.parse()?,
                "--rough" => options.profile = Profile::Hostile,
                "--only" => options.kinds = vec![value()?.parse()?],
                "--from" => options.from = number(value()?)?,
                "--seeds" => options.seeds_count = number(value()?)?,
                "--threads" => options.threads_count = number::<std::num::NonZeroUsize>(value()?)?.get(),
                "--seed" => options.seed = Some(number(value()?)?),
                "--shrink" => options.shrinks = true,
                "--history" => options.history_file = Some(value()?.to_owned()),
                _ => return Err(USAGE.to_owned()),
            }
        }
        if options.seed.is_none() && (options.shrinks || options.history_file.is_some()) {
            return Err(format!("--shrink and --history need --seed\n{USAGE}"));
        }
        Ok(options)
    }

    fn runs(&self, seed: u64) -> impl Iterator<Item = Run> {
        self.kinds.iter().map(move |kind| Run::new(*kind, self.profile, seed))
    }
}

/// Checks the history in a file.
fn check(file: &str) -> Result<bool, String> {
    let text = std::fs::read_to_string(file).map_err(|error| error.to_string());
    let history = text.and_then(|text| History::parse(&text));
    let checked = history::check(&history.map_err(|error| format!("cannot check {file}: {error}"))?);
    match &checked {
        Ok(summary) => println!("{file} conforms to the consistency model: {summary:#?}"),
        Err(violations) => {
            violations.iter().for_each(|violation| println!("{violation}"));
            println!("{file} has {} violations of the model in docs/consistency.md", violations.len());
        }
    }
    Ok(checked.is_ok())
}

/// Plays one seed with its trace, up to the first kind of run that fails.
fn show(options: &Options, seed: u64) -> Result<bool, String> {
    for run in options.runs(seed) {
        let outcome = run.clone().printing().play();
        if let Some((file, history)) = options.history_file.as_ref().zip(outcome.history) {
            std::fs::write(file, history.to_string())
                .map_err(|error| format!("cannot write the history to {file}: {error}"))?;
        }
        if let Err(violation) = outcome.result {
            println!("{} failed: {violation}", run.kind.name());
            return Ok(false);
        }
        println!("{} passed, with the excuses {:?}", run.kind.name(), outcome.excuses);
    }
    Ok(true)
}

/// Prints the first failure of a seed as a short test, and the trace of that test to standard error.
fn shrink(options: &Options, seed: u64) -> Result<bool, String> {
    let shrunk = options.runs(seed).find_map(|run| run.shrink());
    let shrunk = shrunk.ok_or_else(|| format!("seed {seed} passes, so there is nothing to shrink"))?;
    let outcome = shrunk.clone().printing().play();
    println!("{}", shrunk.as_test(&outcome));
    Ok(true)
}

fn play_all(options: &Options) -> bool {
    let (started, next, tally) = (Instant::now(), AtomicU64::new(0), Mutex::new(Tally::default()));
    let program = std::env::args().next().unwrap_or_else(|| "sim".to_owned());
    let play = |run: Run| {
        let started = Instant::now();
        let outcome = run.play();
        if let Err(violation) = &outcome.result {
            let (seed, profile, kind) = (run.seed, run.profile.name(), run.kind.name());
            println!(
                "SEED={seed} failed in {kind}: {violation}\n\
                 shrink it with: {program} --profile {profile} --only {kind} --seed {seed} --shrink\n"
            );
        }
        tally.lock().unwrap_or_else(PoisonError::into_inner).add(&run, outcome, started.elapsed());
    };
    std::thread::scope(|scope| {
        for _ in 0..options.threads_count {
            scope.spawn(|| {
                let numbers = std::iter::repeat_with(|| next.fetch_add(1, Ordering::Relaxed));
                let numbers = numbers.take_while(|number| *number < options.seeds_count).inspect(|number| {
                    if *number > 0 && number.is_multiple_of(PROGRESS_EVERY_SEEDS) {
                        eprintln!("{number} seeds after {} s", started.elapsed().as_secs());
                    }
                });
                numbers.flat_map(|number| options.runs(options.from.wrapping_add(number))).for_each(play);
            });
        }
    });
    let tally = tally.into_inner().unwrap_or_else(PoisonError::into_inner);
    print!("{} seeds from {}: {tally}", options.profile.name(), options.from);
    println!("wall time: {:.0} s on {} threads", started.elapsed().as_secs_f64(), options.threads_count);
    tally.has_passed()
}
