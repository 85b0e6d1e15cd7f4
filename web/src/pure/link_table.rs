//! The content of a table in which each row opens a page.

use super::format;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LinkRow {
    /// Empty for a row that opens nothing.
    pub url: String,
    /// Stands before a name that is a path. Empty for other names.
    pub method: String,
    /// With the method, it is unique within its table.
    pub name: String,
    /// One for each column after the name's.
    pub cells: Vec<TextCell>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TextCell {
    pub text: String,
    /// The class of the text, such as `tag warn`.
    pub class: &'static str,
}

#[derive(Clone, Copy, Debug)]
pub struct Column {
    pub label: &'static str,
    /// The class of its cells, such as `number`.
    pub class: &'static str,
    /// Its value of the parameter `order`, or empty if the table does not sort by it.
    pub order: &'static str,
}

impl Column {
    #[must_use]
    pub const fn new(label: &'static str, class: &'static str) -> Self {
        Self {
            label,
            class,
            order: "",
        }
    }

    #[must_use]
    pub const fn sorted_as(self, order: &'static str) -> Self {
        Self { order, ..self }
    }
}

impl TextCell {
    #[must_use]
    pub fn styled(text: impl Into<String>, class: &'static str) -> Self {
        Self {
            text: text.into(),
            class,
        }
    }

    #[must_use]
    pub fn plain(text: impl Into<String>) -> Self {
        Self::styled(text, "")
    }

    /// Zeros recede, so that the other numbers stand out.
    #[must_use]
    pub fn count(count: u64) -> Self {
        Self::styled(format::integer(count), if count == 0 { "none" } else { "" })
    }
}
