//! Backups and restores.
//!
//! | file | content |
//! |---|---|
//! | `image`, `log` | the parts of an image, and the pages of the committed log |
//! | `restored_revision` | the first revision of a restored cluster |

pub(crate) mod image;
pub(crate) mod log;
pub mod restored_revision;
