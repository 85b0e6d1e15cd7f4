//! Changes one value in a JSON text, and leaves all other keys, their order and their spelling as they are.

use jsonc_parser::cst::{CstInputValue, CstNode, CstObject, CstObjectProp, CstRootNode};
use serde_json::Value;

const BYTE_ORDER_MARK: char = '\u{feff}';

#[derive(Clone, Debug, PartialEq, Eq)]
enum PathStep {
    Key(String),
    Index(usize),
}

/// The location of a value in a document. As in KrakenD, a key also matches one that differs only in case.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct JsonPath(Vec<PathStep>);

/// A change to the value at a path.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum JsonEdit {
    /// Sets an object's member, and creates the objects that lead to it.
    Set(Value),
    /// Appends to the array that is an object's member, and creates that array if necessary.
    Append(Value),
    Remove,
}

/// The position of a syntax error, from 1.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SyntaxError {
    pub line: usize,
    pub column: usize,
}

/// Parses a document, which may begin with a byte order mark.
///
/// # Errors
/// The text is not valid JSON.
pub fn parse(text: &str) -> Result<Value, SyntaxError> {
    serde_json::from_str(text.trim_start_matches(BYTE_ORDER_MARK)).map_err(|error| SyntaxError {
        line: error.line().max(1),
        column: error.column().max(1),
    })
}

impl JsonPath {
    #[must_use]
    pub fn key(&self, name: &str) -> Self {
        Self([&self.0[..], &[PathStep::Key(name.to_owned())]].concat())
    }

    #[must_use]
    pub fn index(&self, index: usize) -> Self {
        Self([&self.0[..], &[PathStep::Index(index)]].concat())
    }

    /// Returns the value at this path, or null if there is none.
    #[must_use]
    pub fn get<'v>(&self, document: &'v Value) -> &'v Value {
        self.0.iter().fold(document, |value, step| match step {
            PathStep::Index(index) => &value[index],
            PathStep::Key(name) => member(value, name),
        })
    }

    /// Formats the path as a JSON pointer (RFC 6901), as in the check's findings.
    #[must_use]
    pub fn pointer(&self) -> String {
        let token = |step: &PathStep| match step {
            PathStep::Key(name) => format!("/{}", name.replace('~', "~0").replace('/', "~1")),
            PathStep::Index(index) => format!("/{index}"),
        };
        self.0.iter().map(token).collect()
    }

    /// Returns the edited text, or `None` if the text is not JSON or has something else than an object or array on this path.
    #[must_use]
    pub fn edit(&self, text: &str, edit: &JsonEdit) -> Option<String> {
        let root = parse_tree(text)?;
        match edit {
            JsonEdit::Remove => match find_node(&root, &self.0, false) {
                Some(node) => match node.parent().and_then(|it| it.as_object_prop()) {
                    Some(property) => property.remove(),
                    None => node.remove(),
                },
                None => return Some(text.to_owned()),
            },
            JsonEdit::Set(value) => drop(self.set(&root, value)?),
            JsonEdit::Append(item) => {
                let existing = find_node(&root, &self.0, false);
                let array = match existing.filter(|it| it.as_null_keyword().is_none()) {
                    Some(node) => node,
                    None => self.set(&root, &Value::Array(Vec::new()))?,
                };
                array.as_array()?.append(to_input(item));
            }
        }
        Some(root.to_string())
    }

    /// Returns the number of the line on which the value begins.
    #[must_use]
    pub fn line_in(&self, text: &str) -> Option<usize> {
        let root = parse_tree(text)?;
        let node = find_node(&root, &self.0, false)?;
        let enclosing = node
            .ancestors()
            .flat_map(|it| Vec::from_iter(it.previous_siblings()));
        let before = node.previous_siblings().chain(enclosing);
        let breaks = before.map(|it| it.to_string().matches('\n').count());
        Some(1 + breaks.sum::<usize>())
    }

    /// Sets the member at this path, and returns its new value.
    fn set(&self, root: &CstRootNode, value: &Value) -> Option<CstNode> {
        let (PathStep::Key(name), parents) = self.0.split_last()? else {
            return None;
        };
        let object = find_node(root, parents, true)?.as_object()?;
        let Some(property) = find_property(&object, name) else {
            return object.append(name, to_input(value)).value();
        };
        property.set_value(to_input(value));
        property.value()
    }
}

/// Returns an object's member, or null. An exact match of the name wins over one in another case.
#[must_use]
pub fn member<'v>(object: &'v Value, name: &str) -> &'v Value {
    let mut members = object.as_object().into_iter().flatten();
    let ignoring_case = || Some(members.rfind(|it| it.0.eq_ignore_ascii_case(name))?.1);
    let found = object.get(name).or_else(ignoring_case);
    found.unwrap_or(&Value::Null)
}

fn parse_tree(text: &str) -> Option<CstRootNode> {
    let text = text.trim_start_matches(BYTE_ORDER_MARK);
    CstRootNode::parse(text, &jsonc_parser::ParseOptions::default()).ok()
}

