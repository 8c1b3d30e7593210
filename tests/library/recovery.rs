//! A store with a corrupt file shows everything that was committed, or does not open.

use std::fs;
use std::path::Path;

use peat_mesh::internals::store::RedbStore;
use peat_mesh_core::store::Store;
use peat_mesh_sim::fuzz;

fn open(folder: &Path) -> Result<Box<dyn Store>, String> {
    match RedbStore::open(folder) {
        Ok(store) => Ok(Box::new(store)),
        Err(error) => Err(error.to_string()),
    }
}

#[test]
#[ignore = "extended: many cases"]
fn corrupt_file_shows_every_commit_or_is_refused() {
    let folder = tempfile::tempdir().unwrap();
    for image in 0..6u8 {
        for file in 0..2u8 {
            // Positions all over the file. The step shares no factor with the page size.
            for number in 0..40u32 {
                let at = (number * 20_011 + 7).to_le_bytes();
                fuzz::recovery(&[&[image, file, 5], &at[..], &[number as u8]].concat(), folder.path(), &open);
            }
        }
    }
}

#[test]
fn inputs_of_the_fuzz_corpus_pass() {
    let folder = tempfile::tempdir().unwrap();
    let corpus = Path::new(env!("CARGO_MANIFEST_DIR")).join("fuzz/corpus/recovery");
    let mut count = 0;
    for entry in fs::read_dir(corpus).unwrap() {
        fuzz::recovery(&fs::read(entry.unwrap().path()).unwrap(), folder.path(), &open);
        count += 1;
    }
    assert!(count > 0);
}
