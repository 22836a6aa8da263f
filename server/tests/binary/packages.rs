//! The program as it is installed: from the Debian package, from the tarball, and by cargo.

use std::process::Command;

use crate::common::{binary, run};

#[test]
fn the_allocators_options_are_part_of_the_program() {
    let mut command = binary();
    command.arg("version").env("_RJEM_MALLOC_CONF", "confirm_conf:true");
    let told = run(command).stderr;
    assert!(told.contains("global variable malloc_conf): \"dirty_decay_ms:1000,"), "{told}");
}

#[test]
#[ignore = "compresses the binary twice; .ci/clients runs it"]
fn package_and_tarball_hold_a_program_that_runs() {
    let directory = tempfile::tempdir().unwrap();
    let script = r#"
        "$0/../packaging/build" . "$1"
        dpkg-deb --extract meridian_*.deb root
        tar -xf meridian-*.tar.gz
        diff -r root/usr meridian-*/
        root/usr/bin/meridian config check --config root/etc/meridian/meridian.toml
        test -f root/usr/lib/systemd/system/meridian.service
        test -f root/usr/share/doc/meridian/server/data/nycflights13/flights.csv.zst
        test -f root/usr/share/doc/meridian/LICENSE
        find root/usr/share/doc -name database.proto | grep -q .
        zgrep -q 'SH "meridian cert setup"' root/usr/share/man/man1/meridian.1.gz
        dpkg-deb --field meridian_*.deb Depends | grep -q libc6
        nm root/usr/bin/meridian 2>&1 | grep -q 'no symbols'"#;
    let mut shell = Command::new("bash");
    shell.args(["-exc", script, env!("CARGO_MANIFEST_DIR"), env!("CARGO_BIN_EXE_meridian")]);
    assert!(shell.current_dir(&directory).status().unwrap().success());
}

#[test]
#[ignore = "needs root for a mount namespace; .ci/clients runs it"]
fn installation_sets_a_password_unless_there_is_data() {
    let script = r#"
        cp -a /etc etc
        mount --bind etc /etc
        mount -t tmpfs tmpfs /var/lib
        mount -t tmpfs tmpfs /run
        rm -rf /etc/meridian /etc/default/meridian
        mkdir /etc/meridian
        eval "$1"
        "$0/../packaging/postinst" configure >&2
        touch /etc/default/meridian && . /etc/default/meridian
        cat "${MERIDIAN_SQL__PASSWORD_FILE:-/dev/null}""#;
    for (before, has_password) in [
        ("", true),
        ("mkdir -p /var/lib/meridian/lost+found", true),
        ("printf TZ=UTC >/etc/default/meridian", true),
        ("echo MERIDIAN_SQL__PASSWORD_FILE=/etc/meridian/password >/etc/default/meridian", true),
        ("mkdir -p /var/lib/meridian/meta", false),
    ] {
        let directory = tempfile::tempdir().unwrap();
        let mut shell = Command::new("unshare");
        shell.args(["--mount", "bash", "-ec", script, env!("CARGO_MANIFEST_DIR"), before]);
        let output = shell.current_dir(&directory).output().unwrap();
        assert!(output.status.success(), "{before}: {}", String::from_utf8_lossy(&output.stderr));
        assert_eq!(!output.stdout.is_empty(), has_password, "{before}");
    }
}
