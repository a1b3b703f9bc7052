//! On this system, a thread can't have credentials of its own. So root stays root, and its new files belong to root.

use std::io;
use std::path::Path;

use crate::error::OpenError;

pub struct OwnerRights(());

impl OwnerRights {
    pub fn assume(_data_dir: &Path) -> Result<OwnerRights, OpenError> {
        Ok(OwnerRights(()))
    }

    pub fn assume_with_etcd_log(_data_dir: &Path, _wal_dir: Option<&Path>) -> Result<OwnerRights, OpenError> {
        Ok(OwnerRights(()))
    }

    pub fn assume_for_file(_path: &Path) -> io::Result<OwnerRights> {
        Ok(OwnerRights(()))
    }

    pub fn assume_for_node(_data_dir: &Path) -> Result<OwnerRights, OpenError> {
        Ok(OwnerRights(()))
    }

    pub fn assume_for_log(_path: &Path, _data_dir: &Path) -> io::Result<OwnerRights> {
        Ok(OwnerRights(()))
    }

    pub fn notes(&self) -> &[String] {
        &[]
    }
}

pub fn as_root<T>(work: impl FnOnce() -> T) -> T {
    work()
}
