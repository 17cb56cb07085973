//! The operator's commands. Each records in the world what the operator may rely on afterwards.

use std::fmt::Debug;
use std::rc::Rc;

use futures::FutureExt as _;
use futures::future::BoxFuture;
use rustbalance_admin::{AdminError, ClusterCommand, ClusterGrant, SecretText};
use rustbalance_vault::client_keys::ClientKey;

use crate::orders::{self, Order};
use crate::process::Process;
use crate::run::Run;
use crate::setup;
use crate::world::{self, Fault, Machine, Standing};

/// A process has stopped within this time.
const STOP_SECONDS_MAX: u64 = 45;
/// `systemctl restart` has returned within this time of the start.
const START_SECONDS_MAX: u64 = 65;
/// The operator asks for this long whether a node may stop.
const PATIENCE_SECONDS: u64 = 60;

/// Runs `work` on the process of `machine`, with that machine's clocks.
fn on<T>(machine: usize, work: impl FnOnce(&Process) -> T) -> T {
    let process = world::with(|world| world.machines[machine].process.as_ref().map(Rc::clone));
    let process = process.unwrap_or_else(|| panic!("node-{machine} has no process"));
    let _runtime = process.runtime.enter();
    work(&process)
}

fn tell(machine: usize, command: &str, answer: &dyn Debug) {
    world::with(|world| world.tell(format_args!("node-{machine}$ {command}: {answer:?}")));
}

impl Run {
    fn await_answer<T>(
        &mut self,
        mut answer: BoxFuture<'static, Result<T, AdminError>>,
    ) -> Result<T, String> {
        loop {
            self.step();
            if let Some(answer) = (&mut answer).now_or_never() {
                return answer.map_err(|why| why.to_string());
            }
        }
    }

    /// Runs a command of `cluster`, and returns its text.
    pub(crate) fn command(
        &mut self,
        machine: usize,
        command: ClusterCommand,
    ) -> Result<String, String> {
        let answer = on(machine, |process| process.cluster.command(command));
        self.await_answer(answer).map(|answer| answer.text.unwrap_or_default())
    }

    /// Lets `machine` join with a ticket of `issuer`. Returns whether that has succeeded.
    pub(crate) fn join(&mut self, machine: usize, issuer: usize) -> bool {
        let joined = self.command(machine, ClusterCommand::Identity).and_then(|identity| {
            let holder = Some(identity);
            let grant = ClusterGrant::Master;
            let ticket = self.command(
                issuer,
                ClusterCommand::Ticket { holder, anyone: false, seconds: 600, grant },
            )?;
            world::with(|world| {
                orders::excuse(world, machine);
                world.machines[machine].acquaintances.clear();
                world.machines[machine].admitted_at = world::now();
            });
            self.command(machine, ClusterCommand::Join { ticket: SecretText::new(ticket) })
        });
        tell(machine, &format!("cluster join through node-{issuer}"), &joined.as_ref().map(drop));
        if joined.is_ok() {
            world::with(|world| {
                world.machines[machine].standing = Standing::Admitted;
                world.machines[machine].outside_since = None;
            });
        }
        joined.is_ok()
    }

    /// Evicts `machine` by a command on `issuer`. Returns whether that has succeeded.
    pub(crate) fn evict(&mut self, machine: usize, issuer: usize) -> bool {
        world::with(|world| {
            orders::excuse(world, machine);
            if world.machines[machine].is_running() {
                world.machines[machine].left_at = world::now();
            }
        });
        let node = format!("node-{machine}");
        let answer = self.command(issuer, ClusterCommand::Evict { node });
        tell(issuer, &format!("cluster evict node-{machine}"), &answer);
        if answer.is_ok() {
            world::with(|world| {
                world.machines[machine].standing = Standing::Evicted;
                orders::give(world, Order::Evict(machine), [issuer]);
            });
        }
        answer.is_ok()
    }

