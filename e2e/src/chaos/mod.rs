//! Chaos tests on real processes: 3 or 5 members, each in its own network namespace and on its own disk. Clients put
//! load on them while faults are applied, which are drawn from a seed. `crate::history` judges everything that the
//! clients saw.
//!
//! Reading order: [`plan`] (the drawn faults), [`run`] (one run), [`clients`] (its thread), [`cluster`] and [`member`]
//! (the servers), [`switch`] (the network), [`nemesis`] (applying faults), [`load`], [`keeper`], [`bulk`],
//! [`watchers`], [`recorder`] (the clients), [`longlived`] (processes that use etcd's own client), [`report`].
//! [`rolling`] only restarts members, with only these clients. [`catch_up`], [`cut_off`], [`refused`],
//! [`liveness`] and [`slow_member`] measure and do not judge.

mod board;
mod bulk;
pub mod catch_up;
mod clients;
pub mod cluster;
pub mod cut_off;
mod endpoints;
mod error;
pub mod hours;
mod keeper;
pub mod liveness;
mod load;
pub mod longlived;
pub mod member;
mod memory;
mod meter;
mod mixed;
mod nemesis;
pub mod plan;
mod processors;
mod recorder;
pub mod refused;
mod report;
mod reset;
pub mod rolling;
mod run;
mod slow_disk;
pub mod slow_member;
mod stream;
mod switch;
mod tls;
mod watchers;
mod wire;

pub use error::Error;
pub use mixed::Mix;
pub use nemesis::Tally;
pub use plan::{Kind, Plan};
pub use report::Report;
pub use run::{Topology, run, run_with};
