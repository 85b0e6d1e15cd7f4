//! The extractors that authenticate and authorize a caller, and the client addresses and browser credentials they rely on.

pub mod access;
pub mod forwarded;
pub mod signed_out;
pub mod ticket;
