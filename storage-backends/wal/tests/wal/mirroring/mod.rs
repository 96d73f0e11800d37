//! Tests of mirroring: acknowledged records are on enough disks, and any sufficient set of copies recovers
//! them.

mod cluster;
mod connection;
mod histories;
mod read_back;
mod reservations;
mod reserve;
mod rolls;
mod salvage;
