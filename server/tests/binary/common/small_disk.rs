//! A small disk that a test can fill: a real file system, mounted where only the processes of this test see it. It goes
//! with them.

use std::fs::{self, File};
use std::io::{BufRead, BufReader, Write};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use nix::sys::signal::Signal;
use nix::unistd::geteuid;

use super::command::signal_at_end;

/// Size of the last writes that fill the disk.
const BLOCK_BYTES: usize = 4096;

pub struct SmallDisk {
    /// The process whose mount namespace has the disk.
    holder: Child,
    is_root: bool,
    mount_point: PathBuf,
    _directory: tempfile::TempDir,
}

/// The shell that keeps a disk frozen.
pub struct FreezeGuard(Child);

impl SmallDisk {
    /// ext4 on a loop device for root; a tmpfs for others, who may mount nothing else.
    pub fn new(mebibytes: u64) -> Self {
        let directory = tempfile::tempdir().expect("a directory");
        let mount_point = directory.path().join("disk");
        fs::create_dir(&mount_point).expect("a mount point");
        let is_root = geteuid().is_root();
        let (image, at) = (directory.path().join("image"), mount_point.display());
        let mount = if is_root {
            let image = image.display();
            format!("truncate -s {mebibytes}M {image} && mkfs.ext4 -q -m 0 {image} && mount -o loop {image} {at}")
        } else {
            format!("mount -t tmpfs -o size={mebibytes}m none {at}")
        };
        let mut command = Command::new("unshare");
        command.args(if is_root { &["--mount"][..] } else { &["--map-root-user", "--mount"] });
        command.args([
            "sh",
            "-c",
            &format!("PATH=$PATH:/sbin:/usr/sbin; {mount} && echo ready && exec sleep infinity"),
        ]);
        command.stdin(Stdio::null()).stdout(Stdio::piped());
        signal_at_end(&mut command, Signal::SIGKILL);
        let mut holder = command.spawn().expect("unshare");
        assert_eq!(first_line(&mut holder), "ready\n", "a small file system could not be mounted");
        Self { holder, is_root, mount_point, _directory: directory }
    }

    /// The path for processes in the disk's namespace.
    pub fn path(&self) -> &Path {
        &self.mount_point
    }

    /// The path for this process.
    pub fn seen_from_outside(&self, path: &Path) -> PathBuf {
        let root = PathBuf::from(format!("/proc/{}/root", self.holder.id()));
        root.join(path.strip_prefix("/").expect("an absolute path"))
    }

    /// The command, run where the disk is.
    pub fn command(&self, command: &Command) -> Command {
        let mut inside = Command::new("nsenter");
        inside.arg("--target").arg(self.holder.id().to_string()).arg("--mount");
        if !self.is_root {
            inside.args(["--user", "--preserve-credentials"]);
        }
        inside.arg("--").arg(command.get_program()).args(command.get_args());
        for (name, value) in command.get_envs() {
            match value {
                Some(value) => inside.env(name, value),
                None => inside.env_remove(name),
            };
        }
        inside
    }

    /// Takes all the space that is left, to the last block: also what a process that has just ended gives back late.
    pub fn fill(&self) {
        let mut quiet = 0;
        while quiet < 5 {
            quiet = if self.fill_once() { 0 } else { quiet + 1 };
            std::thread::sleep(Duration::from_millis(40));
        }
    }

    /// Returns whether any space was left.
    fn fill_once(&self) -> bool {
        let mut is_any = false;
        let mut filler = File::options().create(true).append(true).open(self.filler()).expect("a file on the disk");
        for bytes in [1 << 20, BLOCK_BYTES] {
            let block = vec![0xa5; bytes];
            while filler.write_all(&block).and_then(|()| filler.sync_data()).is_ok() {
                is_any = true;
            }
        }
        is_any
    }

    /// Frees the filled space.
    pub fn free(&self) {
        fs::remove_file(self.filler()).expect("the filler");
    }

    /// Makes every write to the disk hang until the result is dropped.
    pub fn freeze(&self) -> FreezeGuard {
        assert!(self.is_root, "only root can freeze a disk");
        // The shell thaws the disk when its input ends, so even a test that is killed leaves nothing frozen.
        let script = r#"PATH=$PATH:/sbin:/usr/sbin; fsfreeze -f "$0" && echo frozen && read _; fsfreeze -u "$0""#;
        let mut shell = Command::new("sh");
        shell.args(["-c", script]).arg(&self.mount_point);
        let mut command = self.command(&shell);
        let mut shell = command.process_group(0).stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().expect("sh");
        assert_eq!(first_line(&mut shell), "frozen\n");
        FreezeGuard(shell)
    }

    fn filler(&self) -> PathBuf {
        self.seen_from_outside(&self.mount_point).join("filler")
    }
}

impl Drop for SmallDisk {
    fn drop(&mut self) {
        // An error means that it has ended already.
        let _ = self.holder.kill();
        let _ = self.holder.wait();
    }
}

impl Drop for FreezeGuard {
    fn drop(&mut self) {
        // The wait closes the shell's input first. An error means that the shell has ended already.
        let _ = self.0.wait();
    }
}

fn first_line(child: &mut Child) -> String {
    let mut line = String::new();
    BufReader::new(child.stdout.take().expect("a pipe")).read_line(&mut line).expect("its first line");
    line
}
