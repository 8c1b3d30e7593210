//! Checks that the name of an output file promises no other format than the one that a command writes.

use std::path::Path;

/// Formats with the endings that stand for them.
///
/// Endings that people use for all kinds of files, such as `json`, `txt`, `db`, `bak` and `dump`, promise nothing.
const FORMATS: [(&str, &[&str]); 21] = [
    (NDJSON, &["ndjson", "jsonl"]),
    (TAR, &["tar"]),
    ("CSV", &["csv"]),
    ("tab-separated values", &["tsv", "tab"]),
    ("a spreadsheet", &["xlsx", "xlsm", "xlsb", "xls", "ods", "fods", "numbers"]),
    ("GeoJSON", &["geojson", "geojsonl", "geojsons", "topojson"]),
    ("a format for maps", &["kml", "kmz", "gpx", "gpkg", "shp"]),
    ("YAML", &["yaml", "yml"]),
    ("TOML", &["toml"]),
    ("INI", &["ini"]),
    ("XML", &["xml"]),
    ("HTML", &["html", "htm"]),
    ("Markdown", &["md", "markdown"]),
    ("SQL", &["sql"]),
    ("a database", &["sqlite", "sqlite3", "duckdb", "mdb", "accdb", "dbf"]),
    ("a binary format for data", &["parquet", "avro", "orc", "arrow", "feather", "bson", "cbor", "msgpack"]),
    ("an office document", &["pdf", "docx", "doc", "odt", "rtf"]),
    ("an image", &["png", "jpg", "jpeg", "gif", "svg", "webp"]),
    ("a compressed archive", &["zip", "7z", "rar", "tgz", "tbz", "tbz2", "txz", "tzst"]),
    ("a compressed file", &["gz", "gzip", "bz2", "xz", "zst", "zstd", "lz4", "lz", "lzma"]),
    ("an encrypted file", &["age", "gpg", "pgp"]),
];
pub(crate) const NDJSON: &str = "NDJSON";
pub(crate) const TAR: &str = "a tar archive";

/// Returns the mistake if the name of `file` promises another format than `written`. `remedy` ends the message.
pub(crate) fn check(file: &Path, written: &str, remedy: &str) -> Result<(), String> {
    let ending = file.extension().unwrap_or_default().to_string_lossy().to_lowercase();
    match FORMATS.iter().find(|(_, endings)| endings.contains(&ending.as_str())) {
        Some((promised, _)) if *promised != written => Err(format!(
            "the name {} promises {promised}, but the file would be {written}; {remedy}",
            file.display()
        )),
        _ => Ok(()),
    }
}
