//! Compiles the C++ files against the headers of the RocksDB that `librocksdb-sys` builds.

const SOURCES: [&str; 3] = ["src/rows/encrypted_fs.cc", "src/rows/damage/files.cc", "src/rows/partitioner.cc"];

fn main() {
    for source in SOURCES {
        println!("cargo:rerun-if-changed={source}");
    }
    #[cfg(feature = "rocksdb")]
    {
        let sources = std::env::var("DEP_ROCKSDB_CARGO_MANIFEST_DIR").expect("librocksdb-sys should name its sources");
        let is_macos = std::env::var("CARGO_CFG_TARGET_OS").is_ok_and(|os| os == "macos");
        cc::Build::new()
            .cpp(true)
            .std("c++20")
            // The headers must be read with the definitions with which RocksDB was built.
            .define("NDEBUG", "1")
            .define("ROCKSDB_PLATFORM_POSIX", None)
            .define("HAVE_ALIGNED_NEW", None)
            .define("HAVE_UINT128_EXTENSION", None)
            .define(if is_macos { "OS_MACOSX" } else { "OS_LINUX" }, None)
            // System headers produce no warnings.
            .flag(format!("-isystem{sources}/rocksdb/include"))
            .flag(format!("-isystem{sources}/rocksdb"))
            .files(SOURCES)
            .compile("stator_rocksdb_extensions");
    }
}
