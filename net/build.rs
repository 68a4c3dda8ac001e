//! Compiles `proto/*.proto` into messages and clients, with protox in place of protoc.
//!
//! No server traits are generated, because the services use our own `Call` and `Reply`
//! (src/call.rs) and no framework's types. The clients are for the command line and for tests.
//! Their common code is in src/proto/stub.rs.

#[path = "../storage/build.rs"]
mod test_aids;

use std::error::Error;
use std::fmt::Write;
use std::path::{Path, PathBuf};

use prost_build::{Method, Service, ServiceGenerator};

const PROTO_DIR: &str = "proto";

fn main() -> Result<(), Box<dyn Error>> {
    test_aids::main();
    println!("cargo::rerun-if-changed={PROTO_DIR}");
    let mut compiler = protox::Compiler::new([PROTO_DIR])?;
    compiler.include_imports(true).open_files(proto_files(Path::new(PROTO_DIR))?)?;
    let out = PathBuf::from(std::env::var_os("OUT_DIR").ok_or("no OUT_DIR")?);
    std::fs::write(out.join("descriptors.bin"), compiler.encode_file_descriptor_set())?;
    prost_build::Config::new()
        .bytes(["."])
        .btree_map(["."])
        .enable_type_names()
        .service_generator(Box::new(Clients))
        .compile_fds(compiler.file_descriptor_set())?;
    Ok(())
}

/// All .proto files of the directory, sorted by name, so that the build is reproducible.
fn proto_files(directory: &Path) -> Result<Vec<PathBuf>, std::io::Error> {
    let mut files = Vec::new();
    for entry in std::fs::read_dir(directory)? {
        let path = entry?.path();
        if path.extension().is_some_and(|extension| extension == "proto") {
            files.push(path);
        }
    }
    files.sort();
    Ok(files)
}

/// Writes a client for each service, and a constant for each of its methods.
struct Clients;

impl ServiceGenerator for Clients {
    fn generate(&mut self, service: Service, out: &mut String) {
        let path = format!("{}.{}", service.package, service.proto_name);
        let methods: String = service.methods.iter().map(|of| method(&path, of)).collect();
        let name = format!("{}Client", service.name);
        let rpcs: String = service.methods.iter().map(|of| rpc(&path, of)).collect();
        write!(
            out,
            "{rpcs}
            /// Calls of `{path}`.
            #[derive(Clone, Debug)]
            pub struct {name}(crate::proto::stub::Stub);

            impl From<crate::proto::stub::Stub> for {name} {{
                fn from(stub: crate::proto::stub::Stub) -> Self {{
                    Self(stub)
                }}
            }}

            impl {name} {{
                pub fn new(channel: tonic::transport::Channel) -> Self {{
                    Self(crate::proto::stub::Stub::new(channel))
                }}
                {methods}
            }}"
        )
        .expect("a string takes everything");
    }
}

/// Writes the constant of a method, for callers that choose a connection for each call.
fn rpc(service: &str, method: &Method) -> String {
    let Method { name, proto_name, input_type, output_type, .. } = method;
    let name = name.to_uppercase();
    format!(
        "/// `{service}/{proto_name}`
        pub const {name}: crate::proto::stub::Rpc<{input_type}, {output_type}> =
            crate::proto::stub::Rpc::new(\"/{service}/{proto_name}\");\n"
    )
}

fn method(service: &str, method: &Method) -> String {
    let Method { name, proto_name, input_type, output_type, .. } = method;
    let message = format!("impl tonic::IntoRequest<{input_type}>");
    let messages = format!("impl tonic::IntoStreamingRequest<Message = {input_type}>");
    let answers = format!("crate::proto::stub::Streaming<{output_type}>");
    let (takes, into, call, gives) = match (method.client_streaming, method.server_streaming) {
        (false, false) => (message, "into_request", "unary", output_type.clone()),
        (false, true) => (message, "into_request", "listen", answers),
        (true, false) => panic!("{service}/{proto_name}: nobody calls such methods yet"),
        (true, true) => (messages, "into_streaming_request", "converse", answers),
    };
    format!(
        "pub async fn {name}(&mut self, request: {takes}) -> Result<tonic::Response<{gives}>, tonic::Status> {{
            self.0.{call}(\"/{service}/{proto_name}\", request.{into}()).await
        }}\n"
    )
}
