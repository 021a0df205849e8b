//! Generates messages and services from `proto/csi.proto`.

fn main() -> Result<(), Box<dyn std::error::Error>> {
    println!("cargo:rerun-if-changed=proto/csi.proto");
    tonic_prost_build::configure().compile_fds(protox::compile(["proto/csi.proto"], ["proto"])?)?;
    Ok(())
}
