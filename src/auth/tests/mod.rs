//! The decisions, the changes and the pace of logins.
