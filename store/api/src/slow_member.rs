//! What to tell an administrator about a slow member, for each value of the label `cause` of `quorate_server_slow`.

/// What the member suffers from, and the remedy.
pub fn advice(cause: &str) -> (&'static str, &'static str) {
    match cause {
        "disk" => ("a slow disk", "give it a faster or dedicated disk, or raise the IOPS limit of its volume"),
        "cpu" => ("too little CPU", "raise or remove its CPU limit, or move other load off its machine"),
        "network" => {
            ("a slow, lossy or incomplete connection to its peers", "check the network between the peer ports")
        }
        _ => ("an unknown problem", "read its log"),
    }
}
