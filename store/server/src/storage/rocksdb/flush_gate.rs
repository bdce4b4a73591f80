//! Delays every flush, including those that RocksDB starts, until the Raft log has synced the entries that the memtables may contain.
//! The `rocksdb` crate does not wrap event listeners.

use std::ffi::c_void;
use std::sync::{Arc, OnceLock};

use librocksdb_sys as ffi;
use rocksdb::AsRawPtr;

type Wait = Box<dyn Fn() + Send + Sync>;

/// Open until `set` is called.
#[derive(Default)]
pub(super) struct FlushGate(Arc<OnceLock<Wait>>);

impl FlushGate {
    /// Only the first call has an effect.
    pub fn set(&self, wait: Wait) {
        self.0.get_or_init(|| wait);
    }

    /// Makes the flushes of a database with these options pass this gate. RocksDB calls the listener without its mutex, after the memtables
    /// of the flush have become immutable.
    pub fn attach(&self, options: &mut rocksdb::Options) {
        // SAFETY: the options own the listener, which owns one reference to the state until `release`. RocksDB needs all callbacks.
        unsafe {
            let listener = ffi::rocksdb_eventlistener_create(
                Arc::into_raw(self.0.clone()).cast_mut().cast(),
                Some(release),
                Some(begin_flush),
                Some(ignore_of_database),
                Some(ignore_of_database),
                Some(ignore_of_database),
                Some(ignore),
                Some(ignore),
                Some(ignore_of_database),
                Some(ignore_error),
                Some(ignore),
                Some(ignore),
            );
            ffi::rocksdb_options_add_eventlistener(options.as_raw_ptr(), listener);
        }
    }
}

unsafe extern "C" fn begin_flush(state: *mut c_void, _: *mut ffi::rocksdb_t, _: *const ffi::rocksdb_flushjobinfo_t) {
    // SAFETY: the pointer is from `attach`, and is released only when the listener is destroyed.
    if let Some(wait) = unsafe { &*state.cast::<OnceLock<Wait>>() }.get() {
        wait();
    }
}

unsafe extern "C" fn release(state: *mut c_void) {
    // SAFETY: the pointer is from `attach`, and RocksDB calls this once.
    drop(unsafe { Arc::from_raw(state.cast::<OnceLock<Wait>>()) });
}

extern "C" fn ignore<T>(_: *mut c_void, _: *const T) {}

extern "C" fn ignore_of_database<T>(_: *mut c_void, _: *mut ffi::rocksdb_t, _: *const T) {}

extern "C" fn ignore_error(_: *mut c_void, _: u32, _: *mut ffi::rocksdb_status_ptr_t) {}

#[cfg(test)]
mod tests {
    use std::sync::{Mutex, mpsc};

    use quorate_core::backend::{Family, WriteBatch};

    use crate::storage::rocksdb::{Backend, Options};

    #[test]
    fn a_flush_that_rocksdb_starts_writes_no_file_until_the_gate_opens() {
        let dir = tempfile::tempdir().unwrap();
        let backend = Backend::open(&dir.path().join("db"), Options::INSPECTION).unwrap();
        let ((arrive, arrived), (open, opened)) = (mpsc::sync_channel(1), mpsc::sync_channel::<()>(1));
        let opened = Mutex::new(opened);
        backend.delay_flushes(move || {
            let _ = arrive.try_send(());
            let _ = opened.lock().unwrap().recv();
        });
        for key in 0..6u8 {
            let mut batch = WriteBatch::default();
            batch.put(Family::Values, vec![key], vec![key; 1 << 20]);
            backend.write(&batch).unwrap();
        }
        arrived.recv().unwrap();
        let has_table = || {
            let mut files = std::fs::read_dir(backend.path()).unwrap();
            files.any(|file| file.unwrap().path().extension().is_some_and(|extension| extension == "sst"))
        };
        assert!(!has_table());
        drop(open);
        backend.flush().unwrap();
        assert!(has_table());
    }
}
