//! The process behind the servers of the tests.

use std::time::Duration;

use futures::FutureExt as _;
use futures::future::{BoxFuture, ready};
use rustbalance_status::hsdirs::{PublishedDescriptor, PublishedStatus, VerifiedStatus};
use rustbalance_status::{EventStatus, FullStatus, TurboStatus};
use rustbalance_types::sync::Mutex;

use super::sample;
use crate::{
    AdminCommand, AdminError, AdminErrorKind, Administered, BackendRequest, CircuitId,
    LevelRefused, ProcessTotals, SeriesKind, TurboCommand, VaultAnswer, VaultCommand, Verdict,
    VerdictRequest,
};

/// The one circuit that is open.
const OPEN: CircuitId = CircuitId { instance: 1, serial: 42 };

/// Has always the same status, and remembers its commands for Turbo and for backends.
#[derive(Default)]
pub(crate) struct SampleProcess {
    pub(crate) commands: Mutex<Vec<String>>,
    pub(crate) has_log: bool,
    pub(crate) introductions: Mutex<u64>,
}

impl Administered for SampleProcess {
    fn status(&self) -> FullStatus {
        sample()
    }

    fn totals(&self) -> ProcessTotals {
        let mut totals = ProcessTotals::default();
        totals.process = totals.process.plus(SeriesKind::Introductions, *self.introductions.lock());
        totals
    }

    fn descriptors(&self) -> Vec<PublishedStatus> {
        let service = sample().services.remove(0);
        let descriptor = service.descriptors[0].clone();
        let descriptors =
            vec![PublishedDescriptor { descriptor, documents: Vec::new(), hsdirs: Vec::new() }];
        vec![PublishedStatus { service: service.name, onion: service.onion, descriptors }]
    }

    fn events(&self, after: u64) -> Vec<EventStatus> {
        let event = |number| EventStatus {
            number,
            at: "2026-01-01T00:00:00Z".to_owned(),
            level: "warn".to_owned(),
            service: None,
            text: "a backend is down".to_owned(),
        };
        (after + 1..=3).map(event).collect()
    }

    fn run(&self, command: AdminCommand) -> BoxFuture<'_, ()> {
        match command {
            AdminCommand::LogLevel(level, reply) => reply.send(self.log_level(level)),
            AdminCommand::Verify(service, reply) => reply.send(Ok(verify(service))),
            AdminCommand::Turbo(command, reply) => reply.send(self.turbo(command)),
            AdminCommand::Backend(request, reply) => reply.send(self.backend(&request)),
            AdminCommand::Vault(command, reply) => reply.send(vault(command)),
            AdminCommand::ListCircuits(_, reply) => reply.send(Ok(Vec::new())),
            AdminCommand::CloseCircuit(circuit, reply) => {
                reply.send(Ok((circuit == OPEN).then_some(OPEN)))
            }
            AdminCommand::SetVerdict(request, reply) => {
                let lifetime = Duration::from_secs(600);
                let ban = VerdictRequest { circuit: OPEN, verdict: Verdict::Banned, lifetime };
                reply.send(Ok((request == ban).then_some(OPEN)));
            }
            AdminCommand::Swap(_, reply) => {
                reply.send(Err(AdminError::new(AdminErrorKind::NotFound, "no such instance")));
            }
            AdminCommand::Cluster(_, reply) => {
                reply.send(Err(AdminError::new(AdminErrorKind::Other, "this is no node")));
            }
            _ => {}
        }
        ready(()).boxed()
    }
}

impl SampleProcess {
    fn log_level(&self, level: Option<String>) -> Result<String, AdminError> {
        if !self.has_log {
            return Err(LevelRefused::NoLogBook.into());
        }
        match level.filter(|level| level != "info") {
            Some(level) => {
                Err(LevelRefused::Directives { reason: format!("{level:?} is no level") }.into())
            }
            None => Ok("info".to_owned()),
        }
    }

    fn turbo(&self, command: TurboCommand) -> Result<TurboStatus, AdminError> {
        match command {
            TurboCommand::Set(0 | 100..) => {
                Err(AdminError::new(AdminErrorKind::Invalid, "there can be 1 to 99 instances"))
            }
            TurboCommand::Set(99) => Err(AdminError::new(AdminErrorKind::Write, "disk full")),
            _ => {
                self.commands.lock().push(format!("{command:?}"));
                let mut status = TurboStatus::default();
                status.enabled = true;
                status.instances = 4;
                Ok(status)
            }
        }
    }

    fn backend(&self, request: &BackendRequest) -> Result<usize, AdminError> {
        let BackendRequest { address, service, port, order } = request;
        if address != "127.0.0.1:8080" || port.is_some_and(|port| port != 80) {
            let text = format!("there is no such backend as {address}");
            return Err(AdminError::new(AdminErrorKind::NotFound, text));
        }
        self.commands.lock().push(format!("{order:?} {service:?} {port:?}"));
        Ok(1)
    }
}

fn verify(service: Option<String>) -> Vec<VerifiedStatus> {
    assert_ne!(service.as_deref(), Some("defect"), "as a defect of ours would");
    Vec::from_iter(service.is_none_or(|name| name == "main").then(|| VerifiedStatus {
        service: "main".to_owned(),
        onion: "example.onion".to_owned(),
        reason: None,
        alarm: false,
        nodes: Default::default(),
        verification: None,
    }))
}

fn vault(command: VaultCommand) -> Result<VaultAnswer, AdminError> {
    match command {
        VaultCommand::Unlock { passphrase: Some(text) } if text.expose() == "right" => {
            Ok(VaultAnswer { services: vec!["main".to_owned()], ..VaultAnswer::default() })
        }
        VaultCommand::Unlock { passphrase: None } => {
            Ok(VaultAnswer { wants_passphrase: true, ..VaultAnswer::default() })
        }
        _ => Err(AdminError::new(AdminErrorKind::Key, "no")),
    }
}
