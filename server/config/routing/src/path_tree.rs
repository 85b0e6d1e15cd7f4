//! Matches paths against routes, segment by segment, as KrakenD's router does.
//!
//! `matchit` is not used because it takes at most 25 parameters, and users of KrakenD CE generate
//! longer routes in place of a wildcard. Nothing here recurses, so a route may have any length.

use rustc_hash::FxHashMap;

/// In a route, `{name}` ends a segment and matches the rest of it, and `{*name}` matches the rest of
/// the path. Neither matches empty text. `{{` and `}}` are braces.
pub struct PathTree<T> {
    /// The root comes first.
    nodes: Vec<Node<T>>,
}

struct Node<T> {
    literals: FxHashMap<String, usize>,
    /// Sorted by the length of their prefix.
    parameters: Vec<ParameterEdge>,
    rest: Option<usize>,
    route: Option<TreeRoute<T>>,
}

struct ParameterEdge {
    prefix: String,
    node: usize,
}

pub struct TreeRoute<T> {
    pub value: T,
    parameters: Vec<Parameter>,
}

struct Parameter {
    name: String,
    segment_index: usize,
    prefix_bytes: usize,
    is_rest: bool,
}

/// A node, and the segments that are left to match below it.
#[derive(Clone, Copy)]
struct Position<'p> {
    node: usize,
    remaining: Option<&'p str>,
}

impl<T> Default for Node<T> {
    fn default() -> Self {
        Self {
            literals: FxHashMap::default(),
            parameters: Vec::new(),
            rest: None,
            route: None,
        }
    }
}

impl<T> Default for PathTree<T> {
    fn default() -> Self {
        Self {
            nodes: vec![Node::default()],
        }
    }
}

impl<T> PathTree<T> {
    /// Returns false if an earlier route matches the same paths. That one stays.
    pub fn insert(&mut self, route: &str, value: T) -> bool {
        let mut parameters = Vec::new();
        let mut current = 0;
        for (segment_index, segment) in route.split('/').enumerate() {
            let new_node = self.nodes.len();
            let node = &mut self.nodes[current];
            current = match parse_segment(segment) {
                (literal, None) => *node.literals.entry(literal).or_insert(new_node),
                (prefix, Some(name)) => {
                    let is_rest = name.starts_with('*');
                    parameters.push(Parameter {
                        name: name.trim_start_matches('*').to_owned(),
                        segment_index,
                        prefix_bytes: prefix.len(),
                        is_rest,
                    });
                    if is_rest {
                        *node.rest.get_or_insert(new_node)
                    } else {
                        node.parameter_child(prefix, new_node)
                    }
                }
            };
            if current == new_node {
                self.nodes.push(Node::default());
            }
        }
        let slot = &mut self.nodes[current].route;
        let is_free = slot.is_none();
        slot.get_or_insert(TreeRoute { value, parameters });
        is_free
    }

    /// From left to right, a literal segment wins over a parameter, and a longer prefix over a
    /// shorter one. If the rest of the path does not match there, the next best is tried.
    pub fn find(&self, path: &str) -> Option<&TreeRoute<T>> {
        let mut alternatives = Vec::new();
        let mut position = Position {
            node: 0,
            remaining: Some(path),
        };
        loop {
            let node = &self.nodes[position.node];
            let mut best = None;
            match position.remaining {
                None if node.route.is_some() => return node.route.as_ref(),
                None => {}
                Some(text) => node.visit_matches(text, |better| {
                    if let Some(worse) = best.replace(better) {
                        alternatives.push(worse);
                    }
                }),
            }
            position = best.or_else(|| alternatives.pop())?;
        }
    }

    pub fn contains(&self, path: &str) -> bool {
        self.find(path).is_some()
    }
}

impl<T> Node<T> {
    fn parameter_child(&mut self, prefix: String, new_node: usize) -> usize {
        if let Some(edge) = self.parameters.iter().find(|edge| edge.prefix == prefix) {
            return edge.node;
        }
        self.parameters.push(ParameterEdge {
            prefix,
            node: new_node,
        });
        self.parameters.sort_by_key(|edge| edge.prefix.len());
        new_node
    }

    /// Visits the children that match the first segment of `text`, the best one last.
    fn visit_matches<'p>(&self, text: &'p str, mut visit: impl FnMut(Position<'p>)) {
        let (segment, remaining) = match text.bytes().position(|byte| byte == b'/') {
            Some(slash) => (&text[..slash], Some(&text[slash + 1..])),
            None => (text, None),
        };
        if let Some(node) = self.rest
            && !text.is_empty()
        {
            visit(Position {
                node,
                remaining: None,
            });
        }
        for &ParameterEdge { ref prefix, node } in &self.parameters {
            if segment.len() > prefix.len() && segment.starts_with(prefix) {
                visit(Position { node, remaining });
            }
        }
        if let Some(&node) = self.literals.get(segment) {
            visit(Position { node, remaining });
        }
    }
}

impl<T> TreeRoute<T> {
    /// The names and values of the parameters, for a path that this route matches.
    pub fn parameters<'a>(&'a self, path: &'a str) -> impl Iterator<Item = (&'a str, &'a str)> {
        let mut remaining = path;
        let mut segment_index = 0;
        self.parameters.iter().filter_map(move |parameter| {
            while segment_index < parameter.segment_index {
                remaining = remaining.split_once('/')?.1;
                segment_index += 1;
            }
            let mut value = remaining.get(parameter.prefix_bytes..)?;
            if !parameter.is_rest {
                value = value.split('/').next()?;
            }
            Some((parameter.name.as_str(), value))
        })
    }
}

/// Returns a segment's literal text, and the name of the parameter that follows it.
fn parse_segment(segment: &str) -> (String, Option<&str>) {
    let mut literal = String::new();
    let mut characters = segment.char_indices().peekable();
    while let Some((offset, character)) = characters.next() {
        let is_brace = matches!(character, '{' | '}');
        let is_escaped = is_brace && characters.next_if(|(_, next)| *next == character).is_some();
        if character == '{'
            && !is_escaped
            && let Some(name) = segment[offset + 1..].strip_suffix('}')
        {
            return (literal, Some(name));
        }
        literal.push(character);
    }
    (literal, None)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_most_literal_route_that_matches_the_whole_path_wins() {
        let mut tree = PathTree::default();
        let routes = [
            "/",
            "/a/b",
            "/a/{x}/c",
            "/{x}/b/d",
            "/v{n}",
            "/{y}",
            "/{{b}}",
            "/f/{*rest}",
        ];
        for route in routes {
            assert!(tree.insert(route, route));
        }
        assert!(!tree.insert("/a/{other}/c", ""));
        for (path, expected) in [
            ("/", Some("/")),
            ("/a/b", Some("/a/b")),
            ("/a/b/c", Some("/a/{x}/c x=b")),
            ("/a/b/d", Some("/{x}/b/d x=a")),
            ("/vé", Some("/v{n} n=é")),
            ("/v", Some("/{y} y=v")),
            ("/{b}", Some("/{{b}}")),
            ("/f/1/2", Some("/f/{*rest} rest=1/2")),
            ("/f/", None),
            ("/a//c", None),
            ("/a/b/", None),
        ] {
            let found = tree.find(path).map(|route| {
                let parameters = route.parameters(path);
                parameters.fold(route.value.to_owned(), |text, (name, value)| {
                    format!("{text} {name}={value}")
                })
            });
            assert_eq!(found.as_deref(), expected, "{path}");
        }
    }
}
