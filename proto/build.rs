//! Compiles the `.proto` files without `protoc`.

fn main() -> Result<(), Box<dyn std::error::Error>> {
    let files = [
        "stator/link.proto",
        "stator/join.proto",
        "stator/region.proto",
        "stator/admin.proto",
        "stator/backups.proto",
        "stator/anti_entropy.proto",
    ];
    println!("cargo:rerun-if-changed=stator");
    let descriptors = protox::compile(files, ["."])?;
    tonic_prost_build::configure().bytes(".").compile_fds(descriptors)?;
    Ok(())
}
