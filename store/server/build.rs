//! Says why a build without the project's scripts, such as `cargo install`, seems to stand still. RocksDB's crate says nothing while it compiles.

fn main() {
    println!("cargo::rerun-if-env-changed=ROCKSDB_LIB_DIR");
    if std::env::var_os("ROCKSDB_LIB_DIR").is_none() {
        println!(
            "cargo::warning=RocksDB is compiled from its sources, which takes about 40 minutes on two cores. \
             In a clone, `make setup` builds it once in 5 minutes, and `scripts/cargo` uses that."
        );
    }
}
