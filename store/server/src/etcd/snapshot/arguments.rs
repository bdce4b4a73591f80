//! Parses the flags of `snapshot restore`, which are etcdutl's. Flags that identify the member are parsed by the
//! server's own parser.

use std::path::PathBuf;

use crate::config::{self, Config, Request};

pub const USAGE: &str = "\
Creates the data directory for a member of a new cluster from an etcd or Quorate snapshot, or from an etcd database file.

Usage:
  quorate snapshot restore <filename> --data-dir {output dir} [options]

If the filename is -, reads the state that `quoratectl backup restore` sends on standard input.

Flags:
  --data-dir string
        Path to the output data directory, which must be empty (default \"NAME.etcd\")
  --wal-dir string
        Path to the directory of the write-ahead log (use --data-dir if none given)
  --name string
        Human-readable name for this member (default \"default\")
  --initial-cluster string
        Members of the new cluster; each is restored from the same file (default this member alone)
  --initial-cluster-token string
        Initial cluster token for the new cluster (default \"etcd-cluster\")
  --initial-advertise-peer-urls string
        List of this member's peer URLs to advertise to the rest of the cluster (default \"http://localhost:2380\")
  --skip-hash-check
        Ignore snapshot integrity hash value (required if copied from data directory)
  --bump-revision uint
        How much to increase the latest revision after restore
  --mark-compacted
        Mark the latest revision after restore as compacted, so that watchers relist (required if --bump-revision > 0, disallowed
        otherwise)
  --initial-memory-map-size uint
        Has no effect: nothing is mapped into memory
  --idempotent, --once
        Start over if an earlier restore into this directory was interrupted; do nothing if this member was restored into it before
";

/// The file name that means: read the state from standard input, as sent by `quoratectl backup`.
pub const STANDARD_INPUT: &str = "-";

/// The arguments of a restore.
#[derive(Debug)]
pub struct Arguments {
    pub file: PathBuf,
    pub skip_hash_check: bool,
    pub bump_revision: u64,
    pub mark_compacted: bool,
    /// Makes the restore idempotent: an earlier run may have started or completed it.
    pub once: bool,
    /// Name, URLs, cluster and directories of the member.
    pub config: Box<Config>,
}

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("snapshot restore requires exactly one argument")]
    File,
    #[error("--mark-compacted required if --bump-revision > 0")]
    MarkCompacted,
    #[error("unknown flag: {0}\n\n{USAGE}")]
    Unknown(String),
    #[error("flag needs an argument: --{0}")]
    NeedsArgument(String),
    #[error("invalid argument {text:?} for \"--{name}\" flag")]
    Invalid { name: String, text: String },
    #[error(transparent)]
    Member(#[from] config::Error),
}

/// Flags shared with the server.
const MEMBER_FLAGS: [&str; 6] =
    ["data-dir", "wal-dir", "name", "initial-cluster", "initial-cluster-token", "initial-advertise-peer-urls"];

/// Parses the arguments after `snapshot restore`. Returns `None` if help is requested.
///
/// # Errors
/// An argument is invalid. The message is meant for the user.
pub fn parse(arguments: impl IntoIterator<Item = String>) -> Result<Option<Arguments>, Error> {
    let (mut files, mut member_flags) = (Vec::new(), Vec::new());
    let (mut skip_hash_check, mut mark_compacted, mut once, mut bump_revision) = (false, false, false, 0);
    let mut arguments = arguments.into_iter();
    while let Some(argument) = arguments.next() {
        let Some(flag) = argument.strip_prefix("--") else {
            match argument.as_str() {
                "-h" => return Ok(None),
                flag if flag.len() > 1 && flag.starts_with('-') => return Err(Error::Unknown(argument)),
                _ => files.push(PathBuf::from(argument)),
            }
            continue;
        };
        let (name, given) = flag.split_once('=').map_or((flag, None), |(name, text)| (name, Some(text.to_owned())));
        let invalid = |text: &str| Error::Invalid { name: name.to_owned(), text: text.to_owned() };
        let switch = || {
            let text = given.as_deref().unwrap_or("true");
            text.parse::<bool>().map_err(|_| invalid(text))
        };
        let mut value =
            || given.clone().or_else(|| arguments.next()).ok_or_else(|| Error::NeedsArgument(name.to_owned()));
        match name {
            "help" => return Ok(None),
            "skip-hash-check" => skip_hash_check = switch()?,
            "mark-compacted" => mark_compacted = switch()?,
            "idempotent" | "once" => once = switch()?,
            "bump-revision" => {
                let text = value()?;
                bump_revision = text.parse().map_err(|_| invalid(&text))?;
            }
            "initial-memory-map-size" => {
                let text = value()?;
                text.parse::<u64>().map_err(|_| invalid(&text))?;
            }
            _ if MEMBER_FLAGS.contains(&name) => member_flags.push(format!("--{name}={}", value()?)),
            _ => return Err(Error::Unknown(argument)),
        }
    }
    let [file] = &mut files[..] else { return Err(Error::File) };
    if mark_compacted != (bump_revision > 0) {
        return Err(Error::MarkCompacted);
    }
    let Request::Serve(config) = config::read(member_flags, [])? else {
        unreachable!("none of these flags requests help or version output");
    };
    config.check_bootstrap()?;
    Ok(Some(Arguments { file: std::mem::take(file), skip_hash_check, bump_revision, mark_compacted, once, config }))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(line: &str) -> Result<Option<Arguments>, Error> {
        parse(line.split_whitespace().map(str::to_owned))
    }

    #[test]
    fn flags_are_parsed_like_etcdutl_parses_them() {
        let line = "f.db --name a --initial-cluster a=http://h:1,b=http://h:2 --initial-advertise-peer-urls=http://h:1 \
                    --bump-revision 1000 --mark-compacted --data-dir d --initial-memory-map-size=5";
        let arguments = read(line).unwrap().unwrap();
        assert_eq!((arguments.file, arguments.bump_revision), ("f.db".into(), 1000));
        assert!(arguments.mark_compacted && !arguments.skip_hash_check && !arguments.once);
        assert_eq!((arguments.config.name.as_str(), arguments.config.data_dir), ("a", "d".into()));
        let defaults = read("--skip-hash-check=true --once f").unwrap().unwrap();
        assert!(defaults.skip_hash_check && defaults.once);
        assert_eq!((defaults.config.name.as_str(), defaults.config.data_dir), ("default", "default.etcd".into()));
        assert!(read("--help f").unwrap().is_none());
    }

    #[test]
    fn errors_use_etcdutls_wording() {
        for (line, text) in [
            ("", "snapshot restore requires exactly one argument"),
            ("a b", "snapshot restore requires exactly one argument"),
            ("a --bump-revision=1", "--mark-compacted required if --bump-revision > 0"),
            ("a --mark-compacted", "--mark-compacted required if --bump-revision > 0"),
            ("a --bump-revision=-1", "invalid argument \"-1\" for \"--bump-revision\" flag"),
            ("a --data-dir", "flag needs an argument: --data-dir"),
            (
                "a --name x --initial-cluster y=http://h:1",
                "couldn't find local name \"x\" in the initial cluster configuration",
            ),
        ] {
            assert_eq!(read(line).unwrap_err().to_string(), text, "{line}");
        }
        assert!(read("a --bogus").unwrap_err().to_string().starts_with("unknown flag: --bogus\n"));
    }
}
