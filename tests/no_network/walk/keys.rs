//! The steps that seal, lock, unlock, wipe and import keys.

use kit::Answer;
use tor_llcrypto::pk::ed25519::{ExpandedKeypair, Keypair};

use super::operator::{Served, Walk, shows};
use crate::common::{ONION, SEED, with_input};

/// The forms in which an operator may hold the key of [`ONION`], or take something for it.
pub(super) const FORMS: [&str; 5] = ["tor", "seed", "public", "scalar", "damaged"];

impl Walk {
    pub(super) fn seal(&mut self, passphrase: &str) -> Option<bool> {
        // The model does not know what another node may unlock or send back.
        if self.other_node.is_some() {
            return None;
        }
        let answer = self.with_passphrase("seal", passphrase)?;
        for (path, key) in &mut self.model.keys {
            let bytes = std::fs::read(path).unwrap_or_default();
            if bytes != key.bytes && is_sealed(&bytes) {
                key.bytes = bytes;
                key.passphrase = Some(passphrase.to_owned());
            }
        }
        Some(self.judge(&answer, "`vault seal` leaves a key plain", |walk, one| {
            std::fs::read(walk.key_path(&one.table)).is_ok_and(|bytes| !is_sealed(&bytes))
        }))
    }

    pub(super) fn unlock(&mut self, passphrase: &str) -> Option<bool> {
        let answer = self.with_passphrase("unlock", passphrase)?;
        Some(self.judge(&answer, "`vault unlock` leaves a key locked", |_, one| !one.is_open()))
    }

    pub(super) fn lock(&mut self) -> Option<bool> {
        let answer = self.ask("vault lock --all")?;
        Some(self.judge(&answer, "`vault lock` leaves a key open", |_, one| one.is_open()))
    }

    pub(super) fn wipe(&mut self) -> Option<bool> {
        let answer = self.ask("vault wipe --yes")?;
        let count = self.model.keys.len();
        self.model.keys.retain(|path, key| path.exists() || key.passphrase.is_none());
        self.judge(&answer, "`vault wipe` leaves a key", |walk, one| {
            let key = walk.model.keys.get(&walk.key_path(&one.table));
            one.is_open() || key.is_some_and(|key| key.onion == one.onion)
        });
        Some(self.model.keys.len() < count)
    }

    /// Imports the key of [`ONION`], and names it in the service `name`.
    pub(super) fn import(&mut self, form: &str, name: &str) -> Option<bool> {
        let mut new = self.configuration().clone();
        let file = format!("keys/{}.key", self.steps);
        new.service_mut(name)?.key = Some(file.clone());
        let key = ExpandedKeypair::from(&Keypair::from_bytes(&SEED));
        let mut secret = key.to_secret_key_bytes();
        if form == "damaged" {
            secret[5] ^= 1;
        }
        let source = match form {
            "seed" => SEED.to_vec(),
            "public" => key.public().to_bytes().to_vec(),
            "scalar" => secret[..32].to_vec(),
            _ => [b"== ed25519v1-secret: type0 ==\0\0\0".as_slice(), &secret].concat(),
        };
        let is_tors = source.len() > 32;
        let path = if is_tors { "tor/hs_ed25519_secret_key" } else { "raw/key" };
        self.outside.write_private(path, source);
        self.outside.write_private("tor/hostname", format!("{ONION}\n"));
        self.place.directory("keys");
        let path = self.outside.name(path);
        let answer = self.place.rustbalance(["key", "import", path.as_str(), file.as_str()]);
        if answer.code == 0 && !answer.out.contains(ONION) {
            self.report(1, &format!("`key import` gives another address ({form})"), answer.out);
        }
        Some(answer.code == 0 && self.edit(new))
    }

    /// Returns whether a command has exited with 0. Then no service may be `left_out`.
    pub(super) fn judge(
        &mut self,
        answer: &Answer,
        kind: &str,
        left_out: impl Fn(&Walk, &Served) -> bool,
    ) -> bool {
        let walk: &Walk = self;
        if answer.code == 0 && !shows(|| !walk.served().iter().any(|one| left_out(walk, one))) {
            self.report(3, kind, format!("exit status 0\n{}{}", answer.out, answer.err));
        }
        answer.code == 0
    }

    fn with_passphrase(&self, verb: &str, passphrase: &str) -> Option<Answer> {
        let command = self.process.as_ref()?.command(["vault", verb, "--passphrase-fd", "0"]);
        Some(with_input(command, format!("the {passphrase} passphrase of the walk\n")))
    }
}

fn is_sealed(key: &[u8]) -> bool {
    key.starts_with(b"age-encryption.org/")
}
