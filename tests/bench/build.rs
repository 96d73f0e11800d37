//! Sets the run-time search path to the librdkafka that the benchmark was linked with.

fn main() {
    #[cfg(feature = "librdkafka")]
    set_rpath();
}

#[cfg(feature = "librdkafka")]
fn set_rpath() {
    let found = pkg_config::Config::new().cargo_metadata(false).probe("rdkafka");
    let library = found.unwrap_or_else(|error| {
        panic!("run `tests/bench/run`, which installs librdkafka and sets PKG_CONFIG_PATH ({error})")
    });
    for directory in library.link_paths {
        println!("cargo::rustc-link-arg=-Wl,-rpath,{}", directory.display());
    }
}
