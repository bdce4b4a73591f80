//! Compiles `proto/` with protox, so that no protoc is needed. Servers, clients and descriptors are generated only with
//! the `services` feature; `quorate-core` uses only the messages.

use std::error::Error;
use std::path::PathBuf;

use prost::Message;
use protox::prost_reflect::{DescriptorPool, Kind};

const PROTOS: [&str; 23] = [
    "mvccpb/kv.proto",
    "authpb/auth.proto",
    "membershippb/membership.proto",
    "leasepb/lease.proto",
    "etcdserverpb/header.proto",
    "etcdserverpb/kv.proto",
    "etcdserverpb/watch.proto",
    "etcdserverpb/lease.proto",
    "etcdserverpb/cluster.proto",
    "etcdserverpb/maintenance.proto",
    "etcdserverpb/auth.proto",
    "etcdserverpb/raft_internal.proto",
    "v3lockpb/v3lock.proto",
    "v3electionpb/v3election.proto",
    "quorate/v1/admin.proto",
    "quorate/v1/backup.proto",
    "quorate/v1/history.proto",
    "quorate/v1/migration.proto",
    "quorate/v1/recovery.proto",
    "quorate/v1/standby.proto",
    "quorate/v1/usage.proto",
    "grpc/health/v1/health.proto",
    "opentelemetry/trace.proto",
];

fn main() -> Result<(), Box<dyn Error>> {
    println!("cargo:rerun-if-changed=proto");
    let services = std::env::var_os("CARGO_FEATURE_SERVICES").is_some();
    let descriptors = protox::compile(PROTOS, ["proto"])?;
    let out = PathBuf::from(std::env::var_os("OUT_DIR").ok_or("cargo sets OUT_DIR")?);
    std::fs::write(out.join("internal_request.rs"), schema(&descriptors.encode_to_vec())?)?;
    if services {
        let mut bare = descriptors.clone();
        bare.file.iter_mut().for_each(|file| file.source_code_info = None);
        std::fs::write(out.join("descriptors.bin"), bare.encode_to_vec())?;
    }
    let generated = tonic_prost_build::configure().build_client(services).build_server(services).bytes(".");
    // prost omits these traits if a message contains a list of messages, but released versions have them.
    let comparable = ["GroupState", "MemberTask", "StandbyState", "StandbyStatusResponse"].iter();
    let generated =
        comparable.fold(generated, |generated, name| generated.message_attribute(name, "#[derive(Eq, Hash)]"));
    generated.codec_path("crate::codec::Exact").compile_fds(descriptors)?;
    Ok(())
}

/// The table for `src/schema.rs`.
fn schema(descriptors: &[u8]) -> Result<String, Box<dyn Error>> {
    let root = DescriptorPool::decode(descriptors)?.get_message_by_name("etcdserverpb.InternalRaftRequest");
    let (mut messages, mut rows) = (vec![root.ok_or("InternalRaftRequest is missing")?], Vec::new());
    while let Some(message) = messages.get(rows.len()).cloned() {
        let mut row = Vec::new();
        for field in message.fields() {
            let kind = match field.kind() {
                Kind::Bool | Kind::Int64 | Kind::Uint64 | Kind::Enum(_) if !field.is_list() => "Varint".to_owned(),
                Kind::Bytes => "Bytes".to_owned(),
                Kind::String => "String".to_owned(),
                Kind::Message(nested) => {
                    let known = messages.iter().position(|known| *known == nested);
                    let index = known.unwrap_or(messages.len());
                    messages.extend(known.is_none().then_some(nested));
                    format!("Message({index})")
                }
                _ => return Err(format!("src/schema.rs lacks the type of {}", field.full_name()).into()),
            };
            row.push(format!("({}, Field::{kind})", field.number()));
        }
        rows.push(format!("&[{}]", row.join(", ")));
    }
    Ok(format!("&[{}]", rows.join(",\n")))
}
