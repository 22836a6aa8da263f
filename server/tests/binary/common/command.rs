//! Running the binary and other programs to their end.

use std::os::unix::process::CommandExt;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use nix::sys::prctl::set_pdeathsig;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

/// A program's output and exit code.
#[derive(Debug)]
pub struct ProgramOutput {
    pub code: Option<i32>,
    pub stdout: String,
    pub stderr: String,
}

impl ProgramOutput {
    /// The only line on stderr.
    #[track_caller]
    pub fn error_line(&self) -> &str {
        let mut lines = self.stderr.lines();
        let line = lines.next().unwrap_or_default();
        assert_eq!(lines.next(), None, "more than one line: {}", self.stderr);
        line
    }

    #[track_caller]
    pub fn json(&self) -> serde_json::Value {
        assert_eq!(self.code, Some(0), "{self:?}");
        serde_json::from_str(&self.stdout).expect("JSON on stdout")
    }
}

/// The binary under test, without whatever configuration the environment holds. `TEST_BINARY` names another build.
pub fn binary() -> Command {
    let other = std::env::var_os("TEST_BINARY");
    let mut command = Command::new(other.unwrap_or_else(|| env!("CARGO_BIN_EXE_meridian").into()));
    for (name, _) in std::env::vars_os() {
        if name.to_string_lossy().starts_with("MERIDIAN_") {
            command.env_remove(name);
        }
    }
    command.stdin(Stdio::null());
    command
}

/// Runs `meridian` with these arguments.
#[track_caller]
pub fn meridian(arguments: &[&str]) -> ProgramOutput {
    let mut command = binary();
    command.args(arguments);
    run(command)
}

/// Runs a program to its end; one that does not end in time is killed and fails the test.
#[track_caller]
pub fn run(mut command: Command) -> ProgramOutput {
    let program = command.get_program().to_string_lossy().into_owned();
    command.stdout(Stdio::piped()).stderr(Stdio::piped());
    let child = command.spawn().unwrap_or_else(|error| panic!("could not run {program}: {error}"));
    let id = child.id();
    let (sender, ended) = std::sync::mpsc::channel::<()>();
    let watch = std::thread::spawn(move || {
        let deadline = Instant::now() + super::PATIENCE * 2;
        while Instant::now() < deadline {
            if ended.recv_timeout(Duration::from_millis(200)) != Err(std::sync::mpsc::RecvTimeoutError::Timeout) {
                return;
            }
        }
        signal_child(id, Signal::SIGKILL);
    });
    let output = child.wait_with_output().expect("its output");
    drop(sender);
    watch.join().expect("the watch");
    ProgramOutput {
        code: output.status.code(),
        stdout: String::from_utf8_lossy(&output.stdout).into_owned(),
        stderr: String::from_utf8_lossy(&output.stderr).into_owned(),
    }
}

/// Sends a signal to a child that was not waited for yet, so that the id is still its own.
pub fn signal_child(id: u32, signal: Signal) {
    // An error means that the child has ended.
    let _ = kill(Pid::from_raw(id.cast_signed()), signal);
    // On a busy machine other threads work on until one of them has taken the signal.
    let has_running_thread = || {
        let threads = std::fs::read_dir(format!("/proc/{id}/task")).into_iter().flatten().flatten();
        let mut states = threads.filter_map(|thread| std::fs::read_to_string(thread.path().join("stat")).ok());
        states.any(|state| state.contains(") R ") || state.contains(") S "))
    };
    let started = std::time::Instant::now();
    while signal == Signal::SIGSTOP && has_running_thread() && started.elapsed().as_secs() < 1 {
        std::thread::yield_now();
    }
}

/// Lets the kernel send the signal when the test ends, so that a test that is killed leaves nothing behind.
pub fn signal_at_end(command: &mut Command, signal: Signal) {
    // SAFETY: one system call between fork and exec.
    unsafe { command.pre_exec(move || Ok(set_pdeathsig(signal)?)) };
}
