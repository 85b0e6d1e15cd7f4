//! The `auth/*` namespaces: API keys, token validation, signing and revocation, and credentials for backends.

pub mod api_keys;
pub mod client_credentials;
pub mod identity_headers;
pub mod keys;
pub mod refresh;
pub mod revoker;
pub mod signer;
pub mod validator;
