//! Who may use the peer URLs, with authentication and without.
