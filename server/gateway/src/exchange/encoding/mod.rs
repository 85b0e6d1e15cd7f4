//! Body formats: decodes backend responses (`encoding`) and renders responses for clients (`output_encoding`).

pub mod decode;
pub mod error_details;
mod feed;
pub mod render;
mod xml;
mod xml_tree;
mod yaml;
