//! Evicts another machine from the cluster on the operator's command.

use super::{CommandError, Membership};
use crate::command::{Away, Command, MemberId, Name32};
use crate::files::StoredMembership;

impl Membership {
    /// Evicts another machine, given by name or member number, even if it is away now. The machine
    /// then needs a ticket to rejoin.
    ///
    /// # Errors
    /// [`CommandError`].
    pub async fn evict(&self, name: &str) -> Result<(), CommandError> {
        let node = self.node()?;
        let state = node.member().current();
        let by_number = name.parse().ok().filter(|id| state.members().contains_key(id));
        let by_name = state.members().iter().filter(|(_, member)| member.name == name);
        let by_name: Vec<MemberId> = by_name.map(|(id, _)| *id).collect();
        let is_match = |away: &&Away| away.name == name || String::from(away.machine) == name;
        let stored =
            StoredMembership::load(&self.state_dir)?.map(|stored| stored.names).unwrap_or_default();
        let is_away = |away: &&Away| {
            let mut members = state.members().values();
            state.is_known(away.machine) && members.all(|member| member.machine != away.machine)
        };
        let lost = state.lost().iter().filter(is_match);
        let mut lost: Vec<Name32> = lost.map(|away| away.machine).collect();
        if by_name.is_empty() && lost.is_empty() {
            let away = stored.iter().filter(is_away).filter(is_match);
            lost = away.map(|away| away.machine).collect();
            // A machine that another member admitted, and that this member has never seen.
            let unseen = Name32::try_from(name.to_owned()).ok();
            let is_member =
                |machine| state.members().values().any(|member| member.machine == machine);
            let unseen = unseen.filter(|machine| state.is_known(*machine) && !is_member(*machine));
            lost.extend(unseen.filter(|machine| !lost.contains(machine)));
        }
        let command = match (&by_name[..], by_number, &lost[..]) {
            ([id], _, []) => Command::Evict { member: *id },
            ([], Some(id), []) => Command::Evict { member: id },
            ([], _, [machine]) => Command::GiveUp { machine: *machine },
            ([], None, []) => return Err(CommandError::NoNode(name.to_owned())),
            _ => return Err(CommandError::SeveralNodes(name.to_owned())),
        };
        node.member().propose(&command).await?;
        // Notify the vault now: any member could readmit the machine before the vault next reads
        // the stored membership.
        let machine = match command {
            Command::Evict { member } => state.members().get(&member).map(|record| record.machine),
            _ => lost.first().copied(),
        };
        if let Some((vault, machine)) = self.host.keeper.vault().zip(machine) {
            vault.note_evicted(machine);
        }
        Ok(())
    }
}
