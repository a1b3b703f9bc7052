//! The protobuf descriptors of etcd's services. gRPC's reflection sends them to clients, and the JSON gateway uses them
//! to translate between JSON and protobuf. The descriptors are decoded from `messages/descriptors.bin` on first use.
//!
//! The structs here mirror protobuf's `descriptor.proto`, but have only the fields that reflection and the gateway
//! need.

use std::collections::BTreeMap;
use std::sync::LazyLock;

use bytes::Bytes;
use prost::Message;

pub static SCHEMA: LazyLock<Schema> = LazyLock::new(Schema::load);

/// The descriptors of all served files. The maps use full names without a leading dot, such as
/// `etcdserverpb.PutRequest`.
#[derive(Default)]
pub struct Schema {
    /// Each file with its encoded descriptor.
    pub(crate) files: Vec<(FileDescriptor, Bytes)>,
    messages: BTreeMap<String, MessageDescriptor>,
    enums: BTreeMap<String, EnumDescriptor>,
}

#[derive(Message)]
struct FileSet {
    #[prost(bytes = "bytes", repeated, tag = "1")]
    files: Vec<Bytes>,
}

#[derive(Message)]
pub(crate) struct FileDescriptor {
    #[prost(string, tag = "1")]
    pub name: String,
    #[prost(string, tag = "2")]
    pub package: String,
    #[prost(string, repeated, tag = "3")]
    pub imports: Vec<String>,
    #[prost(message, repeated, tag = "4")]
    pub messages: Vec<MessageDescriptor>,
    #[prost(message, repeated, tag = "5")]
    pub enums: Vec<EnumDescriptor>,
    #[prost(message, repeated, tag = "6")]
    pub services: Vec<ServiceDescriptor>,
}

#[derive(Clone, Message)]
pub struct MessageDescriptor {
    #[prost(string, tag = "1")]
    pub name: String,
    #[prost(message, repeated, tag = "2")]
    pub fields: Vec<FieldDescriptor>,
    #[prost(message, repeated, tag = "4")]
    enums: Vec<EnumDescriptor>,
}

#[derive(Clone, Message)]
pub struct FieldDescriptor {
    #[prost(string, tag = "1")]
    pub name: String,
    #[prost(uint32, tag = "3")]
    pub number: u32,
    #[prost(int32, tag = "4")]
    label: i32,
    #[prost(int32, tag = "5")]
    type_number: i32,
    #[prost(string, tag = "6")]
    type_name: String,
    /// The name in camel case.
    #[prost(string, tag = "10")]
    pub json_name: String,
}

#[derive(Clone, Message)]
pub struct EnumDescriptor {
    #[prost(string, tag = "1")]
    pub name: String,
    #[prost(message, repeated, tag = "2")]
    pub values: Vec<EnumValue>,
}

#[derive(Clone, Message)]
pub struct EnumValue {
    #[prost(string, tag = "1")]
    pub name: String,
    #[prost(uint64, tag = "2")]
    pub number: u64,
}

#[derive(Message)]
pub(crate) struct ServiceDescriptor {
    #[prost(string, tag = "1")]
    pub name: String,
    #[prost(message, repeated, tag = "2")]
    pub methods: Vec<MethodDescriptor>,
}

#[derive(Message)]
pub(crate) struct MethodDescriptor {
    #[prost(string, tag = "1")]
    pub name: String,
    #[prost(string, tag = "2")]
    input: String,
    #[prost(string, tag = "3")]
    output: String,
}

/// The types of fields that occur in the served files.
#[derive(Clone, Copy)]
pub enum FieldType {
    Bool,
    Int64,
    Uint64,
    /// An `int32` or a `uint32`.
    Number32,
    Text,
    Bytes,
    Enum(&'static EnumDescriptor),
    Message(&'static MessageDescriptor),
}

impl FieldDescriptor {
    pub fn is_repeated(&self) -> bool {
        const LABEL_REPEATED: i32 = 3;
        self.label == LABEL_REPEATED
    }

    pub fn field_type(&self) -> FieldType {
        // The numbers are those of `FieldDescriptorProto.Type` in `descriptor.proto`.
        match self.type_number {
            3 => FieldType::Int64,
            4 => FieldType::Uint64,
            5 | 13 => FieldType::Number32,
            8 => FieldType::Bool,
            9 => FieldType::Text,
            11 => FieldType::Message(SCHEMA.message(&self.type_name)),
            12 => FieldType::Bytes,
            14 => FieldType::Enum(&SCHEMA.enums[&self.type_name[1..]]),
            other => unreachable!("no served file has a field of type {other}"),
        }
    }
}

impl Schema {
    fn load() -> Schema {
        let set = FileSet::decode(Bytes::from_static(include_bytes!("messages/descriptors.bin")));
        let mut schema = Schema::default();
        for encoded in set.expect("a test has made the file").files {
            let file = FileDescriptor::decode(encoded.clone()).expect("a test has made the file");
            schema.add_enums(&file.package, &file.enums);
            for message in &file.messages {
                let name = format!("{}.{}", file.package, message.name);
                schema.add_enums(&name, &message.enums);
                schema.messages.insert(name, message.clone());
            }
            schema.files.push((file, encoded));
        }
        schema
    }

    fn add_enums(&mut self, scope: &str, enums: &[EnumDescriptor]) {
        self.enums.extend(enums.iter().map(|one| (format!("{scope}.{}", one.name), one.clone())));
    }

    /// Finds the message that another descriptor refers to. Such a `reference` begins with a dot.
    fn message(&self, reference: &str) -> &MessageDescriptor {
        &self.messages[&reference[1..]]
    }

    /// The descriptors of the request and of the response for a method's path, such as `/etcdserverpb.KV/Put`.
    pub fn messages_of(&self, path: &str) -> Option<[&MessageDescriptor; 2]> {
        let (service, method) = path.strip_prefix('/')?.split_once('/')?;
        let (package, service) = service.rsplit_once('.')?;
        let (file, _) = self.files.iter().find(|(file, _)| file.package == package)?;
        let service = file.services.iter().find(|known| known.name == service)?;
        let method = service.methods.iter().find(|known| known.name == method)?;
        Some([self.message(&method.input), self.message(&method.output)])
    }
}
