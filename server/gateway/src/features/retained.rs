//! Retains the state of rate limits, circuit breakers, caches and tokens across configurations while their settings are
//! unchanged. Otherwise every publication would refill all quotas, close all breakers, and send the cached traffic to the
//! backends.

use std::any::Any;
use std::collections::HashMap;
use std::fmt::Debug;
use std::sync::Arc;

use parking_lot::Mutex;

type LayerStateMap = HashMap<String, Arc<dyn Any + Send + Sync>>;

/// The states of one configuration's layers, keyed by a description of the settings that they depend on.
#[derive(Default)]
pub struct RetainedLayerStates {
    current: Mutex<LayerStateMap>,
    /// The previous configuration's states. Emptied once this configuration is built, so that unused states are freed.
    previous: LayerStateMap,
}

impl RetainedLayerStates {
    pub fn inherit_from(previous: Option<&Self>) -> Self {
        let states = previous.map(|it| it.current.lock().clone());
        Self {
            current: Mutex::default(),
            previous: states.unwrap_or_default(),
        }
    }

    /// The previous configuration's state for these settings, or a new one. Layers with equal settings get one each, in order.
    pub fn reuse_or_create<T: Any + Send + Sync>(
        &self,
        settings: impl Debug,
        new: impl FnOnce() -> T,
    ) -> Arc<T> {
        let mut key = format!("{}{settings:?}", std::any::type_name::<T>());
        let mut current = self.current.lock();
        while current.contains_key(&key) {
            key.push('+');
        }
        let previous = self.previous.get(&key).cloned();
        let state = previous.and_then(|it| it.downcast().ok());
        let state: Arc<T> = state.unwrap_or_else(|| Arc::new(new()));
        current.insert(key, state.clone());
        state
    }

    /// Like [`RetainedLayerStates::reuse_or_create`], but layers with equal settings share one state.
    pub fn share<T: Any + Send + Sync>(
        &self,
        settings: impl Debug,
        new: impl FnOnce() -> T,
    ) -> Arc<T> {
        let key = format!("{}{settings:?}", std::any::type_name::<T>());
        let current = self.current.lock().get(&key).cloned();
        let current = current.and_then(|it| it.downcast().ok());
        current.unwrap_or_else(|| self.reuse_or_create(settings, new))
    }

    /// Returns all states of type `T`.
    pub fn all<T: Any + Send + Sync>(&self) -> Vec<Arc<T>> {
        let current = self.current.lock();
        current
            .values()
            .filter_map(|it| it.clone().downcast().ok())
            .collect()
    }

    pub fn finish(self) -> Self {
        Self {
            current: self.current,
            previous: LayerStateMap::new(),
        }
    }
}
