//! `quorate-image`: the last step of scripts/image.sh, which writes a directory as the archive of an image.

use std::process::ExitCode;

use clap::Parser;
use quorate_image::Pack;

/// Pack a directory into an image archive that docker, podman and containerd load.
#[derive(Debug, Parser)]
#[command(name = "quorate-image", version)]
struct Cli {
    #[command(flatten)]
    pack: Pack,
}

fn main() -> ExitCode {
    match Cli::parse().pack.write() {
        Ok(written) => {
            println!("{written}");
            ExitCode::SUCCESS
        }
        Err(error) => {
            eprintln!("quorate-image: {error}");
            ExitCode::FAILURE
        }
    }
}
