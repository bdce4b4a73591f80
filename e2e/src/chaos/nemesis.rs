//! Applies the drawn faults to the cluster, and undoes them.

use std::collections::BTreeMap;

use quorate_api::etcdserverpb::DefragmentRequest;
use tokio::time::timeout;

use super::Error;
use super::cluster::{BACK_WITHIN, Cluster};
use super::endpoints::REQUEST_TIMEOUT;
use super::member::Member;
use super::plan::{Fault, Kind};
use super::switch::Link;
use crate::history::Violation;

/// How many faults were applied, by kind.
pub type Tally = BTreeMap<Kind, u64>;

/// The result of applying or undoing a fault: an error of the harness (outer), or a violation by the cluster (inner).
pub type Struck = Result<Result<(), Violation>, Error>;

impl Cluster {
    /// Applies a fault. Faults that replace or restart members are over when this returns.
    pub async fn strike(&mut self, fault: &Fault) -> Struck {
        if matches!(fault, Fault::Replace(_) | Fault::RollingRestart) && self.members.iter().any(Member::is_etcd) {
            // These wait for every member, and etcd does not catch up under load over a lossy link.
            self.mend_links();
        }
        match fault {
            Fault::Partition(side) => {
                let apart = |from: usize, to: usize| side.contains(&from) != side.contains(&to);
                self.change_links(true, |from, to, link| link.cut |= apart(from, to));
            }
            Fault::Reset(side) => {
                self.change_links(true, |from, to, link| link.rejects |= side.contains(&from) != side.contains(&to));
            }
            Fault::OneWay { member, sends } => {
                self.change_links(true, |from, to, link| link.cut |= *member == if *sends { from } else { to });
            }
            Fault::Loss(loss) => self.change_links(false, |_, _, link| link.loss = *loss),
            Fault::Delay(least, more) => {
                self.change_links(false, |_, _, link| *link = Link { delay: *least, jitter: *more, ..*link });
            }
            Fault::LossyMember(member, loss) => self.change_links(true, |from, to, link| {
                link.loss = if [from, to].contains(member) { *loss } else { link.loss };
            }),
            Fault::BrokenLink(one, other) => {
                self.change_links(true, |from, to, link| {
                    link.cut |= [from, to].contains(one) && [from, to].contains(other)
                });
            }
            Fault::CpuLimit(member, millicores) => self.members[*member].limit_cpu(Some(*millicores))?,
            Fault::Kill(members) => members.iter().for_each(|member| self.members[*member].kill()),
            Fault::Terminate(member) => return Ok(self.terminate(*member).await),
            Fault::Pause(members) => {
                for member in members {
                    self.members[*member].pause().await?;
                }
            }
            Fault::PowerCut(members) => self.cut_power(members).await?,
            Fault::DiskStall(member) => self.members[*member].disk().stall()?,
            Fault::SlowDisk(member, writes) => self.members[*member].slow_disk(*writes)?,
            // etcd would exit.
            Fault::DiskFull(member) if self.members[*member].is_etcd() => {}
            Fault::DiskFull(member) => {
                self.members[*member].fill_disk()?;
                self.flush_into_full_disk(*member);
            }
            Fault::ClockOffset(member, seconds) => {
                self.members[*member].kill();
                self.members[*member].set_clock_offset(*seconds);
            }
            Fault::Replace(member) => {
                if let Err(violation) = self.all_back().await {
                    return Ok(Err(violation));
                }
                return Ok(match self.replace(*member, BACK_WITHIN).await {
                    Err(late @ Error::Late { .. }) => Err(not_back(&self.members[*member], late.to_string())),
                    replaced => Ok(replaced?),
                });
            }
            Fault::RollingRestart => {
                for member in 0..self.members.len() {
                    let ended = self.terminate(member).await;
                    self.members[member].start()?;
                    let back = match ended {
                        Ok(()) => self.all_back().await.map(|_| ()),
                        violation => violation,
                    };
                    if back.is_err() {
                        return Ok(back);
                    }
                }
            }
        }
        Ok(Ok(()))
    }

    /// Makes the database write to the full disk immediately, and not only when its memory is used up. From then on the
    /// member holds committed entries back.
    fn flush_into_full_disk(&self, member: usize) {
        let mut client = self.endpoints.maintenance(member);
        // The flush may last until there is free space, so it is not awaited.
        tokio::spawn(async move { timeout(REQUEST_TIMEOUT, client.defragment(DefragmentRequest {})).await });
    }

    /// Undoes a fault and starts the members that it stopped. It is a violation if a process ended without a fault that explains it.
    pub async fn heal(&mut self, fault: &Fault) -> Struck {
        match fault {
            Fault::Partition(_)
            | Fault::Reset(_)
            | Fault::OneWay { .. }
            | Fault::Loss(_)
            | Fault::Delay(..)
            | Fault::LossyMember(..)
            | Fault::BrokenLink(..) => self.mend_links(),
            Fault::Pause(members) => members.iter().for_each(|member| self.members[*member].resume()),
            Fault::PowerCut(members) => {
                for member in members {
                    self.members[*member].disk().restore_power()?;
                }
            }
            Fault::DiskStall(member) => self.members[*member].disk().resume(),
            Fault::SlowDisk(member, _) => self.members[*member].slow_disk(0)?,
            Fault::CpuLimit(member, _) => self.members[*member].limit_cpu(None)?,
            Fault::DiskFull(member) => self.members[*member].empty_disk()?,
            Fault::Kill(_) | Fault::Terminate(_) | Fault::ClockOffset(..) => {}
            Fault::Replace(_) | Fault::RollingRestart => {}
        }
        self.start_all()
    }

    /// Starts every stopped member. It is a violation if one of them exited unexpectedly.
    pub fn start_all(&mut self) -> Struck {
        for index in 0..self.members.len() {
            if let Err(violation) = self.alive(index) {
                return Ok(Err(violation));
            }
            if !self.members[index].runs() {
                self.members[index].start()?;
            }
        }
        Ok(Ok(()))
    }

    /// SIGTERM must end in exit status 0.
    pub(super) async fn terminate(&mut self, index: usize) -> Result<(), Violation> {
        self.alive(index)?;
        let member = &mut self.members[index];
        if !member.runs() {
            return Ok(());
        }
        match member.terminate().await {
            Some(status) if status.success() => Ok(()),
            Some(status) => Err(not_back(member, format!("SIGTERM ended it with {status}: {}", member.log_tail()))),
            None => Err(not_back(member, format!("SIGTERM did not end it: {}", member.log_tail()))),
        }
    }

    /// Simulates a power cut, in which process and disk stop at the same moment. First it pauses the processes, then it stops their disks,
    /// then it kills the processes.
    async fn cut_power(&mut self, members: &[usize]) -> Result<(), Error> {
        for member in members {
            self.members[*member].pause().await?;
        }
        for member in members {
            self.members[*member].disk().cut_power()?;
        }
        members.iter().for_each(|member| self.members[*member].kill());
        Ok(())
    }
}

fn not_back(member: &Member, reason: String) -> Violation {
    Violation::NotBack { member: member.name().to_owned(), reason }
}
