//! The `auth/*` namespaces: token validation, signing and revocation, and credentials for backends.

pub mod client_credentials;
pub mod keys;
pub mod refresh;
pub mod revoker;
pub mod signer;
pub mod validator;
