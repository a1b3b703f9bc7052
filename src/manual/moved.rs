//! The pages of released versions that have become sections. Scripts, alerts and programs still use their names.

use crate::{Page, page_name};

macro_rules! moved {
    ($($name:ident $(= $with_hyphen:literal)?: $($page:ident $anchor:literal),+;)*) => {
        /// The module of each former page, with the module and the anchor of each section that has its content.
        const MOVED: &[(&str, &[(&str, &str)])] = &[$((stringify!($name), &[$((stringify!($page), $anchor)),+])),*];

        pub(crate) const FORMER_PAGES: &[Page] =
            &[$(Page { name: page_name!($name $($with_hyphen)?), text: [$(crate::$page::PAGE),+][0].text }),*];

        $(
            $(#[doc = concat!("See [`", stringify!($page), "#", $anchor, "`](../", stringify!($page), "/index.html#", $anchor, ").")])+
            pub mod $name {}
        )*
    };
}

moved! {
    audit: security "the-audit-log", formats "audit-events-of-one-node", formats "audit-events-of-all-nodes";
    channels: redis "pubsub-channels", protocols "limits-of-channels";
    cluster: start "run-a-cluster", members "split-brain", on_call "the-wrong-cluster";
    configuration: commands "configuration";
    data: formats "the-data-directory", on_call "full-disk", backups "never-start-a-node-on-an-old-copy";
    durability: how_it_works "what-is-durable-when";
    embedding: clients "embed-a-cluster";
    expiry: keys "expiry", coordination "leases";
    export: keys "export-and-import";
    go: clients "a-program-in-go", clients "run-the-examples-with-tls-and-a-login";
    history: keys "ranges-and-the-history";
    installing: start "install", start "packages";
    leader: members "leader-changes-and-failover";
    lines: http "the-line-protocol", messages "error-codes";
    live_page = "live-page": monitoring "the-live-page";
    locks: coordination "locks-and-elections";
    overload: monitoring "overload";
    programs: clients "the-rust-client", protocols "frames";
    python: clients "a-program-in-python", clients "run-the-examples-with-tls-and-a-login";
    recovery: on_call "disaster-recovery";
    retries: clients "safe-retries";
    runbooks: etcd_operations "etcds-runbooks";
    scripts: redis "lua-scripts", protocols "limits-of-scripts";
    service: production "packages-and-systemd";
    slow: monitoring "slow-requests", messages "causes-of-slow-requests";
    takeover: swap "the-takeover";
    tls: security "tls-and-certificates", etcd_flags "tls-with-the-flags-of-etcd";
    transactions: keys "conditions-transactions-and-counters";
    troubleshooting: messages "troubleshooting", on_call "no-leader-or-no-quorum-a-node-is-down", on_call "data-corruption",
        on_call "two-processes-with-one-id";
    tuning: monitoring "tuning";
    undo: backups "undo-and-undelete";
    users: security "users-permissions-and-quotas", security "the-threat-model";
    watches: coordination "watches";
}

/// The sections that have the content of the former page `name`, as in `security#the-audit-log`. Other names have no such sections.
pub fn moved_to(name: &str) -> Vec<String> {
    let page_name = |module: &str| module.replace('_', "-");
    let sections = MOVED.iter().filter(|(module, _)| page_name(module) == name).flat_map(|(_, sections)| *sections);
    sections.map(|(module, anchor)| format!("{}#{anchor}", page_name(module))).collect()
}