/// Follows `steps`. With `create`, a missing or null member becomes an empty object.
fn find_node(root: &CstRootNode, steps: &[PathStep], create: bool) -> Option<CstNode> {
    steps
        .iter()
        .try_fold(root.value()?, |node, step| match step {
            PathStep::Index(index) => node.as_array()?.elements().into_iter().nth(*index),
            PathStep::Key(name) => {
                let object = node.as_object()?;
                let empty = || CstInputValue::Object(Vec::new());
                let property = find_property(&object, name)
                    .or_else(|| create.then(|| object.append(name, empty())))?;
                if create && property.value()?.as_null_keyword().is_some() {
                    property.set_value(empty());
                }
                property.value()
            }
        })
}

/// Like [`member`]. Of duplicate keys, the last one counts.
fn find_property(object: &CstObject, name: &str) -> Option<CstObjectProp> {
    let properties = object.properties();
    let find = |is_match: fn(&str, &str) -> bool| {
        let mut newest_first = properties.iter().rev();
        newest_first.find(|it| it.decoded_name().is_some_and(|it| is_match(&it, name)))
    };
    let found = find(|a, b| a == b).or_else(|| find(str::eq_ignore_ascii_case));
    found.cloned()
}

fn to_input(value: &Value) -> CstInputValue {
    match value {
        Value::Null => CstInputValue::Null,
        Value::Bool(flag) => CstInputValue::Bool(*flag),
        Value::Number(number) => CstInputValue::Number(number.to_string()),
        Value::String(text) => CstInputValue::String(text.clone()),
        Value::Array(items) => CstInputValue::Array(items.iter().map(to_input).collect()),
        Value::Object(members) => {
            let members = members
                .iter()
                .map(|(name, it)| (name.clone(), to_input(it)));
            CstInputValue::Object(members.collect())
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    const TEXT: &str = "{\r\n\t\"z\": 1.50,\r\n\t\"@comment\": \"\\u00fc\",\r\n\t\"endpoints\": [\r\n\t\t{\"Timeout\":\"1s\", \"x\": 18446744073709551616}\r\n\t]\r\n}";

    fn endpoint() -> JsonPath {
        JsonPath::default().key("endpoints").index(0)
    }

    #[test]
    fn setting_a_value_changes_no_other_byte() {
        let edited = endpoint()
            .key("timeout")
            .edit(TEXT, &JsonEdit::Set("2s".into()));
        assert_eq!(edited, Some(TEXT.replace("1s", "2s")));
    }

    #[test]
    fn any_text_survives_as_a_value() {
        let path = endpoint().key("extra_config").key("a/\"b\\").key("c");
        let value = json!(["\"\\\n\t\u{1}\u{1f600}</script>", "\\"]);
        let edited = path
            .edit(TEXT, &JsonEdit::Set(value.clone()))
            .expect("JSON");
        assert_eq!(*path.get(&parse(&edited).expect("valid")), value);
    }

    #[test]
    fn appending_and_removing_an_item_restores_the_text() {
        let list = JsonPath::default().key("endpoints");
        let added = list
            .edit(TEXT, &JsonEdit::Append(json!({"a": 1})))
            .expect("JSON");
        assert_eq!(list.index(1).get(&parse(&added).expect("valid"))["a"], 1);
        assert_eq!(list.index(1).line_in(&added), Some(6));
        let removed = list.index(1).edit(&added, &JsonEdit::Remove);
        assert_eq!(removed.as_deref(), Some(TEXT));
    }

    #[test]
    fn removing_any_member_leaves_valid_json() {
        for name in ["z", "@comment", "endpoints", "missing"] {
            let edited = JsonPath::default().key(name).edit(TEXT, &JsonEdit::Remove);
            let mut expected = parse(TEXT).expect("valid");
            expected.as_object_mut().expect("an object").remove(name);
            assert_eq!(parse(&edited.expect("JSON")), Ok(expected));
        }
    }

    #[test]
    fn null_counts_as_absent_and_other_types_are_not_overwritten() {
        let (path, set) = (
            JsonPath::default().key("a").key("b"),
            JsonEdit::Set(1.into()),
        );
        let edited = path.edit("\u{feff}{\"a\": null}", &set).expect("JSON");
        assert_eq!(parse(&edited), Ok(json!({"a": {"b": 1}})));
        assert_eq!(path.edit(r#"{"a": [{"c": 2}]}"#, &set), None);
        let append = JsonEdit::Append(1.into());
        assert_eq!(path.edit(r#"{"a": {"b": {}}}"#, &append), None);
        let edited = path.edit("{}", &append).expect("JSON");
        assert_eq!(parse(&edited), Ok(json!({"a": {"b": [1]}})));
    }

    #[test]
    fn the_last_of_duplicate_keys_is_edited() {
        let path = JsonPath::default().key("a");
        let edited = path.edit(r#"{"a":1,"a":2,"A":3}"#, &JsonEdit::Set(4.into()));
        assert_eq!(edited.as_deref(), Some(r#"{"a":1,"a":4,"A":3}"#));
    }
}
