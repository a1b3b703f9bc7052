//! Clusters in the test's process.

mod crash;
mod damage;
mod embedding;
mod lost_snapshots;
mod reclaiming;
mod replay;
mod space;
mod user_programs;
