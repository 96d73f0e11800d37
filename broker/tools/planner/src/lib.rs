//! Sizes a cluster for a load.
