//! Messages for people, on standard error. Results go to standard output with [`crate::client::print`].
//!
//! `println!` and `eprintln!` panic on a closed pipe, so a lint keeps them out of this program. A message that cannot be
//! written is dropped, and the command continues.

use std::fmt;
use std::io::{self, Write as _};

/// Prints a line as it is.
macro_rules! note {
    ($($text:tt)*) => { $crate::terminal::write_line("", format_args!($($text)*)) };
}

/// Prints a line after the name of the program.
macro_rules! say {
    ($($text:tt)*) => { $crate::terminal::write_line("peat-mesh-node: ", format_args!($($text)*)) };
}

/// Reports what a command has changed. Call it before the result is printed, which fails on a closed pipe.
macro_rules! changed {
    ($($text:tt)*) => { say!("changed: {}", format_args!($($text)*)) };
}

/// Reports why a command that can change something has not.
macro_rules! unchanged {
    ($($text:tt)*) => { say!("nothing changed: {}", format_args!($($text)*)) };
}

/// Writes a line in one piece. Names from the node cannot send control characters to the terminal.
pub(crate) fn write_line(prefix: &str, text: fmt::Arguments<'_>) {
    let line = format!("{prefix}{text}\n").replace(|c: char| c.is_control() && c != '\n', " ");
    let _ = io::stderr().write_all(line.as_bytes());
}

/// Returns a number with its noun: "1 document", "2 documents".
pub(crate) fn counted(count: u64, noun: &str) -> String {
    format!("{count} {noun}{}", if count == 1 { "" } else { "s" })
}
