//! The traits on which the library's users rely.

use raftkv::node::{EmbeddedCluster, EmbeddedSettings, MemoryDisk, Node, Settings};

#[test]
fn the_types_for_nodes_describe_themselves() {
    let cluster = EmbeddedCluster::start(EmbeddedSettings::default()).unwrap();
    let text = format!("{cluster:?}");
    assert!(text.contains("storage: Volatile") && text.contains("running: ["), "{text}");
    assert!(format!("{:?}", cluster.client(cluster.ids()[0])).contains("EmbeddedClient"));
    assert!(format!("{:?}", MemoryDisk::default()).starts_with("MemoryDisk"));

    let folder = tempfile::tempdir().unwrap();
    let settings = Settings::new(cluster.ids()[0], "127.0.0.1:0".into(), Vec::new(), folder.path().join("node"));
    let node = Node::start(&settings).unwrap();
    assert!(format!("{node:?} {:?}", node.stopper()).contains(&node.address().to_string()));
    node.stopper().stop();
    node.wait();
}
