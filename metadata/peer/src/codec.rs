//! The encodings of requests and responses.
//!
//! Nodes of different releases exchange these bytes, so an encoding never changes.

use std::marker::PhantomData;

use bytes::{Buf as _, Bytes};
use serde::Serialize;
use serde::de::DeserializeOwned;

const ALWAYS_ENCODES: &str = "messages of numbers, strings and bytes always encode";

/// The name of a [`Codec`] in the [table of channels](crate::channels).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Encoding {
    /// See [`Empty`].
    Empty,
    /// See [`Raw`].
    Raw,
    /// See [`Json`].
    Json,
    /// See [`JsonOrEmpty`].
    JsonOrEmpty,
    /// See [`PackedMap`].
    PackedMap,
    /// See [`PackedArray`].
    PackedArray,
    /// See [`Framed`].
    Framed,
}

/// A message type together with its encoding.
pub trait Codec: 'static {
    /// The decoded message.
    type Message;
    /// The name of the encoding.
    const ENCODING: Encoding;

    /// Encodes a message.
    fn encode(message: &Self::Message) -> Bytes;

    /// Decodes a message.
    ///
    /// # Errors
    /// The reason why the bytes are not a valid message.
    fn decode(bytes: Bytes) -> Result<Self::Message, String>;
}

/// No content. The receiver ignores any bytes, so that a later release can add some.
#[derive(Debug)]
pub struct Empty;

impl Codec for Empty {
    type Message = ();
    const ENCODING: Encoding = Encoding::Empty;

    fn encode((): &()) -> Bytes {
        Bytes::new()
    }

    fn decode(_: Bytes) -> Result<(), String> {
        Ok(())
    }
}

/// Bytes in a format of the channel's own. They are not copied.
#[derive(Debug)]
pub struct Raw;

impl Codec for Raw {
    type Message = Bytes;
    const ENCODING: Encoding = Encoding::Raw;

    fn encode(message: &Bytes) -> Bytes {
        message.clone()
    }

    fn decode(bytes: Bytes) -> Result<Bytes, String> {
        Ok(bytes)
    }
}

macro_rules! serde_codec {
    ($(#[$doc:meta])* $name:ident, $encode:path, $decode:path) => {
        $(#[$doc])*
        #[derive(Debug)]
        pub struct $name<T>(PhantomData<T>);

        impl<T: Serialize + DeserializeOwned + 'static> Codec for $name<T> {
            type Message = T;
            const ENCODING: Encoding = Encoding::$name;

            fn encode(message: &T) -> Bytes {
                $encode(message).expect(ALWAYS_ENCODES).into()
            }

            fn decode(bytes: Bytes) -> Result<T, String> {
                $decode(&bytes).map_err(|error| error.to_string())
            }
        }
    };
}

serde_codec! {
    /// JSON.
    Json, serde_json::to_vec, serde_json::from_slice
}
serde_codec! {
    /// MessagePack, with structs as maps from field names to values.
    PackedMap, rmp_serde::to_vec_named, rmp_serde::from_slice
}
serde_codec! {
    /// MessagePack, with structs as arrays. A later release can add fields only on a new channel.
    PackedArray, rmp_serde::to_vec, rmp_serde::from_slice
}

/// JSON, or no bytes for `None`. An empty request [tests whether a node knows the channel](crate::channels).
#[derive(Debug)]
pub struct JsonOrEmpty<T>(PhantomData<T>);

impl<T: Serialize + DeserializeOwned + 'static> Codec for JsonOrEmpty<T> {
    type Message = Option<T>;
    const ENCODING: Encoding = Encoding::JsonOrEmpty;

    fn encode(message: &Option<T>) -> Bytes {
        message.as_ref().map_or_else(Bytes::new, Json::<T>::encode)
    }

    fn decode(bytes: Bytes) -> Result<Option<T>, String> {
        if bytes.is_empty() { Ok(None) } else { Json::<T>::decode(bytes).map(Some) }
    }
}

/// The format of [`encode_framed`], without a body.
#[derive(Debug)]
pub struct Framed<T>(PhantomData<T>);

