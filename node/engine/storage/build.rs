//! Compiles RocksDB's encrypting file system against the headers of the RocksDB that `librocksdb-sys` builds.

const SOURCE: &str = "src/rows/encrypted_fs.cc";

fn main() {
    println!("cargo:rerun-if-changed={SOURCE}");
    #[cfg(feature = "rocksdb")]
    {
        let sources = std::env::var("DEP_ROCKSDB_CARGO_MANIFEST_DIR").expect("librocksdb-sys should name its sources");
        cc::Build::new()
            .cpp(true)
            .std("c++20")
            // RocksDB is always built with NDEBUG, and its headers must be read in the same way.
            .define("NDEBUG", "1")
            // System headers produce no warnings.
            .flag(format!("-isystem{sources}/rocksdb/include"))
            .file(SOURCE)
            .compile("stator_encrypted_fs");
    }
}
