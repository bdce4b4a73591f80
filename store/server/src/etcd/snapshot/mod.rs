//! Backups in etcd's snapshot format, so that etcd's tools accept them and users can migrate in both directions. This
//! module writes a member's state as the file that `etcdctl snapshot save` produces, and restores such a file into a
//! data directory.
//!
//! `buckets` computes the file's content and `stream` sends it to a client. `arguments`, `source` and `restore`
//! implement `quorate snapshot restore`, `interrupt` handles its signals, and `adopt` imports the file into a database.
//! `quorate_bolt` implements the file format.
//!
//! `quoratectl backup` uses the same rows without the file: `state` sends them, `changes` streams the change log, and
//! `handed` receives them. For both kinds of backup, `pace` gives writers priority, `client` disconnects stalled
//! clients, and `refusal` has the errors that invalidate a backup.

mod arguments;
pub(crate) mod buckets;
mod changes;
mod client;
pub(crate) mod import;
mod interrupt;
mod restore;
mod slots;
pub(crate) mod source;
mod state;
mod stdin;
mod stream;
mod throttle;
mod validity;

pub(crate) use changes::ChangeStreams;
pub use restore::command;
pub use state::States;
pub use stream::Snapshots;
