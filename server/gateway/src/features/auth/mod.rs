//! The `auth/*` namespaces: API keys, passwords, forward authentication, token validation, signing and revocation, and credentials for backends.

pub mod alternatives;
pub mod api_keys;
pub mod basic;
pub mod client_credentials;
pub mod forward;
pub mod identity_headers;
pub mod keys;
pub mod refresh;
pub mod revoker;
pub mod signer;
pub mod validator;

fn fnv1_128(bytes: &[u8]) -> u128 {
    const OFFSET_BASIS: u128 = 0x6c62_272e_07bb_0142_62b8_2175_6295_c58d;
    const PRIME: u128 = 0x0100_0000_0000_0000_0000_013b;
    let step = |hash: u128, byte: &u8| hash.wrapping_mul(PRIME) ^ u128::from(*byte);
    bytes.iter().fold(OFFSET_BASIS, step)
}
