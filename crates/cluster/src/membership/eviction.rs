//! The operator takes another machine out of the cluster.

use super::{CommandError, Membership};
use crate::command::{Away, Command, MemberId, Name32};
use crate::files::StoredMembership;

impl Membership {
    /// Take another machine out, by its name or its member's number, also one that is away now. It
    /// does not come back without a ticket.
    ///
    /// # Errors
    /// [`CommandError`].
    pub async fn evict(&self, name: &str) -> Result<(), CommandError> {
        let node = self.node()?;
        let state = node.member().current();
        let by_number = name.parse().ok().filter(|id| state.members().contains_key(id));
        let named = state.members().iter().filter(|(_, one)| one.name == name);
        let named: Vec<MemberId> = named.map(|(id, _)| *id).collect();
        let is_meant = |one: &&Away| one.name == name || String::from(one.machine) == name;
        let kept =
            StoredMembership::load(&self.state_dir)?.map(|kept| kept.names).unwrap_or_default();
        let is_away = |one: &&Away| {
            let mut members = state.members().values();
            state.is_known(one.machine) && members.all(|member| member.machine != one.machine)
        };
        let lost = state.lost().iter().filter(is_meant);
        let mut lost: Vec<Name32> = lost.map(|one| one.machine).collect();
        if named.is_empty() && lost.is_empty() {
            let away = kept.iter().filter(is_away).filter(is_meant);
            lost = away.map(|one| one.machine).collect();
            // A machine that another member admitted, and that this member has never seen.
            let unseen = Name32::try_from(name.to_owned()).ok();
            let is_member = |it| state.members().values().any(|one| one.machine == it);
            let unseen = unseen.filter(|it| state.is_known(*it) && !is_member(*it));
            lost.extend(unseen.filter(|it| !lost.contains(it)));
        }
        let command = match (&named[..], by_number, &lost[..]) {
            ([one], _, []) => Command::Evict { member: *one },
            ([], Some(one), []) => Command::Evict { member: one },
            ([], _, [one]) => Command::GiveUp { machine: *one },
            ([], None, []) => return Err(CommandError::NoNode(name.to_owned())),
            _ => return Err(CommandError::SeveralNodes(name.to_owned())),
        };
        node.member().propose(&command).await?;
        // At once: any member could let the machine in again before the membership is read.
        let machine = match command {
            Command::Evict { member } => state.members().get(&member).map(|one| one.machine),
            _ => lost.first().copied(),
        };
        if let Some((vault, machine)) = self.host.keeper.vault().zip(machine) {
            vault.note_evicted(machine);
        }
        Ok(())
    }
}
