//! Derives the state's fields, its keys and their storage from the declarations of records.

/// A key as its storage has it, as a pattern or as an expression.
macro_rules! store_key {
    (; $($name:ident),*) => { ($($name),*) };
    ($mapped:tt; $($name:ident),*) => { $mapped };
}

macro_rules! records {
    ($(
        $field:ident $(. $part:ident)? $(: $store:ty)?, $topic:expr, $group:literal,
        $($tag:literal $kind:ident $(($($name:ident: $type:ty),+))? $label:literal $(=> $mapped:tt)?),+;
    )*) => {
        /// Everything that the managers agree on. Cloning is cheap: the maps share their structure.
        #[derive(Clone, Debug, Default)]
        pub struct ClusterState {
            $($(pub(crate) $field: $store,)?)*
        }

        /// Key of one persisted record.
        #[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
        #[repr(u32)]
        pub enum RecordKey {
            $($($kind $(($($type),+))? = $tag,)+)*
        }

        impl RecordKey {
            /// Encodes the key so that records of the same kind sort next to each other.
            pub fn to_bytes(&self) -> Vec<u8> {
                let encoded = match self {
                    $($(Self::$kind $(($($name),+))? => {
                        postcard::to_vec(&(const { let tag: u32 = $tag; tag }, $($($name),+)?))
                    })+)*
                };
                // Serialising these keys cannot fail: no maps, no unsized sequences.
                encoded.unwrap_or_default()
            }

            pub fn from_bytes(bytes: &[u8]) -> Result<Self, RecordDecodeError> {
                let invalid = |reason: String| RecordDecodeError::Key {
                    key: hex::encode(&bytes[..bytes.len().min(64)]),
                    reason,
                };
                let decoded = postcard::take_from_bytes::<u32>(bytes).and_then(|(tag, fields)| {
                    Ok(Some(match tag {
                        $($($tag => {
                            $(let ($($name,)+) = postcard::from_bytes(fields)?;)?
                            Self::$kind $(($($name),+))?
                        })+)*
                        _ => return Ok(None),
                    }))
                });
                let key = decoded.map_err(|error| invalid(error.to_string()))?;
                key.ok_or_else(|| invalid("its kind is unknown".into()))
            }

            /// The label under which operators see the record's kind.
            pub fn group_name(&self) -> &'static str {
                match self {
                    $($(Self::$kind { .. })|+ => $group,)*
                }
            }

            fn declared_name(&self) -> &'static str {
                match self {
                    $($(Self::$kind { .. } => $label,)+)*
                }
            }
        }

        // A storage with one kind of key leaves no other case to match.
        #[allow(unreachable_patterns, unused_parens)]
        impl ClusterState {
            /// The keys that may have a record, in the order of snapshots.
            pub(super) fn keys(&self) -> impl Iterator<Item = RecordKey> + '_ {
                let stores: Vec<Box<dyn Iterator<Item = RecordKey> + Send>> = vec![$(
                    Box::new(self.$field$(.$part)?.stored_keys().filter_map(|key| match key {
                        $(declare::store_key!($($mapped)?; $($($name),+)?) => {
                            Some(RecordKey::$kind $(($($name),+))?)
                        })+
                        _ => None,
                    })),
                )*];
                stores.into_iter().flatten()
            }

            /// Encodes the record with this key, or returns `None` if it does not exist.
            pub fn encode_record(&self, key: &RecordKey) -> Option<Vec<u8>> {
                let level = self.meta.feature_level;
                match key {
                    $($(RecordKey::$kind { .. })|+ => {
                        let stored = declare::stored_key!(key, $($kind $(($($name),+))? $(=> $mapped)?),+)?;
                        self.$field$(.$part)?.encode_value(&stored, level)
                    })*
                }
            }

            pub(super) fn load(&mut self, key: &RecordKey, value: &Bytes) -> Result<(), ValueError> {
                match key {
                    $($(RecordKey::$kind { .. })|+ => {
                        let stored = declare::stored_key!(key, $($kind $(($($name),+))? $(=> $mapped)?),+);
                        stored.map_or(Ok(()), |stored| self.$field$(.$part)?.load_value(stored, value))
                    })*
                }
            }

            /// Takes a record over from `other`, with its allocation.
            pub(super) fn share(&mut self, other: &Self, key: &RecordKey) -> Option<()> {
                match key {
                    $($(RecordKey::$kind { .. })|+ => {
                        let stored = declare::stored_key!(key, $($kind $(($($name),+))? $(=> $mapped)?),+)?;
                        self.$field$(.$part)?.share_value(&other.$field$(.$part)?, stored)
                    })*
                }
            }

            /// Moves the keys that the storages have noted into `keys`, and adds their topics.
            pub(super) fn take_changes(&mut self, keys: &mut Vec<RecordKey>, topics: &mut TopicSet) {
                use WatchTopic::*;
                $(
                    let wakes = self.$field$(.$part)?.take_changes(|key| match key {
                        $(declare::store_key!($($mapped)?; $($($name),+)?) => {
                            keys.push(RecordKey::$kind $(($($name),+))?)
                        })+
                        _ => {}
                    });
                    if wakes {
                        topics.extend::<Option<WatchTopic>>($topic);
                    }
                )*
            }
        }
    };
}

/// Converts a [`crate::RecordKey`] of one of these kinds to the key of their storage.
macro_rules! stored_key {
    ($key:ident, $($kind:ident $(($($name:ident),+))? $(=> $mapped:tt)?),+) => {
        match $key.clone() {
            $(RecordKey::$kind $(($($name),+))? => {
                Some(declare::store_key!($($mapped)?; $($($name),+)?))
            })+
            _ => None,
        }
    };
}

pub(super) use {records, store_key, stored_key};
