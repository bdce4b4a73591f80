//! Selects the seed and the length of a random test.

/// Whether `make test-long` runs this test.
pub fn is_long_run() -> bool {
    std::env::var_os("QUORATE_TEST_LONG").is_some()
}

/// Prints and returns `QUORATE_SEED`. The default is 1, and random in a long run.
pub fn seed() -> u64 {
    let seed = match std::env::var("QUORATE_SEED") {
        Ok(text) => text.parse().expect("QUORATE_SEED is a number"),
        Err(_) if is_long_run() => rand::random(),
        Err(_) => 1,
    };
    println!("QUORATE_SEED={seed}");
    seed
}
