//! Backups in etcd's own format, so that its tools take them and its users move in both directions: a member's state as the file that
//! `etcdctl snapshot save` writes, and such a file made into a data directory.
//!
//! `buckets` says what stands in the file, `stream` sends it to a client; `arguments`, `source` and `restore` are the command
//! `quorate snapshot restore`, which `interrupt` ends early, and `adopt` reads the file into a database. The file format itself is `quorate_bolt`'s.
//!
//! `quoratectl backup` uses the same rows without the file: `state` sends them, `changes` streams the change log, and `handed` receives them. `pace` lets writers
//! go first in both cases, `client` gives up who takes nothing, and `refusal` says what is no backup after all.

mod adopt;
mod arguments;
mod buckets;
mod changes;
mod client;
mod handed;
mod interrupt;
mod pace;
mod refusal;
mod restore;
mod slots;
mod source;
mod state;
mod stream;

pub(crate) use changes::ChangeStreams;
pub use restore::command;
pub use state::States;
pub use stream::Snapshots;
