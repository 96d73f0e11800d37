//! The error codes of Kafka 4.4 that `kafka_protocol::ResponseError` lacks.

/// UnregisterController names a controller that is not registered.
pub const CONTROLLER_ID_NOT_REGISTERED: i16 = 136;
