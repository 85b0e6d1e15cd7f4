//! The data that a script works on, with the semantics of Go's maps and slices.
//!
//! All data of one request lives in one arena and is dropped with it. Scripts hold only indexes, so nothing outlives its request.

use std::collections::BTreeMap;

use compact_str::CompactString;

use crate::base::json::{ENTRY_BYTES, LazyJson, OBJECT_BYTES};
use crate::base::memory_budget::MemoryBudgetError;
use crate::base::working_memory::{self, WorkingMemory};

/// Maximum memory for the data that a script accesses or adds.
const MAX_TREE_BYTES: usize = 256 * 1024 * 1024;
/// Maximum nesting depth: far more than real data needs, and too little to overflow a thread's stack.
const MAX_DEPTH: usize = 500;

/// A value in the tree. The objects and arrays of a backend's response stay leaves until a script accesses them.
#[derive(Clone, Debug)]
pub enum ValueNode {
    Leaf(LazyJson),
    Table(usize),
    ListSlice(ListSlice),
}

/// A view of an array, like a Go slice: when it grows, other views of the array keep their length.
#[derive(Clone, Copy, Debug)]
pub struct ListSlice {
    array: usize,
    length: usize,
    /// Whether this is a nil slice, which Go serializes as `null`.
    is_null: bool,
}

#[derive(Debug, thiserror::Error)]
pub enum ValueTreeError {
    #[error("the script's data is too large: it may take {} MiB", MAX_TREE_BYTES >> 20)]
    TooLarge,
    #[error("the script's data cannot be buffered: {0}")]
    Budget(#[from] MemoryBudgetError),
    #[error("the script's data is circular, or is nested too deeply")]
    TooDeep,
}

#[derive(Debug, Default)]
pub struct ValueTree {
    tables: Vec<BTreeMap<CompactString, ValueNode>>,
    arrays: Vec<Vec<ValueNode>>,
    memory: WorkingMemory,
}

impl ValueTree {
    pub fn expand(&mut self, json: LazyJson) -> Result<ValueNode, ValueTreeError> {
        if json.is_object() {
            self.charge(table_bytes(json.entry_count()))?;
            let members = json.into_object().unwrap_or_default().into_iter();
            let members = members.map(|(name, value)| (name, ValueNode::Leaf(value)));
            Ok(self.push_table(members.collect()))
        } else if json.is_array() {
            self.charge((json.entry_count() + 1) * size_of::<ValueNode>())?;
            let items = json.into_array().unwrap_or_default().into_iter();
            let items = items.map(ValueNode::Leaf).collect();
            Ok(ValueNode::ListSlice(self.array(items)))
        } else {
            Ok(ValueNode::Leaf(json))
        }
    }

    pub fn table(
        &mut self,
        members: impl IntoIterator<Item = (CompactString, ValueNode)>,
    ) -> Result<ValueNode, ValueTreeError> {
        let members: BTreeMap<_, _> = members.into_iter().collect();
        let text_bytes = members.iter().map(|it| it.0.len() + text_length(it.1));
        self.charge(table_bytes(members.len()) + text_bytes.sum::<usize>())?;
        Ok(self.push_table(members))
    }

    fn push_table(&mut self, members: BTreeMap<CompactString, ValueNode>) -> ValueNode {
        self.tables.push(members);
        ValueNode::Table(self.tables.len() - 1)
    }

    pub fn list(&mut self, items: Vec<ValueNode>) -> Result<ValueNode, ValueTreeError> {
        self.charge(size_of::<ValueNode>() + items.iter().map(node_size).sum::<usize>())?;
        Ok(ValueNode::ListSlice(self.array(items)))
    }

    /// Creates a nil slice, which is what KrakenD converts a nested empty Lua table into.
    pub fn null_list(&mut self) -> Result<ValueNode, ValueTreeError> {
        self.charge(size_of::<ValueNode>())?;
        Ok(ValueNode::ListSlice(ListSlice {
            is_null: true,
            ..self.array(Vec::new())
        }))
    }

    fn array(&mut self, items: Vec<ValueNode>) -> ListSlice {
        let length = items.len();
        self.arrays.push(items);
        ListSlice {
            array: self.arrays.len() - 1,
            length,
            is_null: false,
        }
    }

    pub fn members(&self, table: usize) -> Option<&BTreeMap<CompactString, ValueNode>> {
        self.tables.get(table)
    }

    pub fn get(&mut self, table: usize, name: &str) -> Result<Option<ValueNode>, ValueTreeError> {
        self.expand_slot(|tree| tree.tables.get_mut(table)?.get_mut(name))
    }

    pub fn item(
        &mut self,
        list: ListSlice,
        index: usize,
    ) -> Result<Option<ValueNode>, ValueTreeError> {
        self.expand_slot(|tree| {
            let items = tree.arrays.get_mut(list.array)?;
            items.get_mut(index).filter(|_| index < list.length)
        })
    }

