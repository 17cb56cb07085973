//! The lab's side of `faults.c`: compiles the library, and reads and writes a relay's switches.

use std::fs::File;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context as _, Result, ensure};

/// The fields of `struct switches`, in its order. Each has four bytes.
#[derive(Clone, Copy)]
pub(super) enum Field {
    /// CREATE2 cells in 1,000 that the relay refuses.
    RefusedPerMille,
    /// Whether the relay loses every CREATED2.
    LosesCreated,
    /// The milliseconds for which each CREATE2 waits, unless it is refused.
    CreateDelayMs,
    /// CREATE2 cells so far.
    Creates,
    /// Those of them that were refused.
    Refused,
}

/// The CREATE2 cells that a relay has read, from all its links.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Creates {
    /// All of them.
    pub received: u32,
    /// Those that [`super::RoughRelay::refuse`] has refused; the DoS defence counts its own.
    pub refused: u32,
}

/// The file that a relay's library has mapped.
pub(super) struct Switches {
    /// The open file.
    file: File,
    /// The variables with which a relay loads the library and finds the file.
    pub(super) environment: [String; 2],
}

impl Switches {
    /// Makes the file in a relay's directory, with all faults off.
    pub(super) fn create(dir: &Path, library: &Path) -> Result<Switches> {
        let path = dir.join("faults");
        let file = File::create_new(&path)?;
        file.set_len(4 * (Field::Refused as u64 + 1))?;
        let environment =
            [format!("LD_PRELOAD={}", library.display()), format!("LAB_FAULTS={}", path.display())];
        Ok(Switches { file, environment })
    }

    /// Writes a field.
    pub(super) fn set(&self, field: Field, value: u32) {
        let written = self.file.write_all_at(&value.to_ne_bytes(), 4 * field as u64);
        written.expect("the file is open and has this field");
    }

    /// Reads a field.
    pub(super) fn get(&self, field: Field) -> u32 {
        let mut bytes = [0; 4];
        let read = self.file.read_exact_at(&mut bytes, 4 * field as u64);
        read.expect("the file is open and has this field");
        u32::from_ne_bytes(bytes)
    }
}

/// Compiles the library into `dir`, and returns its path.
pub(super) fn compile(dir: &Path) -> Result<PathBuf> {
    let source = dir.join("faults.c");
    let library = dir.join("faults.so");
    std::fs::write(&source, include_str!("faults.c"))?;
    let mut cc = Command::new("cc");
    cc.args(["-O2", "-shared", "-fPIC", "-o"]).arg(&library).arg(&source).arg("-ldl");
    let output = cc.output().context("cannot run cc")?;
    ensure!(output.status.success(), "cc: {}", String::from_utf8_lossy(&output.stderr));
    Ok(library)
}
