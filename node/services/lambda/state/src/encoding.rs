//! The encodings of function settings that cluster format 7 extended with layers and `has_empty_environment`.
//!
//! Changes and outcomes contain these settings without a version. Their last field was an `Option`, which postcard
//! encodes like an enum with two variants. A third variant holds the new fields and is written only if they are used,
//! so all other values keep their encoding.

use crate::{FunctionConfiguration, FunctionLayer, FunctionUpdate, Functions, LoggingConfig};
use serde::{Deserialize, Serialize};
use stator_catalog::Secret;
use stator_format::Record;
use std::collections::BTreeMap;

/// The dead-letter target, followed by the fields `T` of cluster format 7 if they differ from their default.
#[derive(Serialize, Deserialize)]
enum Trailer<T> {
    Empty,
    DeadLetter(String),
    Extended(Option<String>, T),
}

impl<T: Default + PartialEq> Trailer<T> {
    fn new(dead_letter: Option<String>, fields: T) -> Trailer<T> {
        if fields == T::default() {
            dead_letter.map_or(Trailer::Empty, Trailer::DeadLetter)
        } else {
            Trailer::Extended(dead_letter, fields)
        }
    }

    fn into_parts(self) -> (Option<String>, T) {
        match self {
            Trailer::Empty => (None, T::default()),
            Trailer::DeadLetter(arn) => (Some(arn), T::default()),
            Trailer::Extended(dead_letter, fields) => (dead_letter, fields),
        }
    }
}

/// Defines `$encoded`, which has the listed fields of `$settings` and a [`Trailer`], and the conversions between them.
macro_rules! encoded {
    ($settings:ident => $encoded:ident { $($old:ident: $old_type:ty,)+ } + { $($new:ident: $new_type:ty,)+ }) => {
        #[derive(Serialize, Deserialize)]
        pub(crate) struct $encoded {
            $($old: $old_type,)+
            trailer: Trailer<($($new_type,)+)>,
        }

        impl From<$settings> for $encoded {
            fn from($settings { $($old,)+ dead_letter, $($new,)+ }: $settings) -> $encoded {
                $encoded { $($old,)+ trailer: Trailer::new(dead_letter, ($($new,)+)) }
            }
        }

        impl From<$encoded> for $settings {
            fn from($encoded { $($old,)+ trailer }: $encoded) -> $settings {
                let (dead_letter, ($($new,)+)) = trailer.into_parts();
                $settings { $($old,)+ dead_letter, $($new,)+ }
            }
        }
    };
}

encoded!(FunctionConfiguration => EncodedConfiguration {
    runtime: String,
    role: String,
    handler: String,
    description: String,
    timeout_s: u32,
    memory_mb: u32,
    ephemeral_mb: u32,
    environment: Option<Secret<BTreeMap<String, String>>>,
    is_traced: bool,
    logging: LoggingConfig,
} + {
    layers: Vec<FunctionLayer>,
    has_empty_environment: bool,
});

encoded!(FunctionUpdate => EncodedUpdate {
    runtime: Option<String>,
    role: Option<String>,
    handler: Option<String>,
    description: Option<String>,
    timeout_s: Option<u32>,
    memory_mb: Option<u32>,
    ephemeral_mb: Option<u32>,
    environment: Option<Secret<BTreeMap<String, String>>>,
    is_traced: Option<bool>,
    logging: Option<LoggingConfig>,
} + {
    layers: Option<Vec<FunctionLayer>>,
});

impl FunctionConfiguration {
    /// Returns whether the configuration uses a field of cluster format 7.
    pub(crate) fn is_extended(&self) -> bool {
        !self.layers.is_empty() || self.has_empty_environment
    }
}

/// Version 1 of [`Functions`], in which no configuration uses a field of cluster format 7.
#[derive(Serialize, Deserialize)]
pub struct FunctionsV1(Functions);

stator_format::first_version!(1, FunctionsV1 => "catalog's functions");

impl Record for Functions {
    const NAME: &'static str = FunctionsV1::NAME;
    const VERSION: u8 = 2;
    type Former = FunctionsV1;

    fn from_former(former: FunctionsV1) -> Functions {
        former.0
    }

    fn to_former(&self) -> Option<FunctionsV1> {
        let mut versions = self.iter().flat_map(|function| function.all_versions());
        (!versions.any(|version| version.configuration.is_extended())).then(|| FunctionsV1(self.clone()))
    }
}
