//! Generates `docs/reference/commands.md` from the definitions of the commands, and tests that the page is current.

use clap::{Arg, Command, CommandFactory};

const PAGE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/docs/reference/commands.md");
const UPDATE: &str = "UPDATE_DOCS=1 cargo test --workspace --all-features --bins page_of_the_commands";
/// The page describes these options once, and not with each command.
const COMMON: [&str; 2] = ["node", "token"];
/// The help of `--output` begins like this where the introduction describes it. Other commands have an `--output` of their own.
const FORMAT_HELP: &str = "Output format";

const INTRODUCTION: &str = "\
`peat-mesh-node` runs a node, and is also the command-line client for a running node. This page
lists all its commands. To read the same text in your terminal, run `peat-mesh-node COMMAND --help`.

You configure the commands `run`, `relay`, `identity` and `relay-keys` with
[environment variables](configuration.md).

## Selecting the node

By default, a command talks to the node at `PEAT_BROKER_BIND` and `PEAT_BROKER_PORT`. If you haven't
set these variables, that is `http://127.0.0.1:8081`. Every command that talks to a node also
accepts these options:

| option | meaning |
|---|---|
| `--node URL` | the address of another node, as `http://host:port` or `https://host:port` |
| `--token TOKEN` | the token to log in with |

If the node is behind a [proxy](../guides/reverse-proxy.md), its address can include a path. If its
HTTPS certificate comes from a private certificate authority, set `SSL_CERT_FILE` to the file with
that authority's certificate.

Other programs on your machine can see a command's options, so it is safer to put the token into the
variable `PEAT_TOKEN`. On the node's own machine, you can set `PEAT_FORMATION_SECRET` instead of
using a token.

## Output and exit status

Commands print their results to standard output. Those that are shown with `[-o FORMAT]` below print
a `table` by default. For output that a program can parse, pass `-o json` or `-o ndjson`. The long
form of `-o` is `--output`.

Messages go to standard error. A command that can change something also reports there what it did,
in a line that begins with `peat-mesh-node: changed:` or `peat-mesh-node: nothing changed:`.

| status | meaning |
|---|---|
| 0 | the command succeeded, even if it changed nothing |
| 1 | the command failed, or `status` found that the node is not ready |
| 2 | the command line or a variable is invalid, in a command that talks to a node |
| 64 | the command line or a variable is invalid, in any other command |

If a command's standard output is closed early, for example by `| head`, the command stops with
status 1.
";

/// Returns help as Markdown for one cell of a table.
fn cell(help: &str) -> String {
    let mut is_code = false;
    let escape = |letter: char| {
        is_code ^= letter == '`';
        if letter == '|' || !is_code && "*<[$".contains(letter) {
            format!("\\{letter}")
        } else {
            letter.into()
        }
    };
    help.chars().map(escape).collect()
}

fn about(command: &Command) -> String {
    cell(&command.get_about().map(ToString::to_string).unwrap_or_default())
}

/// Returns an argument as the user writes it.
fn spelling(argument: &Arg) -> String {
    let value = argument.get_value_names().and_then(<[_]>::first).map_or("", |name| name.as_str());
    let Some(long) = argument.get_long() else {
        let has_several = argument.get_num_args().is_some_and(|count| count.max_values() > 1);
        return format!("{value}{}", if has_several { "..." } else { "" });
    };
    if argument.get_action().takes_values() { format!("--{long} {value}") } else { format!("--{long}") }
}

