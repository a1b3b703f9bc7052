//! gRPC's reflection service. It sends the protobuf descriptors of etcd's services, so that tools such as grpcurl work
//! without the files in `proto`. Runs on an event loop of the HTTP port, and sends no request to the node.

use bytes::Bytes;

use crate::messages::grpc_reflection_v1::server_reflection_request::MessageRequest;
use crate::messages::grpc_reflection_v1::server_reflection_response::MessageResponse;
use crate::messages::grpc_reflection_v1::{
    ErrorResponse, ExtensionNumberResponse, FileDescriptorResponse, ListServiceResponse, ServerReflectionRequest,
    ServerReflectionResponse, ServiceResponse,
};
use crate::schema::{FileDescriptor, SCHEMA};
use crate::status::Code;
use crate::step::{Context, HandlerStep, StepResult, WakeOn, wait};

/// Answers one request of the stream in each step.
pub(crate) fn serve(cx: &mut Context<'_>) -> StepResult {
    let Some(request) = cx.next_message::<ServerReflectionRequest>()? else {
        return if cx.call.has_input_ended { Ok(HandlerStep::Done) } else { wait(WakeOn::Input, serve) };
    };
    let not_found = || {
        let error_message = "the served files have nothing with this name".to_string();
        MessageResponse::ErrorResponse(ErrorResponse { error_code: Code::NotFound as i32, error_message })
    };
    let message_response = Some(request.message_request.as_ref().and_then(look_up).unwrap_or_else(not_found));
    cx.send(&ServerReflectionResponse {
        valid_host: request.host.clone(),
        original_request: Some(request),
        message_response,
    });
    wait(WakeOn::NextTurn, serve)
}

/// Returns `None` if no served file has the requested name.
fn look_up(request: &MessageRequest) -> Option<MessageResponse> {
    match request {
        MessageRequest::ListServices(_) => {
            let names = |(file, _): &'static (FileDescriptor, Bytes)| {
                file.services
                    .iter()
                    .map(|service| ServiceResponse { name: format!("{}.{}", file.package, service.name) })
            };
            Some(MessageResponse::ListServicesResponse(ListServiceResponse {
                service: SCHEMA.files.iter().flat_map(names).collect(),
            }))
        }
        MessageRequest::FileByFilename(name) => file_with_imports(|file| file.name == *name),
        MessageRequest::FileContainingSymbol(symbol) => file_with_imports(|file| defines(file, symbol)),
        MessageRequest::AllExtensionNumbersOfType(name) => {
            let none = ExtensionNumberResponse { base_type_name: name.clone(), extension_number: Vec::new() };
            Some(MessageResponse::AllExtensionNumbersResponse(none))
        }
        MessageRequest::FileContainingExtension(_) => None,
    }
}

/// Whether `file` defines `symbol`. A symbol is the full name of a service, a message or an enum, or of an item inside
/// them.
fn defines(file: &FileDescriptor, symbol: &str) -> bool {
    let Some(local) = symbol.strip_prefix(&file.package).and_then(|rest| rest.strip_prefix('.')) else { return false };
    let outermost = local.split('.').next().unwrap_or(local);
    let services = file.services.iter().map(|service| &service.name);
    let types = file.messages.iter().map(|message| &message.name).chain(file.enums.iter().map(|one| &one.name));
    services.chain(types).any(|name| name == outermost)
}

/// Returns the first file for which `is_wanted` holds, and all files that it imports directly or indirectly.
fn file_with_imports(is_wanted: impl Fn(&FileDescriptor) -> bool) -> Option<MessageResponse> {
    let mut files = vec![SCHEMA.files.iter().find(|(file, _)| is_wanted(file))?];
    // The schema lists each file after its imports. So one pass from the end also finds the imports of imports.
    for known in SCHEMA.files.iter().rev() {
        if files.iter().any(|(file, _)| file.imports.contains(&known.0.name)) {
            files.push(known);
        }
    }
    let file_descriptor_proto = files.into_iter().map(|(_, encoded)| encoded.clone()).collect();
    Some(MessageResponse::FileDescriptorResponse(FileDescriptorResponse { file_descriptor_proto }))
}
