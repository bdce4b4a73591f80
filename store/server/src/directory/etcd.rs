//! Prevents etcd from using this directory. It would find no data, and serve an empty database as a healthy one. So there is a file where
//! etcd would create its own folder. If etcd has already run here, a warning is logged at the start.

use std::path::Path;

use super::atomic;

/// The folder in which etcd keeps all its data.
pub(super) const PLACE: &str = "member";

/// The Debian package puts this file into the data directory if it finds data of an etcd, so that no empty member takes its place.
pub(super) const NOT_MOVED: &str = "etcd_data_not_moved";

const TEXT: &[u8] = b"This directory holds the data of Quorate. etcd cannot read them, and this file keeps it from starting with an empty \
database beside them.\nThe way back to etcd: start Quorate here, `quoratectl snapshot save backup.db`, and \
`etcdutl snapshot restore backup.db --data-dir=NEW`.\n";

/// The member starts even if the file cannot be written.
pub(super) fn keep_out(path: &Path) {
    let place = path.join(PLACE);
    if place.is_dir() {
        tracing::warn!(
            path = %place.display(),
            "an etcd ran on this data directory: what was written to it then is not served here. To have it, stop this member and make a \
             directory of it (`quoratectl snapshot restore {0}/snap/db --skip-hash-check --data-dir=NEW`); else move {0} away",
            place.display()
        );
    } else if !place.exists()
        && let Err(error) = atomic::replace(path, PLACE, TEXT)
    {
        tracing::warn!(path = %place.display(), %error, "etcd is not kept from this directory");
    }
}