fn row(argument: &Arg) -> String {
    let help = argument.get_help().unwrap_or_else(|| panic!("{} has no help", argument.get_id())).to_string();
    // If clap doesn't know the default, the help ends with `[default: …]`.
    let (help, mut default) = match help.strip_suffix(']').and_then(|help| help.rsplit_once(" [default: ")) {
        Some((help, default)) => (help, cell(default)),
        None => (help.as_str(), String::new()),
    };
    let mut meaning = cell(help);
    if argument.get_action().takes_values() {
        if let [value] = argument.get_default_values() {
            default = format!("`{}`", value.to_string_lossy());
        }
        let values = argument.get_possible_values();
        if !values.iter().all(|value| help.contains(value.get_name())) {
            let names = Vec::from_iter(values.iter().map(|value| format!("`{}`", value.get_name())));
            meaning += &format!(": {}", names.join(", "));
        }
    }
    if argument.is_required_set() {
        default = "required".to_owned();
    }
    let short = argument.get_short().map(|short| format!("`-{short}`, ")).unwrap_or_default();
    format!("| {short}`{}` | {meaning} | {default} |\n", spelling(argument))
}

fn section(name: &str, command: &Command) -> String {
    let is_own = |argument: &&Arg| {
        !argument.is_hide_set()
            && argument.get_long().is_none_or(|long| long != "help" && !COMMON.contains(&long))
    };
    let mut arguments = Vec::from_iter(command.get_arguments().filter(is_own));
    let is_format =
        |argument: &&Arg| argument.get_help().is_some_and(|help| help.to_string().starts_with(FORMAT_HELP));
    let has_format = arguments.iter().any(is_format);
    arguments.retain(|argument| !is_format(argument));
    arguments.sort_by_key(|argument| !argument.is_positional());
    let mut usage = format!("peat-mesh-node {name}");
    for argument in &arguments {
        if argument.is_required_set() {
            usage += &format!(" {}", spelling(argument));
        } else if argument.is_positional() {
            usage += &format!(" [{}]", spelling(argument));
        }
    }
    if has_format {
        usage += " [-o FORMAT]";
    }
    if arguments.iter().any(|argument| !argument.is_positional() && !argument.is_required_set()) {
        usage += " [OPTIONS]";
    }
    let mut text = format!("\n### {name}\n\n`{usage}`\n\n{}.\n", about(command));
    if !arguments.is_empty() {
        text += "\n| argument | meaning | default |\n|---|---|---|\n";
        text.extend(arguments.into_iter().map(row));
    }
    text
}

/// Returns the commands that do something, with their whole names.
fn leaves<'a>(prefix: &str, commands: Vec<&'a Command>) -> Vec<(String, &'a Command)> {
    let below = |command: &'a Command| match format!("{prefix}{}", command.get_name()) {
        name if command.has_subcommands() => {
            let others = leaves(&format!("{name} "), command.get_subcommands().collect());
            (!command.is_subcommand_required_set())
                .then_some((name, command))
                .into_iter()
                .chain(others)
                .collect()
        }
        name => vec![(name, command)],
    };
    commands.into_iter().filter(|command| command.get_name() != "help").flat_map(below).collect()
}

fn page() -> String {
    let mut program = crate::Arguments::command();
    program.build();
    let mut page = format!("# Commands\n\n<!-- Generated. To update: {UPDATE} -->\n\n{INTRODUCTION}");
    page += "\n## All commands\n\n| task | commands |\n|---|---|\n";
    for (heading, commands) in crate::help::groups(&program) {
        let link = |(name, _): (String, _)| format!("[`{name}`](#{})", name.replace(' ', "-"));
        let links = Vec::from_iter(leaves("", commands).into_iter().map(link));
        page += &format!("| {heading} | {} |\n", links.join(", "));
    }
    page += "\n## Arguments and options\n";
    let commands = leaves("", program.get_subcommands().collect());
    page.extend(commands.iter().map(|(name, command)| section(name, command)));
    page
}

#[test]
fn page_of_the_commands_is_current() {
    if std::env::var_os("UPDATE_DOCS").is_some() {
        std::fs::write(PAGE, page()).unwrap();
    }
    let is_current = std::fs::read_to_string(PAGE).is_ok_and(|stored| stored == page());
    assert!(is_current, "docs/reference/commands.md is stale; generate it again with: {UPDATE}");
}
