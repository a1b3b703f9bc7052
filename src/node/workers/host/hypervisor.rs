//! Finds out whether this machine is a virtual one. Reads the kernel's files, so only Linux can tell.

use super::kernel_files::read_text;

/// Parts of the names that hypervisors put into a guest's firmware tables. Arm has no flag for a hypervisor in its processor.
const FIRMWARE_NAMES: [&str; 9] = [
    "QEMU",
    "KVM",
    "VMware",
    "Virtual", // Hyper-V, VirtualBox, Parallels and Apple
    "OpenStack",
    "Cloud Hypervisor",
    "Amazon EC2",
    "Google Compute Engine",
    "linux,dummy-virt", // qemu and Firecracker, in a device tree
];

/// A container counts as the machine on which it runs.
pub fn is_present() -> bool {
    is_present_with(|path| read_text(path).ok())
}

fn is_present_with(read: impl Fn(&str) -> Option<String>) -> bool {
    let processors = read("/proc/cpuinfo").unwrap_or_default();
    if let Some(flags) = processors.lines().find_map(|line| line.strip_prefix("flags")) {
        return flags.split_ascii_whitespace().any(|flag| flag == "hypervisor");
    }
    let files = ["/sys/class/dmi/id/sys_vendor", "/sys/class/dmi/id/product_name", "/proc/device-tree/compatible"];
    let firmware: String = files.into_iter().filter_map(&read).collect();
    // Amazon's physical machines have the same vendor as its virtual ones, and names such as c7g.metal.
    let is_named = FIRMWARE_NAMES.iter().any(|name| firmware.contains(name)) && !firmware.contains(".metal");
    is_named || read("/sys/hypervisor/type").is_some()
}

#[cfg(test)]
mod tests {
    use super::*;

    const ARM: (&str, &str) = ("/proc/cpuinfo", "processor\t: 0\nFeatures\t: fp asimd\n");
    const VENDOR: &str = "/sys/class/dmi/id/sys_vendor";
    const PRODUCT: &str = "/sys/class/dmi/id/product_name";

    fn is_found(files: &[(&str, &str)]) -> bool {
        is_present_with(|path| files.iter().find(|(name, _)| *name == path).map(|(_, text)| text.to_string()))
    }

    #[test]
    fn on_x86_only_the_flag_of_the_processor_counts() {
        assert!(is_found(&[("/proc/cpuinfo", "model name\t: A\nflags\t\t: fpu hypervisor lahf_lm\n")]));
        assert!(!is_found(&[("/proc/cpuinfo", "model name\t: hypervisor\nflags\t\t: fpu vmx\n"), (VENDOR, "QEMU\n")]));
    }

    #[test]
    fn on_arm_the_firmware_names_the_hypervisor() {
        assert!(is_found(&[ARM, (VENDOR, "Amazon EC2\n"), (PRODUCT, "c7g.large\n")]));
        assert!(is_found(&[ARM, (VENDOR, "Microsoft Corporation\n"), (PRODUCT, "Virtual Machine\n")]));
        assert!(is_found(&[ARM, ("/proc/device-tree/compatible", "linux,dummy-virt\0")]));
        assert!(is_found(&[ARM, ("/sys/hypervisor/type", "xen\n")]));
        assert!(!is_found(&[ARM, (VENDOR, "Amazon EC2\n"), (PRODUCT, "c7g.metal\n")]));
        assert!(!is_found(&[ARM, ("/proc/device-tree/compatible", "raspberrypi,5-model-b\0")]));
        assert!(!is_found(&[]));
    }
}
