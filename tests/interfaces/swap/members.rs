//! Members with names and URLs.
