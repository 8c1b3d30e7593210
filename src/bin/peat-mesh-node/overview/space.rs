//! The part of `status` that shows how full a node is.

use std::time::Duration;

use indicatif::{DecimalBytes, HumanDuration};
use serde_json::{Value, json};

use super::{list, text};
use crate::client::{ClientError, Format, PrintedTable, print};

/// Most collections in the table.
const COLLECTIONS_COUNT_MAX: usize = 20;

fn size(value: &Value, name: &str) -> String {
    DecimalBytes(value[name].as_u64().unwrap_or_default()).to_string()
}

/// Says how much of a resource is in use.
fn amounts(resource: &Value) -> String {
    if resource["unit"] != "bytes" {
        return format!("{} of {}", resource["bytes"], resource["bytes_max"]);
    }
    let used = format!("{} of {}", size(resource, "bytes"), size(resource, "bytes_max"));
    match resource["droppable_bytes"].as_u64() {
        Some(1..) => format!("{used}, of which {} can be dropped", size(resource, "droppable_bytes")),
        _ => used,
    }
}

/// Prints the answer of `/space`.
pub(super) fn print_all(space: &Value) -> Result<(), ClientError> {
    let mut table = PrintedTable::new(["collection", "documents", "size"], Format::Table);
    for one in list(space, "collections").take(COLLECTIONS_COUNT_MAX) {
        table.row([one["name"].clone(), one["documents"].clone(), json!(size(one, "bytes"))]);
    }
    let count = list(space, "collections").count();
    if count > 0 {
        print(b"\n")?;
        table.print()?;
    }
    let mut screen = String::new();
    if count > COLLECTIONS_COUNT_MAX {
        screen += &format!("These are the largest of {count} collections; --output json lists them all\n");
    }
    for (place, one) in list(space, "resources").enumerate() {
        let gap = if place == 0 { "\n" } else { "" };
        let full_in = one["full_in_secs"].as_u64().map(rounded_down);
        let full_in =
            full_in.map(|time| format!(", full in about {}", HumanDuration(time))).unwrap_or_default();
        screen += &format!("{gap}{}: {}{full_in}\n", text(one, "name"), amounts(one));
    }
    for warning in list(space, "resources").filter_map(|one| one["warning"].as_str()) {
        screen += &format!("\nRunning out of space: {warning}\n");
    }
    print(screen.as_bytes())
}

/// Rounds as the warning of the node does, so that one screen does not have two times.
fn rounded_down(secs: u64) -> Duration {
    match secs / 3_600 {
        0 => Duration::from_secs(secs),
        hours @ ..48 => Duration::from_hours(hours),
        hours => Duration::from_hours(hours - hours % 24),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn amounts_are_in_the_unit_of_their_resource() {
        let resources = [
            json!({"unit": "bytes", "bytes": 2_000, "bytes_max": 65_536}),
            json!({"unit": "inodes", "bytes": 2_000, "bytes_max": 65_536}),
            json!({"unit": "bytes", "bytes": 900, "bytes_max": 990, "droppable_bytes": 800}),
        ];
        assert_eq!(
            resources.each_ref().map(amounts),
            ["2.00 kB of 65.54 kB", "2000 of 65536", "900 B of 990 B, of which 800 B can be dropped"]
        );
    }

    #[test]
    fn time_until_full_is_that_of_the_warning() {
        let texts = [600, 82_576, 340_000].map(|secs| HumanDuration(rounded_down(secs)).to_string());
        assert_eq!(texts, ["10 minutes", "22 hours", "3 days"]);
    }
}
