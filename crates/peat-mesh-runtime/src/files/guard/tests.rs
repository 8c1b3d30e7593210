use std::os::unix::fs::{FileExt, symlink};
use std::time::SystemTime;

use tempfile::TempDir;

use super::*;
use crate::files::private;

/// Returns a guard of `data`, which holds `data/store/file`.
fn guarded() -> (TempDir, Arc<FolderGuard>, PathBuf) {
    let top = tempfile::tempdir().unwrap();
    let path = top.path().join("data/store/file");
    fs::create_dir_all(path.parent().unwrap()).unwrap();
    fs::write(&path, "ours").unwrap();
    // A coarse clock would give a later write the same time.
    File::open(&path).unwrap().set_modified(SystemTime::UNIX_EPOCH).unwrap();
    let guard = FolderGuard::new(&top.path().join("data"));
    guard.hold(&path).unwrap().expect(0, b"ours");
    (top, guard, path)
}

#[test]
fn loss_names_the_outermost_folder_and_outlasts_its_return() {
    let (top, guard, path) = guarded();
    fs::rename(guard.folder(), top.path().join("away")).unwrap();
    let message = guard.check().unwrap_err().to_string();
    assert!(message.starts_with(&format!("{} was deleted or moved", guard.folder().display())), "{message}");
    fs::rename(top.path().join("away"), guard.folder()).unwrap();
    assert!(guard.check().is_err());

    let small = path.with_file_name("small");
    assert!(private::replace_file(&small, |file| file.write_all(b"new")).is_err());
    assert!(private::create_folder(&small).is_err() && private::remove_file(&path).is_err());
    assert!(guard.replace(&path, &small).is_err());
    assert_eq!(fs::read_dir(path.parent().unwrap()).unwrap().count(), 1);

    let _next_node = FolderGuard::new(guard.folder());
    private::replace_file(&small, |file| file.write_all(b"new")).unwrap();
}

#[test]
fn links_copies_new_times_and_own_replacements_are_no_loss() {
    let (top, guard, path) = guarded();
    fs::hard_link(&path, top.path().join("link")).unwrap();
    fs::copy(&path, top.path().join("copy")).unwrap();
    File::open(&path).unwrap().set_modified(SystemTime::now()).unwrap();
    guard.check().unwrap();
    fs::write(path.with_extension("new"), "smaller").unwrap();
    guard.replace(&path.with_extension("new"), &path).unwrap();
    guard.check().unwrap();

    fs::rename(top.path().join("link"), &path).unwrap();
    assert_eq!(guard.check().unwrap_err().fate, FileFate::Replaced);
}

#[test]
fn link_that_points_to_another_folder_is_a_loss() {
    let (top, _, _) = guarded();
    let link = top.path().join("current");
    symlink("data", &link).unwrap();
    let guard = FolderGuard::new(&link);
    guard.hold(&link.join("store/file")).unwrap();
    guard.check().unwrap();
    fs::create_dir(top.path().join("other")).unwrap();
    fs::remove_file(&link).unwrap();
    symlink("other", &link).unwrap();
    let loss = guard.check().unwrap_err();
    assert_eq!((loss.path, loss.fate), (link, FileFate::Replaced));
}

#[test]
fn other_content_in_the_same_file_is_a_loss_unless_the_node_is_writing() {
    let (_top, guard, path) = guarded();
    let held = guard.hold(&path).unwrap();
    held.expect_anything();
    let file = File::options().write(true).open(&path).unwrap();
    file.write_all_at(b"next", 0).unwrap();
    guard.check().unwrap();
    file.set_modified(SystemTime::UNIX_EPOCH).unwrap();
    held.expect(0, b"next");
    fs::write(&path, "copy").unwrap();
    assert_eq!(guard.check().unwrap_err().fate, FileFate::Overwritten);
}

#[test]
fn content_decides_where_numbers_are_unreliable() {
    let (top, _, path) = guarded();
    let mut held = HeldFile::open(&path).unwrap();
    held.has_reliable_number = false;
    held.expect(0, b"ours");
    fs::copy(&path, top.path().join("same")).unwrap();
    fs::rename(top.path().join("same"), &path).unwrap();
    assert_eq!(held.fate(), None, "the same file can appear with a new number");
    held.expect(0, b"next");
    assert_eq!(held.fate(), Some(FileFate::Replaced), "a write has not reached the path");
}
