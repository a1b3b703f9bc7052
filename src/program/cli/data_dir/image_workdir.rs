//! Finds a relative data directory that an earlier image has stored below `/`.
//!
//! The image has etcd's working directory, but the image of version 0.3.1 had `/`. Without this search, a new image would serve
//! an empty store beside the old data, and perhaps outside of the volume.
//!
//! | below `/` | below the image's working directory | the chosen working directory |
//! |---|---|---|
//! | data | data | none: the program stops |
//! | data | no data | `/` |
//! | a volume without data | neither data nor a volume | `/` |
//! | anything else | anything else | that of the image |

use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use crate::output::print_error;

/// The image sets this variable to its working directory. So the search stays off elsewhere, also after `docker run -w`.
const WORKDIR_VARIABLE: &str = "RAFTKV_IMAGE_WORKDIR";

/// One of these names is in each directory that a node or etcd has used.
const SIGNS_OF_DATA: [&str; 2] = ["identity", "member"];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Content {
    Data,
    EmptyVolume,
    Nothing,
}

#[derive(Debug, PartialEq, Eq)]
enum Choice {
    Root,
    Workdir,
    Ambiguous,
}

/// Changes the working directory to `/` if `data_dir` belongs there. All other relative paths then also keep their old meaning.
pub fn choose_working_directory(data_dir: &Path) -> Result<(), String> {
    let Some(workdir) = image_workdir().filter(|_| data_dir.is_relative()) else { return Ok(()) };
    let old: PathBuf = Path::new("/").join(data_dir).components().collect();
    let new: PathBuf = workdir.join(data_dir).components().collect();
    if old.canonicalize().is_ok_and(|old| new.canonicalize().is_ok_and(|new| old == new)) {
        return Ok(());
    }
    match choose(content_of(&old), content_of(&new)) {
        Choice::Workdir => Ok(()),
        Choice::Root => {
            std::env::set_current_dir("/")
                .map_err(|error| format!("can't change the working directory to /: {error}"))?;
            print_error(&format!(
                "warning: the data directory is {}, as in earlier images, so relative paths start at / instead of {}; name it \
                 with an absolute --data-dir",
                old.display(),
                workdir.display()
            ));
            Ok(())
        }
        Choice::Ambiguous => Err(format!(
            "both {} and {} hold data: earlier images used the first, and this image would use the second; name the right one \
             with an absolute --data-dir",
            old.display(),
            new.display()
        )),
    }
}

fn image_workdir() -> Option<PathBuf> {
    let of_image = PathBuf::from(std::env::var_os(WORKDIR_VARIABLE)?);
    std::env::current_dir().ok().filter(|current| *current == of_image)
}

fn choose(below_root: Content, below_workdir: Content) -> Choice {
    match (below_root, below_workdir) {
        (Content::Data, Content::Data) => Choice::Ambiguous,
        (Content::Data, _) | (Content::EmptyVolume, Content::Nothing) => Choice::Root,
        _ => Choice::Workdir,
    }
}

fn content_of(directory: &Path) -> Content {
    // A directory that this user can't search may hold data. Its use then fails with the cause.
    if SIGNS_OF_DATA.iter().any(|name| directory.join(name).try_exists().unwrap_or(directory.is_dir())) {
        return Content::Data;
    }
    let device = |path: &Path| path.ancestors().find_map(|folder| folder.metadata().ok()).map(|about| about.dev());
    if device(directory) == device(Path::new("/")) { Content::Nothing } else { Content::EmptyVolume }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_empty_volume_below_the_root_counts_only_if_the_data_would_otherwise_miss_all_volumes() {
        assert_eq!(choose(Content::EmptyVolume, Content::Nothing), Choice::Root);
        assert_eq!(choose(Content::EmptyVolume, Content::EmptyVolume), Choice::Workdir);
        assert_eq!(choose(Content::EmptyVolume, Content::Data), Choice::Workdir);
        assert_eq!(choose(Content::Nothing, Content::Nothing), Choice::Workdir);
    }

    #[cfg(target_os = "linux")]
    #[test]
    fn a_missing_directory_is_on_the_file_system_of_its_nearest_parent() {
        assert_eq!(content_of(Path::new("/proc/no such/folder")), Content::EmptyVolume);
        assert_eq!(content_of(Path::new("/no such/folder")), Content::Nothing);
    }
}
