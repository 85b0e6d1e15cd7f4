//! The data that a script works on, which behaves as Go's maps and slices do.
//!
//! All of one exchange lies in one place and goes with it: scripts hold numbers, and nothing outlives its request.

use std::collections::BTreeMap;

use compact_str::CompactString;

use crate::json::{Json, Object};

/// What a script may add to its data.
const MAX_ADDED_BYTES: usize = 256 * 1024 * 1024;
/// Far above what people nest, and below what a thread's stack takes.
const MAX_DEPTH: usize = 500;
/// Values that are written; one that is in several places counts in each.
const MAX_WRITTEN: usize = 20_000_000;

/// A value. Objects and arrays of a backend's answer are opened when somebody asks for them.
#[derive(Clone, Debug)]
pub enum Node {
    Leaf(Json),
    Table(usize),
    List(List),
}

/// A part of an array, as Go's slices are: who holds another one does not see it grow.
#[derive(Clone, Copy, Debug)]
pub struct List {
    array: usize,
    length: usize,
    /// Go writes a slice that was never made as `null`.
    is_null: bool,
}

#[derive(Debug, thiserror::Error)]
pub enum TreeError {
    #[error("the script's data is too large")]
    TooLarge,
    #[error("the script's data is circular, or is nested too deeply")]
    TooDeep,
}

#[derive(Debug, Default)]
pub struct Tree {
    tables: Vec<BTreeMap<CompactString, Node>>,
    arrays: Vec<Vec<Node>>,
    added: usize,
}

impl Tree {
    pub fn open(&mut self, json: Json) -> Node {
        if json.is_object() {
            let members = json.into_object().unwrap_or_default();
            let members = members.into_iter();
            return self.table(members.map(|(name, value)| (name, Node::Leaf(value))));
        }
        match json.is_array() {
            true => {
                let items = json.into_array().unwrap_or_default();
                self.list(items.into_iter().map(Node::Leaf).collect())
            }
            false => Node::Leaf(json),
        }
    }

    pub fn table(&mut self, members: impl IntoIterator<Item = (CompactString, Node)>) -> Node {
        self.tables.push(members.into_iter().collect());
        Node::Table(self.tables.len() - 1)
    }

    pub fn list(&mut self, items: Vec<Node>) -> Node {
        Node::List(self.array(items))
    }

    /// What Go makes of an empty table within another one.
    pub fn null_list(&mut self) -> Node {
        let is_null = true;
        Node::List(List {
            is_null,
            ..self.array(Vec::new())
        })
    }

    fn array(&mut self, items: Vec<Node>) -> List {
        let length = items.len();
        self.arrays.push(items);
        List {
            array: self.arrays.len() - 1,
            length,
            is_null: false,
        }
    }

    pub fn members(&self, table: usize) -> Option<&BTreeMap<CompactString, Node>> {
        self.tables.get(table)
    }

    pub fn get(&mut self, table: usize, name: &str) -> Option<Node> {
        let node = self.tables.get(table)?.get(name)?.clone();
        let opened = self.opened(node);
        if let Some(place) = self.tables.get_mut(table)?.get_mut(name) {
            *place = opened.clone();
        }
        Some(opened)
    }

    pub fn item(&mut self, list: List, at: usize) -> Option<Node> {
        if at >= list.length {
            return None;
        }
        let node = self.arrays.get(list.array)?.get(at)?.clone();
        let opened = self.opened(node);
        if let Some(place) = self.arrays.get_mut(list.array)?.get_mut(at) {
            *place = opened.clone();
        }
        Some(opened)
    }

    fn opened(&mut self, node: Node) -> Node {
        match node {
            Node::Leaf(json) => self.open(json),
            opened => opened,
        }
    }

    pub fn set(&mut self, table: usize, name: String, value: Node) -> Result<(), TreeError> {
        self.charge(name.len() + size(&value))?;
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

    /// A list that grows leaves whoever else has it with what there was.
    pub fn set_item(&mut self, list: &mut List, at: usize, value: Node) -> Result<(), TreeError> {
        self.charge(size(&value))?;
        if at >= list.length {
            let grown = at - list.length + 1;
            self.charge(grown.saturating_mul(size_of::<Node>()))?;
            let whole = self.arrays.get(list.array).map_or(0, Vec::len);
            if whole != list.length {
                self.charge(list.length.saturating_mul(size_of::<Node>()))?;
                let array = self.arrays.get(list.array);
                let items = array.and_then(|all| all.get(..list.length));
                *list = self.array(items.unwrap_or_default().to_vec());
            }
            if let Some(array) = self.arrays.get_mut(list.array) {
                array.resize(at + 1, Node::Leaf(Json::null()));
            }
            list.length = at + 1;
            list.is_null = false;
        }
        let place = self.arrays.get_mut(list.array);
        if let Some(place) = place.and_then(|array| array.get_mut(at)) {
            *place = value;
        }
        Ok(())
    }

    /// What follows moves up, and `null` comes last for whoever else has the list.
    pub fn remove_item(&mut self, list: &mut List, at: usize) {
        let array = self.arrays.get_mut(list.array);
        let Some(items) = array.and_then(|array| array.get_mut(at..list.length)) else {
            return;
        };
        if let Some(first) = items.first_mut() {
            *first = Node::Leaf(Json::null());
            items.rotate_left(1);
            list.length -= 1;
        }
    }

    pub fn charge(&mut self, bytes: usize) -> Result<(), TreeError> {
        self.added = self.added.saturating_add(bytes);
        match self.added > MAX_ADDED_BYTES {
            true => Err(TreeError::TooLarge),
            false => Ok(()),
        }
    }

    pub fn to_json(&self, node: &Node) -> Result<Json, TreeError> {
        self.write(node, 0, &mut { MAX_WRITTEN })
    }

    fn write(&self, node: &Node, depth: usize, left: &mut usize) -> Result<Json, TreeError> {
        *left = left.checked_sub(1).ok_or(TreeError::TooLarge)?;
        if depth > MAX_DEPTH {
            return Err(TreeError::TooDeep);
        }
        let mut inner = |node| self.write(node, depth + 1, left);
        Ok(match node {
            Node::Leaf(json) => json.clone(),
            Node::Table(table) => {
                let members = self.tables.get(*table).into_iter().flatten();
                let members = members.map(|(name, node)| Ok((name.clone(), inner(node)?)));
                Json::Object(members.collect::<Result<Object, _>>()?)
            }
            Node::List(list) if list.is_null => Json::null(),
            Node::List(list) => {
                let array = self.arrays.get(list.array);
                let items = array.and_then(|array| array.get(..list.length));
                let items = items.unwrap_or_default().iter().map(inner);
                Json::Array(items.collect::<Result<_, _>>()?)
            }
        })
    }
}

impl List {
    pub fn len(&self) -> usize {
        self.length
    }
}

fn size(node: &Node) -> usize {
    match node {
        Node::Leaf(Json::Text(text)) => size_of::<Node>() + text.len(),
        _ => size_of::<Node>(),
    }
}
