//! Short fault runs through the command line. They need the `meridian` binary of the same build.

use std::path::{Path, PathBuf};
use std::process::Command;

use serde_json::Value;

/// Runs `jepsen` in a directory, and returns what it printed.
#[track_caller]
fn jepsen(directory: &Path, words: &str, code: i32) -> String {
    let mut command = Command::new(env!("CARGO_BIN_EXE_jepsen"));
    let output = command.args(words.split(' ')).current_dir(directory).env("TMPDIR", directory).output().unwrap();
    let said = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
    assert_eq!(output.status.code(), Some(code), "in {}:\n{said}", directory.display());
    said
}

/// Makes a valid run and returns its directory, which stays for a look at the logs if the test fails.
fn run(name: &str, flags: &str) -> PathBuf {
    let out = tempfile::TempDir::with_prefix_in(name, env!("CARGO_TARGET_TMPDIR")).unwrap().keep();
    println!("{}", jepsen(&out, &format!("run --out . --minutes 0 {flags}"), 0));
    let mut directories: Vec<_> = out.read_dir().unwrap().map(|entry| entry.unwrap().path()).collect();
    assert_eq!(directories.len(), 1, "data is left behind: {directories:?}");
    directories.remove(0)
}

fn read(directory: &Path, name: &str) -> String {
    std::fs::read_to_string(directory.join(name)).unwrap()
}

#[test]
#[ignore = "second suite: a long fault run"]
fn every_workload_keeps_its_promises_under_every_nemesis() {
    let directory = run("smoke", "--rate 4 --seed 1");
    assert!(read(&directory, "report.md").contains("0 writes lost, 0 doubled, 0 violations"));
    assert!(read(&directory, "latency.svg").contains(">wipe dn"));

    let mut history: Value = serde_json::from_str(&read(&directory, "history.json")).unwrap();
    check_slow_link(&history);

    // The same history is invalid once the last read of each workload has lost a write.
    lose_element(history["operations"].as_array_mut().unwrap());
    for call in ["{\"ReadAppends\"", "{\"Read\"", "\"Audit\""] {
        let mut operations = history["operations"].as_array_mut().unwrap().iter_mut();
        let last = operations.rfind(|operation| operation["call"].to_string().starts_with(call)).unwrap();
        last["outcome"]["Acknowledged"].as_array_mut().unwrap().pop();
    }
    std::fs::write(directory.join("history.json"), history.to_string()).unwrap();
    let report = jepsen(&directory, "check .", 1);
    for words in ["INVALID", "4 writes lost", "Lost: append", "Lost: register", "Lost: element"] {
        assert!(report.contains(words), "`{words}` is missing in:\n{report}");
    }
    std::fs::remove_dir_all(directory.parent().unwrap()).unwrap();
}

/// Each statement at a slowed access node needs a timestamp, and so a round trip of at least 100 ms.
fn check_slow_link(history: &Value) {
    let fault = history["faults"].as_array().unwrap().iter().find(|fault| fault["nemesis"] == "SlowLink").unwrap();
    let [start_us, healed_us] = ["start_us", "healed_us"].map(|field| fault[field].as_u64().unwrap());
    let mut slowed = 0;
    for operation in history["operations"].as_array().unwrap() {
        let [gateway, from_us, to_us] = ["gateway", "start_us", "end_us"].map(|it| operation[it].as_u64().unwrap());
        let is_victim = fault["victims"].as_str().unwrap().contains(&format!("an{}", gateway + 1));
        if is_victim && (start_us..healed_us).contains(&from_us) && operation["outcome"]["Acknowledged"].is_array() {
            assert!(to_us >= healed_us.min(from_us + 100_000), "{operation} during {fault}");
            slowed += 1;
        }
    }
    assert!(slowed > 0, "no operation met {fault}");
}

/// Takes an acknowledged element out of the last read of all lists.
fn lose_element(operations: &mut [Value]) {
    let acknowledged = operations.iter().filter(|operation| operation["outcome"]["Acknowledged"].is_array());
    let mut steps = acknowledged.filter_map(|operation| operation["call"]["Transact"]["steps"].as_array()).flatten();
    let append = steps.find_map(|step| step.get("Append")).unwrap().clone();
    let last = operations.iter_mut().rfind(|operation| operation["call"] == "ReadLists").unwrap();
    let list = last["outcome"]["Acknowledged"].as_array_mut().unwrap().iter_mut().find(|row| row[0] == append["key"]);
    let list = list.unwrap().as_array_mut().unwrap();
    list.remove(list.iter().rposition(|element| *element == append["element"]).unwrap());
}

#[test]
#[ignore = "second suite: a long fault run"]
fn proxies_cut_links_without_namespaces() {
    let directory = run("proxy", "--proxy --workload append --nemesis partition --rate 10 --seed 2");
    let logs = ["an1.log", "an2.log", "an3.log"].map(|name| read(&directory, name)).concat();
    assert!(logs.contains("state=\"dead\""), "nobody noticed the partition:\n{logs}");
    std::fs::remove_dir_all(directory.parent().unwrap()).unwrap();
}

#[test]
#[ignore = "second suite: a long fault run"]
fn backups_beside_a_kill_are_snapshots_of_their_time() {
    let directory = run("backups", "--backups --workload append,bank --nemesis kill --data-nodes 3 --rate 10 --seed 3");
    let mut history: Value = serde_json::from_str(&read(&directory, "history.json")).unwrap();
    let backups = history["backups"].as_array_mut().unwrap();
    let newest = backups.iter_mut().rfind(|backup| backup["stored"].is_object()).unwrap();

    // The same history is invalid once a backup has lost its appends.
    let expected = format!("in backup {}", newest["name"].as_str().unwrap());
    newest["stored"]["reads"]["Ok"][0][1].as_array_mut().unwrap().clear();
    std::fs::write(directory.join("history.json"), history.to_string()).unwrap();
    let report = jepsen(&directory, "check .", 1);
    assert!(report.contains("Lost: append") && report.contains(&expected), "{report}");
    std::fs::remove_dir_all(directory.parent().unwrap()).unwrap();
}

#[test]
#[ignore = "second suite: a long fault run"]
fn shuffles_outlive_killed_and_paused_nodes() {
    // A kill can fall between the shuffles of all three clients. Each run must be valid, whether it has met one or not.
    for seed in 4..12 {
        let flags = format!("--workload shuffles --nemesis kill,pause --data-nodes 3 --rate 4 --seed {seed}");
        let directory = run("shuffles", &flags);
        let logs = ["an1.log", "an2.log", "an3.log"].map(|name| read(&directory, name)).concat();
        std::fs::remove_dir_all(directory.parent().unwrap()).unwrap();

        if logs.contains("a shuffle has failed") {
            return;
        }
    }
    panic!("no fault met a shuffle");
}

#[test]
fn impossible_runs_are_rejected() {
    let directory = tempfile::tempdir().unwrap();
    for (words, expected) in [
        ("run --nemesis flood", "invalid value 'flood'"),
        ("run --minutes NaN", "from 0 to 1440"),
        ("run --nemesis wipe --copies 1", "cannot survive a wipe"),
        ("run --workload life,bank", "without other workloads"),
        ("run --no-faults", "only --workload life"),
        ("run --binary nowhere", "nowhere is missing"),
        ("check .", "could not read ./history.json"),
    ] {
        let said = jepsen(directory.path(), words, 2);
        assert!(said.contains(expected), "{words}: {said}");
    }
}
