//! The arguments of a command that packs a directory: `quorate-image`, and `quorate-local pack`.

use std::fs;
use std::path::PathBuf;

use crate::archive::{Config, Content, Error, at, write};

// Not a doc comment, because clap would show it instead of the command's own description.
#[derive(Debug, clap::Args)]
pub struct Pack {
    /// Directory that becomes the image's root.
    #[arg(long)]
    pub root: PathBuf,
    /// Full name with tag, such as docker.io/library/quorate:0.1.0; may be given several times.
    #[arg(long = "reference", required = true)]
    pub references: Vec<String>,
    /// The binary to run and its first arguments.
    #[arg(long, num_args = 1.., required = true)]
    pub entrypoint: Vec<String>,
    /// User and group that it runs as.
    #[arg(long, default_value = "65532:65532")]
    pub user: String,
    /// Working directory of the container; / if empty.
    #[arg(long, default_value = "")]
    pub working_folder: String,
    /// CPU architecture of the image, if it differs from that of this binary.
    #[arg(long, value_parser = ["amd64", "arm64"])]
    pub architecture: Option<String>,
    /// The archive to write.
    #[arg(long)]
    pub output: PathBuf,
}

impl Pack {
    /// Writes the archive. Returns a line for the user: the image's names, the file and its size.
    pub fn write(self) -> Result<String, Error> {
        let Self { root, references, entrypoint, user, working_folder, architecture, output } = self;
        let architecture = architecture.unwrap_or_default();
        let config = Config { references, entrypoint, user, working_folder, architecture, ..Config::default() };
        write(&output, &config, &Content::Root(root))?;
        let megabytes = fs::metadata(&output).map_err(at(&output))?.len() as f64 / 1e6;
        Ok(format!("{} in {} ({megabytes:.1} MB)", config.references.join(" and "), output.display()))
    }
}
