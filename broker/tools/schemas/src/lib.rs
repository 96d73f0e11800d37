//! Decodes records with the schemas of a Confluent-compatible registry.

/// A client of a schema registry.
pub struct Registry;