    /// Expands a member or an item in place, so that changes through the returned node reach its parent.
    fn expand_slot(
        &mut self,
        find: impl Fn(&mut Self) -> Option<&mut ValueNode>,
    ) -> Result<Option<ValueNode>, ValueTreeError> {
        let node = find(self).cloned();
        let Some(ValueNode::Leaf(json)) = node else {
            return Ok(node);
        };
        let expanded = self.expand(json)?;
        if let Some(slot) = find(self) {
            *slot = expanded.clone();
        }
        Ok(Some(expanded))
    }

    pub fn set(
        &mut self,
        table: usize,
        name: String,
        value: ValueNode,
    ) -> Result<(), ValueTreeError> {
        self.charge(ENTRY_BYTES + name.len() + text_length(&value))?;
        if let Some(members) = self.tables.get_mut(table) {
            members.insert(name.into(), value);
        }
        Ok(())
    }

    pub fn remove(&mut self, table: usize, name: &str) {
        if let Some(members) = self.tables.get_mut(table) {
            members.remove(name);
        }
    }

    /// Sets an item, growing the list if needed. Other views of the array do not see the added items.
    pub fn set_item(
        &mut self,
        list: &mut ListSlice,
        index: usize,
        value: ValueNode,
    ) -> Result<(), ValueTreeError> {
        self.charge(node_size(&value))?;
        if index >= list.length {
            let grown = index - list.length + 1;
            self.charge(grown.saturating_mul(size_of::<ValueNode>()))?;
            let array_length = self.arrays.get(list.array).map_or(0, Vec::len);
            if array_length != list.length {
                self.charge(list.length.saturating_mul(size_of::<ValueNode>()))?;
                let array = self.arrays.get(list.array);
                let items = array.and_then(|all| all.get(..list.length));
                *list = self.array(items.unwrap_or_default().to_vec());
            }
            if let Some(array) = self.arrays.get_mut(list.array) {
                array.resize(index + 1, ValueNode::Leaf(LazyJson::null()));
            }
            list.length = index + 1;
            list.is_null = false;
        }
        let slot = self.arrays.get_mut(list.array);
        if let Some(slot) = slot.and_then(|array| array.get_mut(index)) {
            *slot = value;
        }
        Ok(())
    }

    /// Removes an item and shifts the following ones forward. Other views of the array see `null` in the last position.
    pub fn remove_item(&mut self, list: &mut ListSlice, index: usize) {
        let array = self.arrays.get_mut(list.array);
        let Some(items) = array.and_then(|array| array.get_mut(index..list.length)) else {
            return;
        };
        if let Some(first) = items.first_mut() {
            *first = ValueNode::Leaf(LazyJson::null());
            items.rotate_left(1);
            list.length -= 1;
        }
    }

    /// Counts an allocation against the script's own limit and against the buffer budget.
    pub fn charge(&mut self, bytes: usize) -> Result<(), ValueTreeError> {
        if self.memory.bytes().saturating_add(bytes) > MAX_TREE_BYTES {
            return Err(ValueTreeError::TooLarge);
        }
        Ok(self.memory.add(bytes)?)
    }

    /// Converts a node to JSON. A value with several references is copied for each, so the result has its own memory limit.
    pub fn to_json(&self, node: &ValueNode) -> Result<LazyJson, ValueTreeError> {
        working_memory::track(|| {
            let json = self.serialize(node, 0, &mut { MAX_TREE_BYTES })?;
            Ok(json.compact())
        })?
    }

    fn serialize(
        &self,
        node: &ValueNode,
        depth: usize,
        remaining_bytes: &mut usize,
    ) -> Result<LazyJson, ValueTreeError> {
        let left = remaining_bytes.checked_sub(size_of::<LazyJson>());
        *remaining_bytes = left.ok_or(ValueTreeError::TooLarge)?;
        if depth > MAX_DEPTH {
            return Err(ValueTreeError::TooDeep);
        }
        let mut inner = |node| self.serialize(node, depth + 1, remaining_bytes);
        Ok(match node {
            ValueNode::Leaf(json) => json.clone(),
            ValueNode::Table(table) => {
                let members = self.tables.get(*table).into_iter().flatten();
                let members = members.map(|(name, node)| Ok((name.clone(), inner(node)?)));
                LazyJson::packed_object(members.collect::<Result<_, ValueTreeError>>()?)
            }
            ValueNode::ListSlice(list) if list.is_null => LazyJson::null(),
            ValueNode::ListSlice(list) => {
                working_memory::charge(list.length * size_of::<LazyJson>());
                let array = self.arrays.get(list.array);
                let items = array.and_then(|array| array.get(..list.length));
                let items = items.unwrap_or_default().iter().map(inner);
                LazyJson::Array(items.collect::<Result<_, _>>()?)
            }
        })
    }
}

impl ListSlice {
    pub fn len(&self) -> usize {
        self.length
    }
}

/// The memory for a table. Its first B-tree node holds eleven members.
fn table_bytes(members: usize) -> usize {
    OBJECT_BYTES + members.saturating_sub(11) * ENTRY_BYTES
}

fn node_size(node: &ValueNode) -> usize {
    size_of::<ValueNode>() + text_length(node)
}

pub fn text_length(node: &ValueNode) -> usize {
    match node {
        ValueNode::Leaf(LazyJson::Raw(text)) => text.len(),
        _ => 0,
    }
}
