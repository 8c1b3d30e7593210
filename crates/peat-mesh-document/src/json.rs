//! JSON as clients write and read it: parsing, patches, tagged values, and the content that a document shows.

pub(crate) mod features;
pub(crate) mod parse;
pub(crate) mod patch;
pub(crate) mod print;
pub(crate) mod registers;
pub(crate) mod time;
pub(crate) mod value;
pub(crate) mod view;