impl<T: Serialize + DeserializeOwned + 'static> Codec for Framed<T> {
    type Message = T;
    const ENCODING: Encoding = Encoding::Framed;

    fn encode(message: &T) -> Bytes {
        encode_framed(message, &Bytes::new())
    }

    fn decode(bytes: Bytes) -> Result<T, String> {
        Ok(decode_framed(bytes)?.0)
    }
}

/// Encodes the length of `head` as a big-endian `u32`, then `head` as a [`PackedMap`], then `body` unchanged.
pub fn encode_framed(head: &impl Serialize, body: &Bytes) -> Bytes {
    let mut bytes = vec![0; 4];
    rmp_serde::encode::write_named(&mut bytes, head).expect(ALWAYS_ENCODES);
    append_body(bytes, body)
}

fn append_body(mut bytes: Vec<u8>, body: &[u8]) -> Bytes {
    let length = u32::try_from(bytes.len() - 4).expect("a head is far smaller than a payload may be");
    bytes[..4].copy_from_slice(&length.to_be_bytes());
    bytes.extend_from_slice(body);
    bytes.into()
}

/// The inverse of [`encode_framed`]. The body is not copied.
///
/// # Errors
/// The reason why the bytes are not a valid message.
pub fn decode_framed<T: DeserializeOwned>(mut bytes: Bytes) -> Result<(T, Bytes), String> {
    let head = take_head(&mut bytes)?;
    let head =
        rmp_serde::from_slice(&head).map_err(|error| format!("could not decode a message: {error}"))?;
    Ok((head, bytes))
}

fn take_head(bytes: &mut Bytes) -> Result<Bytes, String> {
    if bytes.len() < 4 {
        return Err(format!("a message of {} bytes is too short", bytes.len()));
    }
    let length = bytes.get_u32() as usize;
    if length > bytes.len() {
        return Err(format!("invalid header length {length} in a message of {} bytes", bytes.len()));
    }
    Ok(bytes.split_to(length))
}

#[cfg(test)]
mod tests {
    use std::fmt::Debug;

    use super::*;

    #[derive(Debug, PartialEq, Serialize, serde::Deserialize)]
    struct Sample {
        id: u8,
    }

    const SAMPLE: Sample = Sample { id: 7 };

    #[track_caller]
    fn check<C: Codec<Message: Debug + PartialEq>>(message: C::Message, bytes: &'static [u8]) {
        assert_eq!(C::encode(&message), bytes);
        assert_eq!(C::decode(Bytes::from_static(bytes)), Ok(message));
    }

    #[test]
    fn encodings_match_the_released_versions() {
        check::<Empty>((), b"");
        check::<Json<Sample>>(SAMPLE, br#"{"id":7}"#);
        check::<Json<Result<(), Sample>>>(Err(SAMPLE), br#"{"Err":{"id":7}}"#);
        check::<JsonOrEmpty<Sample>>(Some(SAMPLE), br#"{"id":7}"#);
        check::<JsonOrEmpty<Sample>>(None, b"");
        check::<JsonOrEmpty<Option<u8>>>(Some(None), b"null");
        check::<PackedMap<Sample>>(SAMPLE, b"\x81\xa2id\x07");
        check::<PackedMap<Result<(), Sample>>>(Err(SAMPLE), b"\x81\xa3Err\x81\xa2id\x07");
        check::<PackedArray<Sample>>(SAMPLE, b"\x91\x07");
        check::<Framed<Sample>>(SAMPLE, b"\0\0\0\x05\x81\xa2id\x07");
    }

    #[test]
    fn raw_bytes_and_received_bodies_are_not_copied() {
        let message = encode_framed(&SAMPLE, &Bytes::from_static(b"body"));
        assert_eq!(message, &b"\0\0\0\x05\x81\xa2id\x07body"[..]);
        assert_eq!(Raw::decode(Raw::encode(&message)).unwrap().as_ptr(), message.as_ptr());
        assert_eq!(decode_framed::<Sample>(message.clone()).unwrap().1.as_ptr(), message[9..].as_ptr());
    }

    #[test]
    fn a_truncated_head_is_rejected() {
        let message = Framed::<Sample>::encode(&SAMPLE);
        for length in 0..message.len() {
            assert!(Framed::<Sample>::decode(message.slice(..length)).is_err(), "{length}");
        }
    }
}
