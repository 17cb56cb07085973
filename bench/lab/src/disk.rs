//! Disks that can be filled or frozen.

use std::io::{Read as _, Write as _};
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

/// A directory of its own file system, as small as given. Needs root.
pub struct SmallDisk(tempfile::TempDir);

/// A frozen file system. It thaws when this is dropped, or when the test's process ends.
pub struct Freeze(Child);

impl SmallDisk {
    /// Mount one that can be frozen: ext4 in an image file.
    pub fn mount_image(megabytes: u32) -> SmallDisk {
        let dir = tempfile::tempdir().expect("a temporary directory can be made");
        // The loop device keeps the image until the file system is unmounted.
        let image = tempfile::NamedTempFile::new().expect("a temporary file can be made");
        image.as_file().set_len(u64::from(megabytes) << 20).expect("the file is sparse");
        let script = r#"mkfs.ext4 -q "$0" && mount -o loop "$0" "$1" && chmod 700 "$1""#;
        let done =
            Command::new("sh").args(["-c", script]).args([image.path(), dir.path()]).status();
        assert!(done.expect("there is a shell").success(), "only root can mount an image");
        SmallDisk(dir)
    }

    /// Freeze one of [`Self::mount_image`], as a snapshot of a virtual machine does.
    pub fn freeze(&self) -> Freeze {
        // fsfreeze(8) takes any path, and would freeze the file system above a plain directory.
        let script =
            r#"mountpoint -q "$0" && fsfreeze -f "$0" && { echo; read -r _; fsfreeze -u "$0"; }"#;
        let mut shell = Command::new("sh");
        shell.args(["-c", script]).arg(self.path()).stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut freeze = Freeze(shell.process_group(0).spawn().expect("there is a shell"));
        let output = freeze.0.stdout.as_mut().expect("the output is piped");
        output.read_exact(&mut [0]).expect("the file system can be frozen");
        freeze
    }

    /// Mount one.
    pub fn mount(megabytes: u32) -> SmallDisk {
        let dir = tempfile::tempdir().expect("a temporary directory can be made");
        let size = format!("size={megabytes}m,mode=0700");
        let done = Command::new("mount")
            .args(["-t", "tmpfs", "-o", &size, "rustbalance-test"])
            .arg(dir.path())
            .status()
            .expect("mount(8) is installed");
        assert!(done.success(), "only root can mount a file system");
        SmallDisk(dir)
    }

    /// Where it is.
    pub fn path(&self) -> &Path {
        self.0.path()
    }

    /// Fill it to the last byte; the file that does.
    pub fn fill(&self) -> PathBuf {
        let path = self.0.path().join("filling");
        let mut file = std::fs::File::create(&path).expect("there is room");
        while file.write_all(&[1; 4096]).is_ok() {}
        path
    }
}

impl Drop for SmallDisk {
    fn drop(&mut self) {
        // Lazily: a service that a panic has left behind may have files open for a moment.
        let _ = Command::new("umount").arg("--lazy").arg(self.0.path()).status();
    }
}

impl Drop for Freeze {
    fn drop(&mut self) {
        // Closes the shell's input first.
        let _ = self.0.wait();
    }
}
