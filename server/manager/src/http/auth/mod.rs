//! Authentication and authorization: who a caller is, what each operation demands, and the records
//! of reads and refusals.

pub mod authenticate;
pub mod caller;
pub mod forwarded;
pub mod guard;
pub mod permission;
pub mod request_log;
mod rights;
pub mod signed_out;
pub mod ticket;
