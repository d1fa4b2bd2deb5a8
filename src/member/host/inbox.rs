//! Turns the messages of this server's processes into events of the replica.

use super::PgHost;
use crate::member::resync::has_crashed_on;
use crate::pg::{guard, shmem};
use crate::process::disks;
use pgr_core::codec::Codec;
use pgr_core::coordinator::{Event, Failure};
use pgr_core::datadir::crashes::CRASHES_MAX;
use pgr_core::datadir::diverged;
use pgr_core::gcs::Chunks;
use pgr_core::locks::ahead::Ahead;
use pgr_core::locks::frame::Ticket;
use pgr_core::replica;
use pgr_core::shmem::imsg::message::{ToCoordinator, ToWorker};
use pgr_core::shmem::imsg::queue::Words;
use pgr_core::shmem::{Chain, SlotNo};
use std::collections::VecDeque;
use std::path::Path;
use std::sync::atomic::Ordering;

impl PgHost {
    pub(super) fn drain(&mut self, from: SlotNo, out: &mut VecDeque<replica::Event>) {
        let slot = self.shared.slot(from);
        // Results come first, because a helper's result must not wait behind its next request.
        while let Some(words) = slot.replies_up.pop() {
            self.take(from, words, out);
        }
        while let Some(words) = slot.requests_up.pop() {
            self.take(from, words, out);
        }
    }

