//! Takes over etcd's data in the data directory.

use super::Setup;
use super::flags::Flags;
use super::tls::EtcdTls;

pub fn run(_flags: &Flags, _tls: &EtcdTls, setup: &mut Setup) -> Result<(), String> {
    if setup.settings.data_dir.join("member").exists() {
        return Err(format!("{} has etcd's data", setup.settings.data_dir.display()));
    }
    Ok(())
}
