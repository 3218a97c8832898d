//! Tests that a panic of sled on a damaged file is returned as an error, and that the process's
//! panic hook can recognise it. The hook belongs to the whole process, so this test has a binary of
//! its own.

#![allow(clippy::unwrap_used, reason = "a test may panic")]
#![allow(clippy::disallowed_methods, reason = "this test acts as a program")]

use std::panic;
use std::sync::mpsc;

use leasehold_metastorage::store::StoreError;
use leasehold_stores::sled::{SledOptions, SledStore, is_catching_panic};
use leasehold_test_util::database::make_sled_panic;

#[test]
fn panic_of_sled_is_damage_and_reaches_the_hook_of_the_program() {
    let (sender, panics) = mpsc::channel();
    panic::set_hook(Box::new(move |panic| {
        let file = panic.location().map(|location| location.file().to_owned());
        let _ = sender.send((file, is_catching_panic()));
    }));
    let directory = tempfile::tempdir().unwrap();
    drop(SledStore::open(directory.path(), SledOptions::create_if_missing()).unwrap());
    make_sled_panic(directory.path());
    let options = SledOptions {
        lock_timeout: std::time::Duration::from_secs(20),
        ..SledOptions::default()
    };
    let result = SledStore::open(directory.path(), options);
    // Restore the default hook, so that a failed assertion below is printed.
    drop(panic::take_hook());

    let error = result.unwrap_err();
    assert!(matches!(error, StoreError::Damaged(_)), "{error}");
    assert!(
        error.to_string().contains("sled failed to read its files"),
        "{error}"
    );
    let (file, was_catching) = panics.try_recv().unwrap();
    assert!(file.unwrap().contains("sled-0.34"));
    assert!(was_catching);
}
