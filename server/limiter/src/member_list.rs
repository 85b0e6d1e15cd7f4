//! The fleet's members: the caller's list, corrected by the nodes' own reports of their start and stop, which arrive earlier.

use std::cell::OnceCell;
use std::collections::BTreeMap;
use std::sync::Arc;

use crate::{Member, MemberId, Micros};

#[derive(Debug, Default)]
pub(crate) struct MemberList {
    /// The caller's list, sorted by id.
    listed: Arc<[Member]>,
    /// Started nodes that the list lacks or has as down. They are members during their warm-up, so that a node which stops right
    /// after them can hand over to them.
    unlisted: BTreeMap<MemberId, Member>,
    /// The nodes that have reported their stop, each with the time from which the list counts again.
    stopping: BTreeMap<MemberId, Micros>,
    /// Built on demand, because hundreds of nodes may report at once.
    merged: OnceCell<MergedMembers>,
}

#[derive(Debug)]
struct MergedMembers {
    members: Arc<[Member]>,
    alive: usize,
}

impl MemberList {
    pub fn listed(&self) -> &[Member] {
        &self.listed
    }

    /// `listed` must be sorted by id.
    pub fn set_listed(&mut self, listed: Arc<[Member]>) {
        self.unlisted
            .retain(|id, _| !find(&listed, *id).is_some_and(|it| it.is_alive));
        self.listed = listed;
        self.merged.take();
    }

    pub fn add_unlisted(&mut self, member: Member) {
        self.unlisted.insert(member.id, member);
        self.merged.take();
    }

    pub fn remove_unlisted(&mut self, id: MemberId) {
        if self.unlisted.remove(&id).is_some() {
            self.merged.take();
        }
    }

    pub fn begin_stop(&mut self, id: MemberId, until: Micros) {
        self.stopping.entry(id).or_insert(until);
        self.unlisted.remove(&id);
        self.merged.take();
    }

    pub fn cancel_stop(&mut self, id: MemberId) {
        if self.stopping.remove(&id).is_some() {
            self.merged.take();
        }
    }

    /// Returns the nodes whose stop has run out, and that the list still has.
    pub fn expire_stops(&mut self, now: Micros) -> Vec<MemberId> {
        let expired = self
            .stopping
            .extract_if(.., |_, end| *end <= now)
            .map(|it| it.0);
        let listed: Vec<_> = expired
            .filter(|id| find(&self.listed, *id).is_some())
            .collect();
        if !listed.is_empty() {
            self.merged.take();
        }
        listed
    }

    pub fn is_stopping(&self, id: MemberId) -> bool {
        self.stopping.contains_key(&id)
    }

    pub fn get(&self, id: MemberId) -> Option<&Member> {
        let member = self.unlisted.get(&id).or_else(|| find(&self.listed, id));
        member.filter(|_| !self.is_stopping(id))
    }

    pub fn is_alive(&self, id: MemberId) -> bool {
        self.get(id).is_some_and(|it| it.is_alive)
    }

    /// All members, sorted by id.
    pub fn all(&self) -> &[Member] {
        &self.merged().members
    }

    pub fn alive_count(&self) -> usize {
        self.merged().alive
    }

    fn merged(&self) -> &MergedMembers {
        self.merged.get_or_init(|| {
            let mut members = self.listed.clone();
            if !self.unlisted.is_empty()
                || self.stopping.keys().any(|id| find(&members, *id).is_some())
            {
                let listed = members
                    .iter()
                    .filter(|it| !self.unlisted.contains_key(&it.id) && !self.is_stopping(it.id));
                let mut all: Vec<_> = listed.chain(self.unlisted.values()).copied().collect();
                all.sort_by_key(|it| it.id);
                members = all.into();
            }
            let alive = members.iter().filter(|it| it.is_alive).count();
            MergedMembers { members, alive }
        })
    }
}

fn find(members: &[Member], id: MemberId) -> Option<&Member> {
    let index = members.binary_search_by_key(&id, |it| it.id).ok()?;
    Some(&members[index])
}
