//! Reads and restores images. `disk/snapshot/image` describes their format.
//!
//! | file | content |
//! |---|---|
//! | `read` | reads an image from any source in order, and checks every byte |
//! | `restore` | makes a data directory from an image |
//! | `source` | the image of a state in memory |

mod read;
mod restore;
mod source;

pub use read::{ImagePart, ImageReader};
pub use restore::{RestoreError, Restored, Restoring};
pub use source::ImageSource;
