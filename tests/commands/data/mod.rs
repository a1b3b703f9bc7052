//! The commands that copy, restore and examine the data of a cluster.

mod backup;
mod continuous;
mod export;
mod folder_export;
mod folder_import;
mod import;
mod inspect;
mod lifetimes;
mod listings;
mod ownership;
mod recover;
mod restore;
mod streams;
