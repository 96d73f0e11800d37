//! One broker with real streams and a real quorum, on a simulated disk and two simulated stores.

mod broker;
mod change;
mod full_store;
mod kept;
mod restore;
mod verify;
mod writers;

/// Asserts that an operation failed with a message that contains `text`.
#[track_caller]
fn assert_fails<T>(result: crate::error::Result<T>, text: &str) {
    let Err(error) = result else { panic!("expected an error with '{text}'") };
    assert!(error.to_string().contains(text), "{error}");
}
