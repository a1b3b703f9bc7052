//! Many leases, large leases, and comparisons over large ranges.
