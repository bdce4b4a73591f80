//! The calls of RocksDB's C API for checksums and the MANIFEST, which the `rocksdb` crate does not wrap.

use std::ffi::{CStr, c_char};

use librocksdb_sys as ffi;
use rocksdb::{AsRawPtr, DB};

use crate::sys::pinned_dir::with_user_paths;

/// A file that the database needs.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct LiveFile {
    pub name: String,
    pub bytes: u64,
    /// The crc32c in the MANIFEST. Only SST files have one, unless an earlier version wrote them.
    pub crc: Option<u32>,
}

/// Runs a call that reports its error through a pointer.
fn checked<T>(call: impl FnOnce(&mut *mut c_char) -> T) -> Result<T, String> {
    let mut error = std::ptr::null_mut();
    let result = call(&mut error);
    if error.is_null() {
        return Ok(result);
    }
    // SAFETY: RocksDB has allocated a terminated string, which the caller owns.
    unsafe {
        let text = with_user_paths(CStr::from_ptr(error).to_string_lossy());
        ffi::rocksdb_free(error.cast());
        Err(text)
    }
}

/// Lists the files, without a flush.
pub(super) fn list(rocks: &DB) -> Result<Vec<LiveFile>, String> {
    // SAFETY: `rocks` is open. Each object is destroyed once, after its strings are copied. A crc32c is a string of four bytes, which may
    // be zeros; the MANIFEST stores it in one checksummed record with the name of its function.
    unsafe {
        let options = ffi::rocksdb_livefiles_storage_info_options_create();
        ffi::rocksdb_livefiles_storage_info_options_set_include_checksum_info(options, 1);
        ffi::rocksdb_livefiles_storage_info_options_set_wal_size_for_flush(options, u64::MAX);
        let info = checked(|error| ffi::rocksdb_get_livefiles_storage_info(rocks.as_raw_ptr(), options, error));
        ffi::rocksdb_livefiles_storage_info_options_destroy(options);
        let info = info?;
        let file = |at| {
            let name = CStr::from_ptr(ffi::rocksdb_livefiles_storage_info_relative_filename(info, at));
            let function = CStr::from_ptr(ffi::rocksdb_livefiles_storage_info_file_checksum_func_name(info, at));
            let checksum = ffi::rocksdb_livefiles_storage_info_file_checksum(info, at).cast::<[u8; 4]>();
            LiveFile {
                name: name.to_string_lossy().into_owned(),
                bytes: ffi::rocksdb_livefiles_storage_info_size(info, at),
                crc: (function == c"FileChecksumCrc32c").then(|| u32::from_be_bytes(checksum.read())),
            }
        };
        let files = (0..ffi::rocksdb_livefiles_storage_info_count(info)).map(file).collect();
        ffi::rocksdb_livefiles_storage_info_destroy(info);
        Ok(files)
    }
}

/// Verifies every block of every SST file. It can be neither throttled nor canceled.
pub(super) fn verify_blocks(rocks: &DB) -> Result<(), String> {
    // SAFETY: `rocks` is open.
    checked(|error| unsafe { ffi::rocksdb_verify_checksum(rocks.as_raw_ptr(), error) })
}

/// Sets the size, and the growth since its creation, above which RocksDB starts a new MANIFEST.
pub(super) fn set_manifest_limits(rocks: &DB, bytes: usize, percent: usize) -> Result<(), String> {
    let names = [c"max_manifest_file_size".as_ptr(), c"max_manifest_space_amp_pct".as_ptr()];
    let texts = [bytes, percent].map(|value| format!("{value}\0"));
    let values = texts.each_ref().map(|text| text.as_ptr().cast::<c_char>());
    // SAFETY: `rocks` is open, and both arrays have two terminated strings that outlive the call.
    checked(|error| unsafe {
        ffi::rocksdb_set_db_options(rocks.as_raw_ptr(), 2, names.as_ptr(), values.as_ptr(), error)
    })
}
