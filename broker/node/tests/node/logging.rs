//! A node whose log cannot be written.

use crate::fixture::{Process, configure, free_address, serve_after};

/// The log's disk may be full. That must not end the tasks that log.
#[tokio::test]
async fn a_node_serves_though_its_log_cannot_be_written() {
    let (dir, http) = (tempfile::tempdir().expect("a directory"), free_address());
    let config =
        configure(dir.path(), &format!("listeners=PLAINTEXT://{}\nhttp.listen={http}", free_address()));
    Process::spawn(serve_after("test -c /dev/full && exec >/dev/full 2>&1").arg(config))
        .until_ready(&http)
        .await;
}
