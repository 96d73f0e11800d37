//! A log and its mirrors: whatever is acknowledged is on enough disks, and any enough of them give it back.

mod cluster;
mod histories;
mod link;
mod read_back;
mod rolls;
