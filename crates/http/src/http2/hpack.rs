//! Header compression for HTTP/2 (RFC 7541).

mod decoder;
mod encoder;
mod field;
pub mod huffman;
mod static_table;

pub use decoder::{HpackDecoder, integer as decode_integer};
pub use encoder::{Encoder, integer as encode_integer};
pub use field::{HpackField, HpackName};

/// Size of each dynamic table: the default of SETTINGS_HEADER_TABLE_SIZE.
const TABLE_SIZE: usize = 4096;
/// The size of a field in addition to its text, for the table and for
/// SETTINGS_MAX_HEADER_LIST_SIZE.
const OVERHEAD: usize = 32;

// The high bits of a first byte select the representation (RFC 7541, section 6). The other bits
// are the prefix of an integer.
const INDEXED: u8 = 0x80;
const LITERAL_WITH_INDEXING: u8 = 0x40;
const TABLE_SIZE_UPDATE: u8 = 0x20;
const LITERAL_NEVER_INDEXED: u8 = 0x10;
const LITERAL_WITHOUT_INDEXING: u8 = 0;

// The widths of those prefixes: for an indexed field, for the name of a literal with indexing, for
// a table size, and for the name of the other literals.
const INDEX_BITS: u32 = 7;
const INDEXING_NAME_BITS: u32 = 6;
const SIZE_BITS: u32 = 5;
const NAME_BITS: u32 = 4;
#[cfg(test)]
mod tests;
