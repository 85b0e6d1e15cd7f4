//! The columns of the node table, and the user's selection of them.

/// A sortable column of the node table.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NodeColumn {
    State,
    Node,
    Host,
    Configuration,
    Generation,
    Requests,
    Errors,
    P99,
    Cpu,
    Memory,
    Runtime,
    Lease,
    Connections,
    Address,
    NodeVersion,
    Manager,
    Joined,
    Labels,
}

impl NodeColumn {
    /// All columns, in display order.
    pub const ALL: [Self; 18] = [
        Self::State,
        Self::Node,
        Self::Host,
        Self::Address,
        Self::Labels,
        Self::Configuration,
        Self::Generation,
        Self::Requests,
        Self::Errors,
        Self::P99,
        Self::Connections,
        Self::Cpu,
        Self::Memory,
        Self::Runtime,
        Self::NodeVersion,
        Self::Manager,
        Self::Joined,
        Self::Lease,
    ];

    /// The number of leading columns that identify a row and cannot be hidden.
    pub const FIXED_COUNT: usize = 3;

    /// Returns the column's header text.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::State => "State",
            Self::Node => "Node",
            Self::Host => "Host",
            Self::Configuration => "Configuration",
            Self::Generation => "Generation",
            Self::Requests => "Requests/s",
            Self::Errors => "Errors",
            Self::P99 => "p99",
            Self::Cpu => "CPU",
            Self::Memory => "Memory",
            Self::Runtime => "Runtime",
            Self::Lease => "Lease left",
            Self::Connections => "Connections",
            Self::Address => "Address",
            Self::NodeVersion => "Program",
            Self::Manager => "Session with",
            Self::Joined => "Joined",
            Self::Labels => "Labels",
        }
    }

    /// Returns the identifier that is used in CSS classes, test ids and local storage.
    #[must_use]
    pub fn key(self) -> &'static str {
        match self {
            Self::State => "state",
            Self::Node => "node",
            Self::Host => "host",
            Self::Configuration => "configuration",
            Self::Generation => "generation",
            Self::Requests => "requests",
            Self::Errors => "errors",
            Self::P99 => "p99",
            Self::Cpu => "cpu",
            Self::Memory => "memory",
            Self::Runtime => "runtime",
            Self::Lease => "lease",
            Self::Connections => "connections",
            Self::Address => "address",
            Self::NodeVersion => "program",
            Self::Manager => "manager",
            Self::Joined => "joined",
            Self::Labels => "labels",
        }
    }

    /// Whether the first click sorts in descending order. Metrics start with the largest value, and text sorts alphabetically.
    #[must_use]
    pub fn descending_by_default(self) -> bool {
        matches!(
            self,
            Self::State
                | Self::Requests
                | Self::Errors
                | Self::P99
                | Self::Cpu
                | Self::Memory
                | Self::Connections
                | Self::Joined
        )
    }

    /// Whether the column is numeric, and therefore right-aligned.
    #[must_use]
    pub fn is_number(self) -> bool {
        matches!(
            self,
            Self::Generation
                | Self::Requests
                | Self::Errors
                | Self::P99
                | Self::Cpu
                | Self::Memory
                | Self::Connections
                | Self::Lease
        )
    }

    fn is_visible_by_default(self) -> bool {
        !matches!(
            self,
            Self::Connections
                | Self::Address
                | Self::NodeVersion
                | Self::Manager
                | Self::Joined
                | Self::Labels
        )
    }
}

/// Parses the column list from local storage, or returns the default columns if none was saved.
#[must_use]
pub fn from_saved(saved: Option<&str>) -> Vec<NodeColumn> {
    let is_visible = |index: usize, column: NodeColumn| {
        index < NodeColumn::FIXED_COUNT
            || saved.map_or(column.is_visible_by_default(), |saved| {
                saved.split(',').any(|key| key == column.key())
            })
    };
    let all = NodeColumn::ALL.into_iter().enumerate();
    all.filter(|(index, column)| is_visible(*index, *column))
        .map(|(_, column)| column)
        .collect()
}

/// Returns `columns` with `column` added or removed, in display order.
#[must_use]
pub fn toggled(columns: &[NodeColumn], column: NodeColumn) -> Vec<NodeColumn> {
    let is_visible = |c: &NodeColumn| columns.contains(c) != (*c == column);
    NodeColumn::ALL.into_iter().filter(is_visible).collect()
}

/// Serialises the column list for local storage.
#[must_use]
pub fn to_saved(columns: &[NodeColumn]) -> String {
    let keys: Vec<&str> = columns.iter().map(|c| c.key()).collect();
    keys.join(",")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_choice_is_remembered_and_the_first_columns_always_stay() {
        let defaults = from_saved(None);
        assert_eq!(defaults.len(), 12);
        let fewer = toggled(&defaults, NodeColumn::Cpu);
        assert!(!fewer.contains(&NodeColumn::Cpu));
        let more = toggled(&fewer, NodeColumn::Address);
        assert_eq!(more[3], NodeColumn::Address);
        assert_eq!(from_saved(Some(&to_saved(&more))), more);
        assert_eq!(
            from_saved(Some("")),
            NodeColumn::ALL[..NodeColumn::FIXED_COUNT]
        );
        assert_eq!(from_saved(Some("nonsense")).len(), NodeColumn::FIXED_COUNT);
    }

    #[test]
    fn no_two_columns_share_a_key() {
        let mut keys = NodeColumn::ALL.map(NodeColumn::key).to_vec();
        keys.sort_unstable();
        keys.dedup();
        assert_eq!(keys.len(), NodeColumn::ALL.len());
    }
}
