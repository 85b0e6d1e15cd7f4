//! The data that a script works on, with the semantics of Go's maps and slices.
//!
//! All data of one request lives in one arena and is dropped with it. Scripts hold only indexes, so nothing outlives its request.

use std::collections::BTreeMap;

use compact_str::CompactString;

use crate::json::{JsonObject, LazyJson};

/// Maximum number of bytes that a script may add to its data.
const MAX_ADDED_BYTES: usize = 256 * 1024 * 1024;
/// Maximum nesting depth: far more than real data needs, and too little to overflow a thread's stack.
const MAX_DEPTH: usize = 500;
/// Maximum number of values that are serialized. A value with several references counts once for each.
const MAX_SERIALIZED_VALUES: usize = 20_000_000;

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
    #[error("the script's data is too large")]
    TooLarge,
    #[error("the script's data is circular, or is nested too deeply")]
    TooDeep,
}

#[derive(Debug, Default)]
pub struct ValueTree {
    tables: Vec<BTreeMap<CompactString, ValueNode>>,
    arrays: Vec<Vec<ValueNode>>,
    added_bytes: usize,
}

impl ValueTree {
    pub fn expand(&mut self, json: LazyJson) -> ValueNode {
        if json.is_object() {
            let members = json.into_object().unwrap_or_default();
            let members = members.into_iter();
            return self.table(members.map(|(name, value)| (name, ValueNode::Leaf(value))));
        }
        if json.is_array() {
            let items = json.into_array().unwrap_or_default();
            self.list(items.into_iter().map(ValueNode::Leaf).collect())
        } else {
            ValueNode::Leaf(json)
        }
    }

    pub fn table(
        &mut self,
        members: impl IntoIterator<Item = (CompactString, ValueNode)>,
    ) -> ValueNode {
        self.tables.push(members.into_iter().collect());
        ValueNode::Table(self.tables.len() - 1)
    }

    pub fn list(&mut self, items: Vec<ValueNode>) -> ValueNode {
        ValueNode::ListSlice(self.array(items))
    }

    /// Creates a nil slice, which is what KrakenD converts a nested empty Lua table into.
    pub fn null_list(&mut self) -> ValueNode {
        let is_null = true;
        ValueNode::ListSlice(ListSlice {
            is_null,
            ..self.array(Vec::new())
        })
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

    pub fn get(&mut self, table: usize, name: &str) -> Option<ValueNode> {
        let node = self.tables.get(table)?.get(name)?.clone();
        let expanded = self.expanded(node);
        if let Some(slot) = self.tables.get_mut(table)?.get_mut(name) {
            *slot = expanded.clone();
        }
        Some(expanded)
    }

    pub fn item(&mut self, list: ListSlice, index: usize) -> Option<ValueNode> {
        if index >= list.length {
            return None;
        }
        let node = self.arrays.get(list.array)?.get(index)?.clone();
        let expanded = self.expanded(node);
        if let Some(slot) = self.arrays.get_mut(list.array)?.get_mut(index) {
            *slot = expanded.clone();
        }
        Some(expanded)
    }

    fn expanded(&mut self, node: ValueNode) -> ValueNode {
        match node {
            ValueNode::Leaf(json) => self.expand(json),
            expanded => expanded,
        }
    }

    pub fn set(
        &mut self,
        table: usize,
        name: String,
        value: ValueNode,
    ) -> Result<(), ValueTreeError> {
        self.charge(name.len() + node_size(&value))?;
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

    pub fn charge(&mut self, bytes: usize) -> Result<(), ValueTreeError> {
        self.added_bytes = self.added_bytes.saturating_add(bytes);
        if self.added_bytes > MAX_ADDED_BYTES {
            Err(ValueTreeError::TooLarge)
        } else {
            Ok(())
        }
    }

    pub fn to_json(&self, node: &ValueNode) -> Result<LazyJson, ValueTreeError> {
        self.serialize(node, 0, &mut { MAX_SERIALIZED_VALUES })
    }

    fn serialize(
        &self,
        node: &ValueNode,
        depth: usize,
        remaining: &mut usize,
    ) -> Result<LazyJson, ValueTreeError> {
        *remaining = remaining.checked_sub(1).ok_or(ValueTreeError::TooLarge)?;
        if depth > MAX_DEPTH {
            return Err(ValueTreeError::TooDeep);
        }
        let mut inner = |node| self.serialize(node, depth + 1, remaining);
        Ok(match node {
            ValueNode::Leaf(json) => json.clone(),
            ValueNode::Table(table) => {
                let members = self.tables.get(*table).into_iter().flatten();
                let members = members.map(|(name, node)| Ok((name.clone(), inner(node)?)));
                LazyJson::Object(members.collect::<Result<JsonObject, _>>()?)
            }
            ValueNode::ListSlice(list) if list.is_null => LazyJson::null(),
            ValueNode::ListSlice(list) => {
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

fn node_size(node: &ValueNode) -> usize {
    match node {
        ValueNode::Leaf(LazyJson::Raw(text)) => size_of::<ValueNode>() + text.len(),
        _ => size_of::<ValueNode>(),
    }
}
