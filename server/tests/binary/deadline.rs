//! The script through which cargo starts every test executable. Shell scripts stand for the executables.

use std::process::Command;

use crate::common::{ProgramOutput, repository, run};

fn run_with_deadline(seconds: u32, script: &str) -> ProgramOutput {
    let directory = tempfile::tempdir().unwrap();
    let executable = directory.path().join("build/package/hash/out/tests");
    std::fs::create_dir_all(executable.parent().unwrap()).unwrap();
    std::os::unix::fs::symlink("/bin/sh", &executable).unwrap();

    let mut command = Command::new(repository().join(".cargo/run-with-deadline"));
    command.arg(executable).args(["-c", script]);
    command.env_remove("NEXTEST").env_remove("TEST_TIMES").env("TEST_DEADLINE", seconds.to_string());
    run(command)
}

#[test]
fn a_test_that_hangs_fails_by_its_name() {
    let script = "echo 'test a::slow has been running for over 60 seconds'
        echo 'test a::stuck has been running for over 60 seconds'
        echo 'test a::slow ... ok'
        echo 'some output of a::stuck'
        printf 'test a::alone ... '
        exec sleep 600";
    let output = run_with_deadline(5, script);

    let mut failed: Vec<_> = output.stdout.lines().filter(|line| line.contains("FAILED")).collect();
    failed.sort_unstable();
    assert_eq!(failed, ["test a::alone ... FAILED: it hangs", "test a::stuck ... FAILED: it hangs"]);
    assert_eq!(output.code, Some(101));
}

#[test]
fn output_and_exit_code_pass_through() {
    for (seconds, code) in [(0, 7), (90, 7), (90, 0)] {
        let output = run_with_deadline(seconds, &format!(r"printf ' one\\ \n\ntwo'; echo three >&2; exit {code}"));
        assert_eq!((output.stdout.as_str(), output.stderr.as_str()), (" one\\ \n\ntwo", "three\n"));
        assert_eq!(output.code, Some(code));
    }
}