    fn take(&mut self, from: SlotNo, words: Words, out: &mut VecDeque<replica::Event>) {
        let Ok(message) = ToCoordinator::try_from(words) else {
            self.broken = Some(format!("process slot {} sent damaged words", from.0));
            return;
        };
        match message {
            ToCoordinator::Multicast {
                ticket,
                changeset,
                claim,
                encloses,
            } => {
                if let Some(changeset) = self.accept(changeset) {
                    tell_core(
                        out,
                        Event::Multicast {
                            worker: from.0,
                            ticket,
                            changeset,
                            claim,
                            encloses,
                        },
                    );
                }
            }
            ToCoordinator::Locks { number, question } => {
                out.push_back(replica::Event::Question(
                    Ticket {
                        slot: from.0,
                        number,
                    },
                    question,
                ));
            }
            ToCoordinator::Ahead {
                number,
                request,
                fetches,
            } => {
                let request = self.shared.pool().accept_bytes(request, shmem::my_slot());
                if let Some(request) = request.and_then(|bytes| Ahead::decoded(&bytes)) {
                    let slot = from.0;
                    out.push_back(replica::Event::Ahead(
                        Ticket { slot, number },
                        request,
                        fetches,
                    ));
                }
            }
            ToCoordinator::Fragment { ticket, fragment } => {
                if let Some(fragment) = self.accept(fragment) {
                    // The rows of a fragment may depend on everything that is visible here. A
                    // member that streams it waits for that, so the core needs the current
                    // position.
                    self.push_progress(out);
                    tell_core(
                        out,
                        Event::Fragment {
                            worker: from.0,
                            ticket,
                            database: self.shared.slot(from).database.load(Ordering::Relaxed),
                            fragment,
                        },
                    );
                }
            }
            ToCoordinator::DropFragments { ticket } => tell_core(
                out,
                Event::DropFragments {
                    worker: from.0,
                    ticket,
                },
            ),
            ToCoordinator::FragmentWanted { gid, nth } => {
                if let Some(helper) = self.helpers.number(from) {
                    tell_core(out, Event::FragmentWanted { helper, gid, nth });
                }
            }
            ToCoordinator::StreamFragmentRequest { first, nth } => {
                if let Some(helper) = self.helpers.number(from) {
                    tell_core(out, Event::StreamFragmentRequest { helper, first, nth });
                }
            }
            ToCoordinator::StreamBlocked { first } => {
                if let Some(helper) = self.helpers.number(from) {
                    tell_core(out, Event::StreamBlocked { helper, first });
                }
            }
            ToCoordinator::StreamEnded { first } => {
                if let Some(helper) = self.helpers.number(from) {
                    tell_core(out, Event::StreamEnded { helper, first });
                }
            }
            ToCoordinator::Abandon { ticket } => {
                self.push_progress(out);
                tell_core(
                    out,
                    Event::Abandon {
                        worker: from.0,
                        ticket,
                    },
                );
            }
            ToCoordinator::ReadBarrier { ticket } => {
                tell_core(
                    out,
                    Event::ReadBarrier {
                        worker: from.0,
                        ticket,
                    },
                );
            }
            ToCoordinator::ColumnVersions { ticket, highest } => tell_core(
                out,
                Event::ColumnVersions {
                    worker: from.0,
                    ticket,
                    highest,
                },
            ),
            ToCoordinator::OrderBarrier { ticket } => {
                tell_core(
                    out,
                    Event::OrderBarrier {
                        worker: from.0,
                        ticket,
                    },
                );
            }
            ToCoordinator::NextHolder {
                ticket,
                hash,
                mode,
                after,
            } => tell_core(
                out,
                Event::NextHolder {
                    worker: from.0,
                    ticket,
                    key: (hash, mode),
                    after,
                },
            ),
            ToCoordinator::CheckRead { ticket, check } => {
                out.push_back(replica::Event::CheckRead((from.0, ticket), check));
            }
            ToCoordinator::AwaitVisibleEverywhere { ticket, gid } => {
                self.push_progress(out);
                tell_core(
                    out,
                    Event::AwaitVisibleEverywhere {
                        worker: from.0,
                        ticket,
                        gid,
                    },
                );
            }
            ToCoordinator::HelperReady { helper } => {
                if self.helpers.ready(helper, from) {
                    tell_core(out, Event::HelperReady { helper });
                }
            }
            ToCoordinator::Applied { gid } => {
                if let Some(helper) = self.helpers.number(from) {
                    self.push_progress(out);
                    tell_core(out, Event::HelperApplied { helper, gid });
                }
            }
            ToCoordinator::HelperBlocked { gid, dropped } => {
                if let Some(helper) = self.helpers.number(from) {
                    tell_core(
                        out,
                        Event::HelperBlocked {
                            helper,
                            gid,
                            dropped,
                        },
                    );
                }
            }
            ToCoordinator::HelperFailed { gid, sqlstate } => {
                if let Some(helper) = self.helpers.number(from) {
                    let code = guard::unpack_sqlstate(sqlstate);
                    if Failure::of(&code) == Failure::Lack {
                        disks::note_lack(gid, &code);
                    }
                    let (failure, reason) = if has_crashed_on(gid) {
                        (
                            Failure::Fatal,
                            format!("helpers have crashed {CRASHES_MAX} times"),
                        )
                    } else {
                        (
                            Failure::of(&code),
                            format!("SQLSTATE {code}, see this server's log"),
                        )
                    };
                    tell_core(
                        out,
                        Event::HelperFailed {
                            helper,
                            gid,
                            failure,
                            reason,
                        },
                    );
                }
            }
            ToCoordinator::HelperGone => {
                if let Some(helper) = self.helpers.number(from) {
                    self.helper_gone(helper, out);
                }
            }
            ToCoordinator::StartGroup => {
                shmem::group()
                    .failure
                    .set("this server is a member of a group already");
                self.answer(from, ToWorker::Failed);
            }
            ToCoordinator::Diverged => {
                let reason = diverged::read(Path::new(shmem::DATA_DIR));
                self.broken = Some(reason.ok().flatten().unwrap_or_default());
            }
            ToCoordinator::RemoveMember { member } => {
                tell_core(out, Event::RemoveMember(member));
            }
            ToCoordinator::SetLeader { member } => out.push_back(replica::Event::SetLeader(member)),
            ToCoordinator::AbandonGroup => {
                self.command = Some(from);
                tell_core(out, Event::AbandonGroup);
            }
            ToCoordinator::StopGroup => {
                self.command = Some(from);
                if !self.stopping {
                    self.stopping = true;
                    tell_core(out, Event::StopGroup);
                }
            }
        }
    }

    /// The bytes of a worker's chain. Returns `None` if the chain is no longer valid; then its
    /// worker doesn't wait any more.
    fn accept(&self, chain: Chain) -> Option<Chunks> {
        let chain = self.shared.pool().accept(chain, shmem::my_slot())?;
        Some(self.zero_copy.bytes(chain))
    }

    pub(super) fn helper_gone(&mut self, helper: u32, out: &mut VecDeque<replica::Event>) {
        self.outbox.withdraw(helper);
        if self.helpers.gone(helper) {
            self.push_progress(out);
            tell_core(out, Event::HelperGone { helper });
        }
    }
}

fn tell_core(out: &mut VecDeque<replica::Event>, event: Event) {
    out.push_back(event.into());
}
