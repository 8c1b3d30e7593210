//! Changes a file of an older format to the current one.
//!
//! The table `meta_v1` has the number of the last migration. Each migration is one transaction together with its number, so
//! an interrupted migration starts again. A new file has no tables, and format 0.

pub(super) mod format_2;

use ::redb::{Database, Error, ReadableDatabase, ReadableTable, TableError, WriteTransaction};

use super::tables::{
    CHANGES, CHUNKS, COLLECTIONS, DOCUMENTS, INDEX_CHANGES, INDEX_ROWS, INDEXES, JSON, META,
};

const FORMAT_KEY: &str = "format";
const STORE_KEY: &str = "store";

/// The format of a new store.
pub(super) const FORMAT: u32 = 5;
/// The format of a store from its first collection without history on.
pub(super) const FORMAT_ROWS: u32 = 6;
/// The format of a store from its first marker on.
pub(super) const FORMAT_MARKERS: u32 = 7;
/// The oldest format that this program can change to the current one.
pub(super) const FORMAT_MIN: u32 = 5;

struct Migration {
    to: u32,
    what: &'static str,
    run: fn(&WriteTransaction) -> Result<(), Error>,
}

const MIGRATIONS: &[Migration] = &[Migration { to: 5, what: "create the tables", run: create }];

const _: () = assert!(MIGRATIONS[MIGRATIONS.len() - 1].to == FORMAT);

/// Runs the migrations that the file lacks.
pub(super) fn run(database: &Database) -> Result<(), Error> {
    let found = format(database)?.unwrap_or_default();
    for migration in MIGRATIONS.iter().filter(|migration| migration.to > found) {
        let transaction = database.begin_write()?;
        (migration.run)(&transaction)?;
        set_format(&transaction, migration.to)?;
        transaction.commit()?;
        tracing::info!(format = migration.to, "store: {}", migration.what);
    }
    Ok(())
}

/// Returns the format of a file; `None` if another program created the file.
pub(super) fn format(database: &Database) -> Result<Option<u32>, Error> {
    let transaction = database.begin_read()?;
    let meta = match transaction.open_table(META) {
        Ok(meta) => meta,
        Err(TableError::TableDoesNotExist(_)) => return Ok(None),
        Err(error) => return Err(error.into()),
    };
    let Some(value) = meta.get(FORMAT_KEY)? else {
        return Ok(None);
    };
    let bytes = <[u8; 4]>::try_from(value.value())
        .map_err(|_| Error::Corrupted("table meta_v1, key \"format\" is not a number".to_owned()))?;
    Ok(Some(u32::from_le_bytes(bytes)))
}

/// Reads every table, so that opening fails if one is missing.
pub(super) fn check_tables(database: &Database) -> Result<(), Error> {
    let transaction = database.begin_read()?;
    for table in [DOCUMENTS, JSON] {
        transaction.open_table(table)?.last()?;
    }
    transaction.open_table(CHUNKS)?.last()?;
    transaction.open_table(CHANGES)?.last()?;
    transaction.open_table(COLLECTIONS)?.last()?;
    transaction.open_table(INDEX_ROWS)?.last()?;
    transaction.open_table(INDEX_CHANGES)?.last()?;
    transaction.open_table(INDEXES)?.last()?;
    Ok(())
}

fn create(transaction: &WriteTransaction) -> Result<(), Error> {
    transaction.open_table(DOCUMENTS)?;
    transaction.open_table(JSON)?;
    transaction.open_table(CHUNKS)?;
    transaction.open_table(CHANGES)?;
    transaction.open_table(COLLECTIONS)?;
    transaction.open_table(INDEX_ROWS)?;
    transaction.open_table(INDEX_CHANGES)?;
    transaction.open_table(INDEXES)?;
    number_store(transaction)
}

fn number_store(transaction: &WriteTransaction) -> Result<(), Error> {
    set_number(transaction, STORE_KEY, rand::random())
}

fn set_number(transaction: &WriteTransaction, key: &str, number: u64) -> Result<(), Error> {
    transaction.open_table(META)?.insert(key, number.to_le_bytes().as_slice())?;
    Ok(())
}

fn number(database: &Database, key: &str) -> Result<Option<u64>, Error> {
    let meta = database.begin_read()?.open_table(META)?;
    let Some(value) = meta.get(key)? else { return Ok(None) };
    let bytes = <[u8; 8]>::try_from(value.value())
        .map_err(|_| Error::Corrupted(format!("table meta_v1, key {key:?} is not a number")))?;
    Ok(Some(u64::from_le_bytes(bytes)))
}

/// Gives the store a new number, so that no earlier log belongs to it.
pub(super) fn number_store_anew(database: &Database) -> Result<(), Error> {
    let transaction = database.begin_write()?;
    number_store(&transaction)?;
    transaction.commit()?;
    Ok(())
}

/// Returns the random number of the store, which its log repeats.
pub(super) fn store_number(database: &Database) -> Result<u64, Error> {
    let missing = || Error::Corrupted(format!("table meta_v1, key {STORE_KEY:?} is missing"));
    number(database, STORE_KEY)?.ok_or_else(missing)
}

/// Writes the number of the format.
pub(super) fn set_format(transaction: &WriteTransaction, format: u32) -> Result<(), Error> {
    transaction.open_table(META)?.insert(FORMAT_KEY, format.to_le_bytes().as_slice())?;
    Ok(())
}
