//! Compiles the `.proto` files without `protoc`.

#[path = "src/wire_names.rs"]
mod wire_names;

use prost_build::{Config, Service, ServiceGenerator};

/// Generates tonic's clients and servers. Renamed services and methods have their current names in Rust, but keep their
/// old names in gRPC paths.
struct WithWireNames(Box<dyn ServiceGenerator>);

impl ServiceGenerator for WithWireNames {
    fn generate(&mut self, mut service: Service, code: &mut String) {
        for name in service.methods.iter_mut().map(|method| &mut method.proto_name).chain([&mut service.proto_name]) {
            if let Some((_, wire_name)) = wire_names::WIRE_NAMES.iter().find(|(renamed, _)| renamed == name) {
                *name = (*wire_name).to_owned();
            }
        }
        self.0.generate(service, code);
    }

    fn finalize(&mut self, code: &mut String) {
        self.0.finalize(code);
    }
}

fn main() -> Result<(), Box<dyn std::error::Error>> {
    let files = [
        "stator/link.proto",
        "stator/join.proto",
        "stator/region.proto",
        "stator/admin.proto",
        "stator/backups.proto",
        "stator/anti_entropy.proto",
        "stator/disk.proto",
        "stator/scale_out.proto",
        "stator/console.proto",
        "stator/history.proto",
        "stator/usage.proto",
        "stator/faults.proto",
    ];
    println!("cargo:rerun-if-changed=stator");
    let descriptors = protox::compile(files, ["."])?;
    let services = WithWireNames(tonic_prost_build::configure().service_generator());
    Config::new().bytes(["."]).service_generator(Box::new(services)).compile_fds(descriptors)?;
    Ok(())
}
