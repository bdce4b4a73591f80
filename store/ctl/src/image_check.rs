//! `quoratectl --copy-loader=PATH`, with which the chart `etcd-compatible` checks that arbitrary images can be pulled and run.
//!
//! Those images have no command in common. The dynamic loader of this process needs no library, so a copy of it runs in any of them.

use std::{fs, io};

pub(crate) const FLAG: &str = "--copy-loader=";

pub(crate) fn copy_loader(destination: &str) -> io::Result<()> {
    let maps = fs::read_to_string("/proc/self/maps")?;
    let loader = maps.split_whitespace().find(|path| path.contains("/ld-linux"));
    fs::copy(loader.ok_or_else(|| io::Error::other("this binary does not use glibc's dynamic loader"))?, destination)
        .map(drop)
}
