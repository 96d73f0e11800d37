//! The macros that expand the generated declarations into structs and their codecs.

/// Defines structs. A field is written as `name: Type [versions, tag N] = default`; the tag and the default are optional.
macro_rules! structs {
    ($(
        $name:ident {
            $($field:ident: $type:ty [$versions:pat $(, tag $tag:literal)?] $(= $default:expr)?,)*
        }
    )*) => {$(
        #[derive(Debug, Clone, PartialEq, Eq)]
        pub struct $name {
            $(pub $field: $type,)*
        }

        impl Default for $name {
            fn default() -> Self {
                Self { $($field: structs!(@default $type $(, $default)?),)* }
            }
        }

        impl $crate::codec::Struct for $name {}

        // Structs without tagged fields do not use all variables.
        #[allow(unused_mut, unused_variables)]
        impl $crate::codec::Wire for $name {
            fn put(&self, out: &mut $crate::codec::Sink<'_>, format: $crate::codec::Format) -> $crate::codec::Result<()> {
                let mut tagged = $crate::codec::TaggedFields::default();
                $(if matches!(format.version, $versions) {
                    structs!(@put self.$field, out, format, tagged $(, $tag)?; structs!(@default $type $(, $default)?));
                })*
                tagged.put(out, format)
            }

            fn get(input: &mut Bytes, format: $crate::codec::Format) -> $crate::codec::Result<Self> {
                let mut value = Self::default();
                $(if matches!(format.version, $versions) {
                    structs!(@get value.$field, input, format $(, $tag)?);
                })*
                $crate::codec::TaggedFields::get(input, format, &mut |tag, input| {
                    $($(if tag == $tag && matches!(format.version, $versions) {
                        value.$field = $crate::codec::Wire::get(input, format)?;
                    })?)*
                    Ok(())
                })?;
                Ok(value)
            }
        }
    )*};
    (@default $type:ty) => { <$type>::default() };
    (@default $type:ty, $default:expr) => {{ let value: $type = $default; value }};
    (@put $value:expr, $out:ident, $format:ident, $tagged:ident; $default:expr) => {
        $crate::codec::Wire::put(&$value, $out, $format)?
    };
    (@put $value:expr, $out:ident, $format:ident, $tagged:ident, $tag:literal; $default:expr) => {
        if $value != $default {
            $tagged.add($tag, &$value, $format)?;
        }
    };
    (@get $value:expr, $input:ident, $format:ident) => { $value = $crate::codec::Wire::get($input, $format)? };
    (@get $value:expr, $input:ident, $format:ident, $tag:literal) => {};
}

/// Connects the key and the value of a coordinator record with its record type.
macro_rules! record {
    ($key:ident, type $type:literal, $value:ident, versions 0..=$last:literal, flexible from 0) => {
        impl $crate::RecordKey for $key {
            const TYPE: i16 = $type;

            fn encode(&self) -> Bytes {
                $crate::record::encode_key($type, self)
            }

            fn decode(bytes: &[u8]) -> Result<Self, $crate::RecordError> {
                $crate::record::decode_key(stringify!($key), bytes)
            }
        }

        impl $crate::RecordValue for $value {
            fn encode(&self) -> Bytes {
                $crate::record::encode_value($last, self)
            }

            fn decode(bytes: &[u8]) -> Result<Self, $crate::RecordError> {
                $crate::record::decode_value(stringify!($value), $last, bytes)
            }
        }
    };
}

pub(crate) use {record, structs};
