//! The quota and compaction.
