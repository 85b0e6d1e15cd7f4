//! The VMs of a script that wait for their next request. They count against `max_cache_bytes`.

use std::sync::Arc;

use parking_lot::Mutex;

use super::vm::LuaVm;
use crate::base::cache_budget::{CACHE_BUDGET, CacheAccount, CacheCharge, Evictable};

const MAX_IDLE_VMS: usize = 64;

pub struct IdleVms {
    vms: Mutex<Vec<IdleVm>>,
    account: CacheAccount,
}

struct IdleVm {
    vm: LuaVm,
    charge: CacheCharge,
}

impl IdleVms {
    pub fn new() -> Arc<Self> {
        CACHE_BUDGET.add_cache(|account| Self {
            vms: Mutex::default(),
            account,
        })
    }

    pub fn take(&self) -> Option<LuaVm> {
        self.vms.lock().pop().map(|idle| idle.vm)
    }

    pub fn put(&self, vm: LuaVm) {
        let charge = self.account.charge(vm.used_memory());
        let mut vms = self.vms.lock();
        if vms.len() < MAX_IDLE_VMS {
            vms.push(IdleVm { vm, charge });
        }
        drop(vms);
        self.account.enforce_budget();
    }
}

impl Evictable for IdleVms {
    fn account(&self) -> &CacheAccount {
        &self.account
    }

    fn evict(&self, bytes: usize) {
        let mut freed = 0;
        while freed < bytes {
            let Some(idle) = self.vms.lock().pop() else {
                return;
            };
            freed += idle.charge.bytes();
        }
    }
}
