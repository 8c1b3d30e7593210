//! Groups the commands by task in the help of the program, because clap has only one heading for all of them.

use clap::Command;

/// The headings of the help, each with its commands. A command that is missing here is not listed.
const GROUPS: [(&str, &[&str]); 9] = [
    ("Set up and run", &["run", "dev", "demo", "secret", "identity", "relay", "relay-keys", "completion"]),
    ("Monitor", &["status", "console", "peers", "topology", "forget", "fleet", "device"]),
    (
        "Read and write data",
        &["get", "put", "patch", "move", "rm", "ls", "find", "watch", "conflict", "blob"],
    ),
    ("Exchange data with other systems", &["import", "export", "follow"]),
    ("Configure collections", &["apply", "collection", "index", "schema", "adopt"]),
    ("Control access", &["token", "rule", "invite", "revoke", "members"]),
    ("Run a fleet", &["group", "enroll", "approve"]),
    ("Back up and recover", &["backup", "restore", "drop-ahead", "repair"]),
    ("Erase data and free space", &["erase", "compact", "take"]),
];

/// The layout of clap, with the groups (`before-help`) in place of its list of commands.
const TEMPLATE: &str = "\
{about-with-newline}
{usage-heading} {usage}

{before-help}Options:
{options}{after-help}";

/// Returns each heading with its commands, without those whose Cargo feature is off.
pub(crate) fn groups(program: &Command) -> impl Iterator<Item = (&'static str, Vec<&Command>)> {
    GROUPS.into_iter().map(|(heading, names)| {
        (heading, names.iter().filter_map(|name| program.find_subcommand(name)).collect())
    })
}

/// Returns the program with a help that lists its commands in groups.
pub(crate) fn grouped(program: Command) -> Command {
    let width = program.get_subcommands().map(|command| command.get_name().len()).max().unwrap_or(0);
    let mut list = String::new();
    for (heading, commands) in groups(&program) {
        list += &format!("{heading}:\n");
        for command in commands {
            let about = command.get_about().unwrap_or_default();
            list += &format!("  {:width$}  {about}\n", command.get_name());
        }
        list.push('\n');
    }
    list += "Run `peat-mesh-node help COMMAND` to see a command's arguments and options.";
    program.before_help(list).help_template(TEMPLATE)
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory;

    use super::*;

    #[test]
    fn each_command_is_in_exactly_one_group() {
        let program = crate::Arguments::command();
        let mut commands = Vec::from_iter(program.get_subcommands().map(Command::get_name));
        let mut listed = GROUPS.map(|(_, names)| names).concat();
        listed.retain(|name| cfg!(feature = "relay") || *name != "relay");
        commands.sort_unstable();
        listed.sort_unstable();
        assert_eq!(listed, commands);
    }

    #[test]
    fn help_without_the_feature_of_a_command_lists_each_other_command_once() {
        let whole = crate::Arguments::command();
        for missing in whole.get_subcommands().map(Command::get_name) {
            let others = whole.get_subcommands().filter(|command| command.get_name() != missing);
            let help = grouped(Command::new("node").subcommands(others.cloned())).render_help().to_string();
            for name in whole.get_subcommands().map(Command::get_name) {
                let count = help.matches(&format!("\n  {name} ")).count();
                assert_eq!(count, usize::from(name != missing), "{name} in\n{help}");
            }
        }
    }
}
