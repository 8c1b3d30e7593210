//! The file `fleet-log`: the reports and marks that have changed since `fleet` and `fleet-marks` were written.
//!
//! ```text
//! entry: size of the reports: u32, size of the marks: u32, CRC-32 of both: u32, reports as frames, marks as in `fleet-marks`
//! ```
//!
//! The log is not synced, to spare the disk. A killed process loses nothing by that, and a power cut only the last entries.

use std::io::{self, Write as _};
use std::path::Path;

use crate::files::private;

pub(super) const FILE: &str = "fleet-log";

/// Appends an entry. Returns its size in bytes.
pub(super) fn append(folder: &Path, reports: &[u8], marks: &[u8]) -> io::Result<usize> {
    let size = |part: &[u8]| u32::try_from(part.len()).map(u32::to_be_bytes).map_err(io::Error::other);
    let body = [reports, marks].concat();
    let entry = [&size(reports)?[..], &size(marks)?, &crc32fast::hash(&body).to_be_bytes(), &body].concat();
    private::create_file().append(true).open(folder.join(FILE))?.write_all(&entry)?;
    Ok(entry.len())
}

/// Returns the reports and the marks of each entry, up to the first damaged one.
pub(super) fn entries(mut log: &[u8]) -> impl Iterator<Item = (&[u8], &[u8])> {
    std::iter::from_fn(move || {
        let mut number = || Some(u32::from_be_bytes(log.split_off(..4)?.try_into().ok()?));
        let (reports_bytes, marks_bytes, checksum) = (number()? as usize, number()? as usize, number()?);
        let body = log.split_off(..reports_bytes.checked_add(marks_bytes)?)?;
        (crc32fast::hash(body) == checksum).then(|| body.split_at(reports_bytes))
    })
}