    pub(crate) fn lock_cluster(&mut self, issuer: usize) {
        let answer = self.await_answer(on(issuer, |process| process.cluster.lock_keys()));
        tell(issuer, "vault lock --cluster", &answer);
        let Ok(answer) = answer else { return };
        let mut obeyed = self.with_standing(Standing::Admitted);
        obeyed.retain(|machine| answer.nodes.contains(&format!("node-{machine}")));
        world::with(|world| orders::give(world, Order::Lock, obeyed));
    }

    /// Any lock may be lifted afterwards, since the model cannot tell that `machine` has not heard.
    pub(crate) fn unlock(&mut self, machine: usize) {
        world::with(|world| world.orders.retain(|given| given.order != Order::Lock));
        let answer = on(machine, |process| process.vault.unlock(Some(&setup::passphrase())));
        tell(machine, "vault unlock", &answer.map_err(|why| why.to_string()));
    }

    /// Authorizes a new client.
    pub(crate) fn add_client(&mut self, machine: usize) {
        let name = orders::client_name(self.clients);
        let key = ClientKey(*orders::client_keys(self.clients).public().as_bytes());
        self.clients += 1;
        let answer = on(machine, |process| {
            process.service().map(|shared| shared.service.clients.add(&name, key).is_ok())
        });
        tell(machine, &format!("client add {name}"), &answer);
    }

    pub(crate) fn remove_client(&mut self, client: u8, machine: usize) {
        let name = orders::client_name(client);
        let answer = on(machine, |process| {
            process.service().map(|shared| shared.service.clients.remove(&name, true).is_ok())
        });
        tell(machine, &format!("client remove {name}"), &answer);
        if answer == Some(true) {
            world::with(|world| orders::give(world, Order::RemoveClient(client), [machine]));
        }
    }

    /// Writes `profile = "wan"`, which applies from the machine's next process on, and upgrades.
    pub(crate) fn change_to_wan(&mut self, machine: usize) {
        world::with(|world| {
            world.machines[machine].is_wan = true;
            world.tell(format_args!("node-{machine} gets the profile wan"));
        });
        self.upgrade(machine);
    }

    /// Stops a machine's process, and waits for its end.
    pub(crate) fn stop(&mut self, machine: usize) {
        self.inject(machine, Fault::Stop);
        let has_ended = |run: &Run| run.is(machine, |machine| machine.process.is_none());
        self.await_that("the process ends", STOP_SECONDS_MAX, has_ended);
    }

    /// Waits until a machine whose faults are repaired has a process that stays.
    pub(crate) fn await_process(&mut self, machine: usize) {
        self.await_that("a process runs", STOP_SECONDS_MAX, |run| run.is(machine, Machine::stays));
    }

    /// Restarts `machines` as the manual says. Returns `false` if it has forbidden a stop.
    pub(crate) fn rolling_restart(&mut self, machines: impl IntoIterator<Item = usize>) -> bool {
        for machine in machines {
            if !self.await_permission_to_stop(machine) {
                return false;
            }
            self.stop(machine);
            if !self.all().any(|other| self.is(other, Machine::is_open)) {
                self.fail(&format!("node-{machine} was allowed to stop with the last open key"));
            }
            self.repair(machine, Fault::Stop);
            self.await_process(machine);
            let has_started = |_: &Run| !on(machine, |process| process.cluster.delays_start());
            self.await_that("`systemctl restart` returns", START_SECONDS_MAX, has_started);
        }
        true
    }

    fn await_permission_to_stop(&mut self, machine: usize) -> bool {
        let mut answer = self.command(machine, ClusterCommand::OkToStop);
        for _ in 0..PATIENCE_SECONDS {
            if answer.is_ok() {
                break;
            }
            self.pass(1);
            answer = self.command(machine, ClusterCommand::OkToStop);
        }
        tell(machine, "cluster ok-to-stop", &answer);
        answer.is_ok()
    }

    /// Whether `cluster status` fails on `machine`, because no published node can serve.
    pub(crate) fn reports_unserved(&self, machine: usize) -> bool {
        let status = on(machine, |process| process.cluster.status());
        status.is_some_and(|status| !status.unserved.is_empty())
    }
}
