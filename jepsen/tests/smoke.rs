//! Short fault runs through the command line. They need the `meridian` binary of the same build.

use std::path::{Path, PathBuf};
use std::process::Command;

use serde_json::Value;

/// Runs `jepsen` in a folder, and returns what it printed.
#[track_caller]
fn jepsen(folder: &Path, words: &str, code: i32) -> String {
    let mut command = Command::new(env!("CARGO_BIN_EXE_jepsen"));
    let output = command.args(words.split(' ')).current_dir(folder).env("TMPDIR", folder).output().unwrap();
    let said = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
    assert_eq!(output.status.code(), Some(code), "in {}:\n{said}", folder.display());
    said
}

/// Makes a valid run and returns its folder, which stays for a look at the logs if the test fails.
fn run(name: &str, flags: &str) -> PathBuf {
    let out = tempfile::TempDir::with_prefix_in(name, env!("CARGO_TARGET_TMPDIR")).unwrap().keep();
    println!("{}", jepsen(&out, &format!("run --out . --minutes 0 {flags}"), 0));
    let mut folders: Vec<_> = out.read_dir().unwrap().map(|entry| entry.unwrap().path()).collect();
    assert_eq!(folders.len(), 1, "data is left behind: {folders:?}");
    folders.remove(0)
}

fn read(folder: &Path, name: &str) -> String {
    std::fs::read_to_string(folder.join(name)).unwrap()
}

#[test]
fn every_workload_keeps_its_promises_under_every_nemesis() {
    let folder = run("smoke", "--rate 4 --seed 1");
    assert!(read(&folder, "report.md").contains("0 writes lost, 0 doubled, 0 violations"));
    assert!(read(&folder, "latency.svg").contains(">wipe dn"));

    // The same history is invalid once the last read of each workload has lost a row.
    let mut history: Value = serde_json::from_str(&read(&folder, "history.json")).unwrap();
    for call in ["{\"ReadAppends\"", "{\"Read\"", "\"Audit\""] {
        let mut operations = history["operations"].as_array_mut().unwrap().iter_mut();
        let last = operations.rfind(|operation| operation["call"].to_string().starts_with(call)).unwrap();
        last["outcome"]["Acknowledged"].as_array_mut().unwrap().pop();
    }
    std::fs::write(folder.join("history.json"), history.to_string()).unwrap();
    let report = jepsen(&folder, "check .", 1);
    for words in ["INVALID", "3 writes lost", "Lost: append", "Lost: register"] {
        assert!(report.contains(words), "`{words}` is missing in:\n{report}");
    }
    std::fs::remove_dir_all(folder.parent().unwrap()).unwrap();
}

#[test]
fn proxies_cut_links_without_namespaces() {
    let folder = run("proxy", "--proxy --workload append --nemesis partition --rate 10 --seed 2");
    let logs = ["an1.log", "an2.log", "an3.log"].map(|name| read(&folder, name)).concat();
    assert!(logs.contains("state=\"dead\""), "nobody noticed the partition:\n{logs}");
    std::fs::remove_dir_all(folder.parent().unwrap()).unwrap();
}

#[test]
fn impossible_runs_are_refused() {
    let folder = tempfile::tempdir().unwrap();
    for (words, expected) in [
        ("run --nemesis flood", "invalid value 'flood'"),
        ("run --minutes NaN", "from 0 to 1440"),
        ("run --nemesis wipe --copies 1", "cannot survive a wipe"),
        ("run --binary nowhere", "nowhere is missing"),
        ("check .", "could not read ./history.json"),
    ] {
        let said = jepsen(folder.path(), words, 2);
        assert!(said.contains(expected), "{words}: {said}");
    }
}
