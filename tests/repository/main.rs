//! Checks of the source and the documentation.

mod commit;
#[path = "../common/mod.rs"]
mod common;
mod crates;
mod features;
mod generated_code;
mod layers;
mod licenses;
mod limits;
mod links;
mod manual;
mod mutants;
mod problems;
mod reference;
mod rust_version;
mod source_map;
mod test_lists;
mod unicode_tables;
