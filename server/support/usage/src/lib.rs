//! The vocabulary for what clients use: the names in their requests, and the media types of their responses. Gateways count
//! them, the group stores the counts, and a diff or the judge compares a change with them.

mod counts;
mod media_type;
mod name_list;

pub use counts::{
    CORS_METHOD, CORS_PATH, InputCounts, InputKind, InputName, MAX_LISTED_NAMES, MAX_NAME_BYTES,
    MAX_WILDCARD_NAMES, NameCount, NameMatch,
};
pub use media_type::MediaType;
pub use name_list::NameList;
