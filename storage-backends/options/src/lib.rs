//! Configuration options. Each is defined once, as a field of the settings struct that uses it.
//!
//! ```text
//!   options! { pub struct GroupConfig { /// doc
//!                                       pub max_size: usize = kafka("group.max.size", POSITIVE).default("…"), } }
//!        │
//!        ├──> struct GroupConfig { max_size: usize }, filled by `read` from whatever texts were given
//!        ├──> GroupConfig::default(): the same defaults, for tests
//!        └──> GroupConfig::OPTIONS: names, types, bounds, docs for the reference page, checks and DescribeConfigs
//! ```
//!
//! This crate defines no options itself.

mod kind;
pub mod properties;
mod read;
mod redact;
mod scope;
mod secret;
mod spec;
pub mod units;

pub use kind::{BYTES, KafkaType, Kind, MILLIS, NATURAL, POSITIVE, Value, entries, int, long};
pub use read::{FromValue, Invalid, NEVER, Nothing, Options, Texts, value_of};
pub use redact::redact_url;
pub use scope::{Scope, Scoped, find};
pub use secret::Secret;
pub use spec::{Effect, Owner, Reach, Spec, Update, kafka, ours};

/// Defines a struct of settings whose fields are options.
///
/// A field's doc comment is the option's documentation, and what follows `=` is its name, type, default and
/// rules. Fields in a second block, after `and`, are not options, and are initialized with the given values.
///
/// ```
/// use aquifer_options::{Nothing, Options, POSITIVE, kafka, options};
///
/// options! {
///     /// Limits of groups.
///     #[derive(Debug)]
///     pub struct Groups {
///         /// The most members of a group.
///         pub max_size: usize = kafka("group.max.size", POSITIVE).default("2147483647"),
///     } and {
///         /// How many groups are loaded at once.
///         pub loading: usize = 4,
///     }
/// }
///
/// let groups = Groups::read(&Nothing)?;
/// assert_eq!((groups.max_size, groups.loading), (2147483647, 4));
/// assert_eq!(Groups::OPTIONS[0].documentation(), "The most members of a group.");
/// # Ok::<(), aquifer_options::Invalid>(())
/// ```
#[macro_export]
macro_rules! options {
    (
        $(#[$meta:meta])*
        $vis:vis struct $name:ident {
            $($(#[doc = $doc:literal])+ $field_vis:vis $field:ident: $type:ty = $spec:expr),* $(,)?
        } $(and {
            $($(#[doc = $fixed_doc:literal])+ $fixed_vis:vis $fixed:ident: $fixed_type:ty = $value:expr),* $(,)?
        })?
    ) => {
        $(#[$meta])*
        $vis struct $name {
            $($(#[doc = $doc])+ $field_vis $field: $type,)*
            $($($(#[doc = $fixed_doc])+ $fixed_vis $fixed: $fixed_type,)*)?
        }

        impl $crate::Options for $name {
            const OPTIONS: &'static [$crate::Spec] = &[$($spec.doc(concat!($($doc, "\n"),+))),*];

            fn read(texts: &dyn $crate::Texts) -> Result<Self, $crate::Invalid> {
                Ok(Self {
                    $($field: $crate::value_of(&$spec, texts)?,)*
                    $($($fixed: $value,)*)?
                })
            }
        }

        impl Default for $name {
            /// The default of every option.
            fn default() -> Self {
                <Self as $crate::Options>::read(&$crate::Nothing).expect("defaults are within their own bounds")
            }
        }
    };
}
