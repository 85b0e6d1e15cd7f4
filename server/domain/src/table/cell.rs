//! The storage of a single record.

use std::marker::PhantomData;
use std::ops::{Deref, DerefMut};

use bytes::Bytes;

use super::codec::UnlessDefault;
use super::{Codec, Store, ValueError};

/// One value. Borrowing it mutably counts as a change.
#[derive(Clone, Debug)]
pub(crate) struct Cell<V, C = UnlessDefault> {
    value: V,
    is_changed: bool,
    codec: PhantomData<C>,
}

impl<V: Default, C> Default for Cell<V, C> {
    fn default() -> Self {
        Self {
            value: V::default(),
            is_changed: false,
            codec: PhantomData,
        }
    }
}

impl<V, C> Deref for Cell<V, C> {
    type Target = V;

    fn deref(&self) -> &V {
        &self.value
    }
}

impl<V, C> DerefMut for Cell<V, C> {
    fn deref_mut(&mut self) -> &mut V {
        self.is_changed = true;
        &mut self.value
    }
}

impl<V: PartialEq, C> Cell<V, C> {
    /// Stores the value if it differs, and returns whether it did.
    pub fn set(&mut self, value: V) -> bool {
        if self.value == value {
            return false;
        }
        **self = value;
        true
    }
}

impl<V, C: Codec<V>> Store for Cell<V, C> {
    type Key = ();

    fn stored_keys(&self) -> impl Iterator<Item = ()> + Send {
        std::iter::once(())
    }

    fn encode_value(&self, (): &(), level: u32) -> Option<Vec<u8>> {
        C::encode(&self.value, level)
    }

    fn load_value(&mut self, (): (), value: &Bytes) -> Result<(), ValueError> {
        self.value = C::decode(value)?;
        Ok(())
    }

    fn take_changes(&mut self, mut note: impl FnMut(())) -> bool {
        if self.is_changed {
            note(());
        }
        std::mem::take(&mut self.is_changed)
    }
}
