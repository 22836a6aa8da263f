//! Compiles the public service, and lists its methods and fields for the check against breaking changes.

use std::fmt::Write;
use std::path::Path;

const FILE: &str = "proto/meridian/v1/database.proto";

fn main() -> Result<(), Box<dyn std::error::Error>> {
    let mut compiler = protox::Compiler::new(["proto"])?;
    compiler.include_source_info(true).open_file(FILE)?;
    let pool = compiler.descriptor_pool();
    let mut listing = String::new();
    for method in pool.services().flat_map(|service| service.methods().collect::<Vec<_>>()) {
        let stream = |is_stream| if is_stream { "stream " } else { "" };
        let input = format!("{}{}", stream(method.is_client_streaming()), method.input().name());
        let output = format!("{}{}", stream(method.is_server_streaming()), method.output().name());
        writeln!(listing, "{}({input}) returns ({output})", method.full_name())?;
    }
    for field in pool.all_messages().flat_map(|message| message.fields().collect::<Vec<_>>()) {
        let repeated = if field.is_list() { "repeated " } else { "" };
        let oneof = field.containing_oneof().map(|oneof| format!(" in {}", oneof.name())).unwrap_or_default();
        writeln!(listing, "{} = {}: {repeated}{:?}{oneof}", field.full_name(), field.number(), field.kind())?;
    }
    std::fs::write(Path::new(&std::env::var("OUT_DIR")?).join("listing.txt"), listing)?;
    tonic_prost_build::configure().bytes(".").compile_fds(compiler.file_descriptor_set())?;
    println!("cargo::rerun-if-changed={FILE}");
    Ok(())
}
