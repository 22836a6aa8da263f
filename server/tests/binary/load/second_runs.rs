//! A second run loads only the rows that the table lacks.

use std::io::Write;
use std::ops::RangeInclusive;

use super::{LoadSite, compress_with_gzip};
use crate::common::run;

#[tokio::test]
async fn only_the_new_rows_of_a_grown_or_rewritten_file_are_loaded() {
    let site = LoadSite::start().await;
    site.write("log", "day,n\n");
    site.assert_fails("log", "has no rows that show the types");
    site.write("log", days(1..=3));
    site.load("log");
    // Rows that were deleted on purpose stay away.
    site.sql.run("DELETE FROM log WHERE n = 1").await;
    site.write("log", days(1..=5));
    assert!(site.load("log").stdout.contains("2 rows loaded into \"log\", and 3 skipped"));

    site.write("log.1", days(1..=6));
    site.write("log", days(7..=8));
    site.load("log.1 log --table log");
    // Rows with dates alone may well recur, unlike those with a clock.
    site.write("log", days(8..=9));
    site.assert_fails("log", "has 1 of its 2 rows");
    site.load("log --missing");
    site.rows_of("window", &days(1..=2).replace("-01-0", "-01-01 10:0"), "").await;
    assert_eq!(site.rows_of("window", &days(2..=3).replace("-01-0", "-01-01 10:0"), "").await.len(), 3);
    assert_eq!(numbers(&site, "log").await, "2 3 4 5 6 7 8 9");

    site.write("cut", "day,n\n2024-01-01,1");
    site.load("cut");
    site.write("cut", "day,n\n2024-01-01,12\n");
    site.assert_fails("cut", "its last line was incomplete");
    site.sql.run("UPDATE cut SET n = 12").await;
    site.load("cut --missing");
    site.load("cut");
    assert_eq!(numbers(&site, "cut").await, "12");

    // Equal rows count as often as they occur.
    let row = r#"{"day": "2024-01-01", "n": 1}"#;
    for count in [2, 3] {
        let rows = site.rows_of("listed", &format!("[{}]", vec![row; count].join(",")), "").await;
        assert_eq!(rows.len(), count);
    }
}

#[tokio::test]
async fn a_log_that_was_compressed_after_its_load_is_known() {
    let site = LoadSite::start().await;
    site.write("log", days(1..=2));
    site.load("log");
    for (name, last) in [("same.zst", 2), ("grown.zst", 3)] {
        site.write(name, zstd::encode_all(days(1..=last).as_bytes(), 1).unwrap());
        site.load(&format!("{name} --table log"));
    }
    assert_eq!(numbers(&site, "log").await, "1 2 3");
}

#[tokio::test]
async fn a_file_is_known_under_another_spelling_of_its_path_and_after_it_was_unpacked() {
    let site = LoadSite::start().await;
    site.write("in/log.zst", zstd::encode_all(json_days(1..=2).as_bytes(), 1).unwrap());
    site.load("in/log.zst");
    for (last, path) in [(2, "in/log"), (3, "./in/log"), (4, "in/../in/log")] {
        site.write("in/log", json_days(1..=last));
        site.load(path);
    }
    assert_eq!(numbers(&site, "log").await, "1 2 3 4");
}

#[tokio::test]
async fn the_contents_of_a_compressed_file_are_known_under_any_name() {
    let site = LoadSite::start().await;
    for table in ["piped", "renamed", "repacked"] {
        site.write("log.gz", compress_with_gzip(&days(1..=2)));
        site.load(&format!("log.gz --table {table}"));
    }

    let (reader, mut writer) = std::io::pipe().unwrap();
    writer.write_all(days(1..=2).as_bytes()).unwrap();
    drop(writer);
    let mut command = site.command("meridian", "- --table piped");
    command.stdin(reader);
    assert_eq!(run(command).code, Some(0));
    assert_eq!(numbers(&site, "piped").await, "1 2");

    site.write("renamed", days(1..=3));
    site.write("repacked.zst", zstd::encode_all(days(1..=3).as_bytes(), 1).unwrap());
    site.load("renamed repacked.zst");
    assert_eq!(numbers(&site, "renamed").await, "1 2 3");
    assert_eq!(numbers(&site, "repacked").await, "1 2 3");
}

#[tokio::test]
async fn a_file_goes_on_after_the_longest_of_its_loaded_starts() {
    let site = LoadSite::start().await;
    // The compressed file has more rows than the plain one, but fewer bytes.
    site.write("packed", days(1..=20));
    site.load("packed");
    for last in [21, 22] {
        site.write("packed.gz", compress_with_gzip(&days(1..=last)));
        site.load("packed.gz");
    }
    assert_eq!(site.sql.one("SELECT count(*) FROM packed").await, "22");

    for (name, last) in [("log", 1), ("copy", 2), ("log", 3)] {
        site.write(name, days(1..=last));
        site.load(&format!("{name} --table log"));
    }
    assert_eq!(numbers(&site, "log").await, "1 2 3");
}

#[tokio::test]
async fn a_file_is_no_version_of_another_one_of_its_run() {
    let site = LoadSite::start().await;
    site.write("east/t.gz", compress_with_gzip(&days(1..=1)));
    site.write("west/t.gz", compress_with_gzip(&days(1..=1)));
    site.write("north/t", days(1..=2));
    for _ in 0..2 {
        site.load("east/t.gz west/t.gz north/t");
        assert_eq!(numbers(&site, "t").await, "1 1 1 2");
    }

    // Each compressed file stands for one unpacked file.
    for name in ["a", "b", "c"] {
        site.write(name, days(1..=1));
    }
    site.load("a b c --table t");
    assert_eq!(numbers(&site, "t").await, "1 1 1 1 2");
}

#[tokio::test]
async fn a_pipe_is_compared_with_the_one_before() {
    let site = LoadSite::start().await;
    let steps =
        [(1..=2, "", 0), (1..=3, "", 0), (3..=4, "", 1), (3..=4, " --missing", 0), (5..=6, "", 0), (5..=6, "", 0)];
    for (range, flag, code) in steps {
        let (reader, mut writer) = std::io::pipe().unwrap();
        writer.write_all(json_days(range).as_bytes()).unwrap();
        drop(writer);
        let mut command = site.command("meridian", &format!("- --table t{flag}"));
        command.stdin(reader);
        let output = run(command);
        assert_eq!(output.code, Some(code), "{output:?}");
    }
    assert_eq!(numbers(&site, "t").await, "1 2 3 4 5 6");
}

#[tokio::test]
async fn runs_that_overlap_load_new_rows_once() {
    let site = LoadSite::start().await;
    for last in [2, 9] {
        site.write("log", days(1..=last));
        let commands =
            ["log", "./log", "log log", "log --table public.LOG"].map(|arguments| site.command("meridian", arguments));
        for running in commands.map(|command| std::thread::spawn(|| run(command))) {
            let output = running.join().unwrap();
            assert_eq!(output.code, Some(0), "{output:?}");
        }
    }
    assert_eq!(numbers(&site, "log").await, "1 2 3 4 5 6 7 8 9");
}

#[tokio::test]
async fn a_restored_table_gets_the_rows_that_its_backup_lacks() {
    let store = tempfile::tempdir().unwrap();
    let site = LoadSite::start_with(&[&format!("--set=backup.url=file://{}", store.path().display())]).await;
    site.write("t/a", days(1..=2));
    site.write("t/b", days(3..=4));
    site.load("t");
    site.sql.run("CALL backup_cluster()").await;
    site.write("t/b", days(3..=5));
    site.write("t/c", days(6..=7));
    site.load("t");

    site.sql.run("DROP TABLE t").await;
    site.sql.run("CALL restore_table('t')").await;
    site.sql.run("CALL restore_table('t', new_name => 'other')").await;
    for _ in 0..2 {
        site.load("t");
        assert_eq!(numbers(&site, "t").await, "1 2 3 4 5 6 7");
    }

    site.sql.run("UPDATE other SET n = 0 WHERE n = 1").await;
    site.assert_fails("t --table other", "other has 1 of its 2 rows");
    assert_eq!(numbers(&site, "other").await, "0 2 3 4");
}

#[tokio::test]
async fn files_that_another_role_has_loaded_are_not_doubled() {
    let site = LoadSite::start().await;
    site.write("t/b", days(1..=2));
    site.load("t");
    site.sql.run("CREATE ROLE cron LOGIN; GRANT CREATE ON SCHEMA public TO cron; GRANT ALL ON t TO cron").await;
    site.write("t/a", days(4..=4));
    site.write("t/b", days(1..=3));
    for (arguments, code) in [("t", 1), ("t", 1), ("t --missing", 0), ("t", 0)] {
        let output = run(site.command("cron", arguments));
        assert_eq!(output.code, Some(code), "{output:?}");
    }
    assert_eq!(numbers(&site, "t").await, "1 2 3 4");

    // Retention has dropped the first rows, and a restore has brought the table back without its list.
    let minutes: String = (0..3000).map(|n| format!("{},{n}\n", 1_700_000_000 + 60 * n)).collect();
    site.write("long", format!("time,n\n{minutes}"));
    site.load("long");
    site.sql.run("DELETE FROM long WHERE n < 2500; DROP TABLE _loaded_by_meridian").await;
    site.assert_fails("long", "has rows of this file");
    assert_eq!(site.rows_of("long", "time,n\n1700150040,7\n", "").await.len(), 501);
}

#[tokio::test]
async fn roles_that_take_turns_double_no_rows() {
    let site = LoadSite::start().await;
    let load_as = |role: &str, arguments: &str| run(site.command(role, arguments)).code;
    site.write("t/a", days(1..=1));
    site.load("t");
    site.sql.run("CREATE ROLE cron LOGIN; GRANT CREATE ON SCHEMA public TO cron; GRANT ALL ON t TO cron").await;
    for (last, role) in [(2, "cron"), (3, "meridian"), (4, "cron"), (5, "meridian")] {
        site.write("t/a", days(1..=last));
        assert_eq!(load_as(role, "t"), Some(1), "{last}");
        assert_eq!(load_as(role, "t --missing"), Some(0), "{last}");
    }

    site.write("t/b", days(6..=6));
    assert_eq!(load_as("cron", "t/b --table t"), Some(0));
    site.assert_fails("t", "t/b: \"t\" has rows of this file");
    site.load("t --missing");
    assert_eq!(numbers(&site, "t").await, "1 2 3 4 5 6");

    // A row may repeat one of its own file. One that repeats a row of another file needs the flag.
    site.write("t/b", days(6..=6) + "2024-01-06,6\n");
    site.load("t");
    site.write("t/a", days(1..=6));
    site.assert_fails("t", "--on-conflict skip");
    site.load("t --on-conflict skip");
    assert_eq!(numbers(&site, "t").await, "1 2 3 4 5 6 6 6");
}

#[tokio::test]
async fn roles_that_see_no_rows_notice_the_loads_of_others() {
    let site = LoadSite::start().await;
    let load_as = |role: &str, arguments: &str| run(site.command(role, &format!("{arguments} --table t")));
    site.write("t", days(1..=2));
    site.write("array", json_days(5..=6));
    site.load("t array --table t");
    site.sql
        .run(
            "CREATE ROLE east LOGIN; CREATE ROLE west LOGIN; GRANT CREATE ON SCHEMA public TO east, west;
             GRANT INSERT ON t TO east, west; GRANT SELECT ON t TO west;
             ALTER TABLE t ENABLE ROW LEVEL SECURITY; CREATE POLICY adding ON t FOR INSERT WITH CHECK (true)",
        )
        .await;
    site.write("grown.gz", compress_with_gzip(&days(1..=3)));
    site.write("array", json_days(6..=7));
    for role in ["east", "west"] {
        for file in ["t", "grown.gz", "array"] {
            let output = load_as(role, file);
            assert!(output.stderr.contains("the role meridian has loaded this file"), "{role} {file}: {output:?}");
        }
    }

    // Each role still loads files of its own.
    site.write("own", days(8..=8));
    assert_eq!(load_as("east", "own").code, Some(0));
    site.write("own", days(8..=9));
    assert!(load_as("west", "own").stderr.contains("the role east"));
    assert_eq!(load_as("east", "own").code, Some(0));
    assert_eq!(numbers(&site, "t").await, "1 2 5 6 8 9");

    let readable = "SELECT attname FROM pg_attribute WHERE attrelid = '_loaded_by_east'::regclass AND attnum > 0
                    AND has_column_privilege('west', attrelid, attnum, 'SELECT') ORDER BY attnum";
    assert_eq!(site.sql.rows(readable).await.join(" "), "table_oid loaded_at table_name row_count digests");

    // A list with a policy is not read, and neither is a table that only looks like a list.
    site.sql
        .run(
            "ALTER TABLE _loaded_by_east ENABLE ROW LEVEL SECURITY;
             CREATE POLICY reading ON _loaded_by_east USING (true);
             CREATE TABLE _loaded_by_nobody AS SELECT 1 AS digests; GRANT SELECT ON _loaded_by_nobody TO PUBLIC",
        )
        .await;
    assert_eq!(load_as("west", "own").code, Some(0));
}

#[tokio::test]
async fn one_known_file_among_many_stops_a_run() {
    let site = LoadSite::start().await;
    for day in 1..=20 {
        site.write(&format!("t/{day:02}"), days(day..=day));
    }
    site.load("t/02 --table t");
    site.sql.run("DROP TABLE _loaded_by_meridian").await;
    site.assert_fails("t", "t/02: \"t\" has rows of this file");

    // A role that has lost its privileges is known by its list.
    site.load("t/02 --table t --missing");
    site.sql.run("CREATE ROLE cron LOGIN; GRANT CREATE ON SCHEMA public TO cron; GRANT ALL ON t TO cron").await;
    assert_eq!(run(site.command("cron", "t/04 --table t")).code, Some(0));
    site.sql.run("REVOKE ALL ON t FROM cron").await;
    site.assert_fails("t", "t/04: the role cron has loaded this file");
    assert_eq!(numbers(&site, "t").await, "2 4");
}

#[tokio::test]
async fn a_file_that_shrinks_or_loses_an_edit_is_not_doubled_when_it_grows() {
    let site = LoadSite::start().await;
    for last in [5, 3, 4, 6] {
        site.write("shrunk", hours(1..=last));
        site.load("shrunk");
    }
    assert_eq!(numbers(&site, "shrunk").await, "1 2 3 4 5 6");

    for contents in [hours(1..=2), hours(1..=3).replace(",1\n", ",0\n"), hours(1..=4)] {
        site.write("edited", contents);
        site.load("edited");
    }
    assert_eq!(numbers(&site, "edited").await, "0 1 2 3 4");

    // A rotated log is not compared, so its deleted rows stay away.
    for range in [1..=3, 4..=5] {
        site.write("rotated", hours(range));
        site.load("rotated");
    }
    site.sql.run("DELETE FROM rotated WHERE n = 4").await;
    site.write("rotated", hours(4..=6));
    site.load("rotated");
    assert_eq!(numbers(&site, "rotated").await, "1 2 3 5 6");
}

#[tokio::test]
async fn flags_that_take_other_rows_of_a_loaded_file_lose_none() {
    let site = LoadSite::start().await;
    site.write("both", format!(r#"{{"east": {}, "west": {}}}"#, json_days(1..=2), json_days(3..=4)));
    site.load("both --rows east");
    site.assert_fails("both --rows west", "with --rows east");
    for arguments in ["both --rows west --new-flags", "both --rows west", "both --rows east --new-flags"] {
        site.load(arguments);
    }
    assert_eq!(numbers(&site, "\"both\"").await, "1 2 3 4");

    site.write("ended", days(1..=3));
    site.load("ended --skip-footer 1");
    site.assert_fails("ended", "with --skip-footer 1");
    site.load("ended --new-flags");
    site.write("ended", days(1..=4));
    site.load("ended");
    assert_eq!(numbers(&site, "ended").await, "1 2 3 4");

    site.write("moved", hours(1..=2));
    site.load("moved");
    site.write("moved", hours(1..=4));
    site.load("moved --skip-after-header 1");
    assert_eq!(numbers(&site, "moved").await, "1 2 3 4");
}

#[tokio::test]
async fn a_forgotten_zone_is_noticed_without_a_list() {
    let site = LoadSite::start().await;
    let load = |arguments: &str| run(site.command("plain", arguments));
    site.sql.run("CREATE ROLE plain LOGIN; REVOKE CREATE ON SCHEMA public FROM PUBLIC").await;
    site.sql.run("CREATE TABLE log (time timestamptz NOT NULL, n int); GRANT SELECT, INSERT ON log TO plain").await;
    site.write("log", hours(1..=2));
    assert_eq!(load("log --timezone Asia/Kolkata").code, Some(0));

    site.write("log", hours(1..=3));
    for arguments in ["log", "log --missing"] {
        assert!(load(arguments).stderr.contains("330 minutes earlier"), "{arguments}");
    }
    site.assert_fails("log", "330 minutes earlier");
    assert_eq!(load("log --timezone Asia/Kolkata").code, Some(0));
    assert_eq!(numbers(&site, "log").await, "1 2 3");

    // A gap is no growth: its row may have been changed or deleted on purpose.
    site.sql.run("DELETE FROM log WHERE n = 2").await;
    assert!(load("log --timezone Asia/Kolkata").stderr.contains("has 2 of its 3 rows"));
}

#[tokio::test]
async fn a_forgotten_zone_is_noticed_among_many_series() {
    let site = LoadSite::start().await;
    site.sql
        .run(
            "CREATE TABLE fleet (time timestamptz NOT NULL, device int, n int);
             INSERT INTO fleet SELECT timestamptz '2024-01-02 10:00+01' + n / 20 * interval '1 hour', n % 20, n
             FROM generate_series(0, 59) n",
        )
        .await;

    let rows: String = (0..60).map(|n| format!("2024-01-02 {}:00,{},{n}\n", 10 + n / 20, n % 20)).collect();
    site.write("fleet", format!("time,device,n\n{rows}"));
    site.assert_fails("fleet", "60 minutes earlier");

    // In a later snapshot, most devices may still have their last values.
    let rows: String = (40..60).map(|n| format!("2024-01-02 12:00,{},{}\n", n % 20, n.min(57))).collect();
    assert_eq!(site.rows_of("fleet", &format!("time,device,n\n{rows}"), "").await.len(), 80);
}

#[tokio::test]
async fn a_forgotten_zone_is_noticed_although_the_first_series_are_constant() {
    let site = LoadSite::start().await;
    site.sql
        .run(
            "CREATE TABLE fleet (time timestamptz NOT NULL, device int, n int);
             INSERT INTO fleet SELECT timestamptz '2024-01-02 10:00+01' + n / 20 * interval '24 hours', n % 20,
                 CASE WHEN n % 20 < 8 THEN 0 ELSE n END
             FROM generate_series(0, 59) n",
        )
        .await;

    let row = |n: u32| format!("2024-01-0{} 10:00,{},{}\n", 2 + n / 20, n % 20, if n % 20 < 8 { 0 } else { n });
    site.write("fleet", format!("time,device,n\n{}", (0..60).map(row).collect::<String>()));
    site.assert_fails("fleet", "60 minutes earlier");
}

#[tokio::test]
async fn a_state_that_changes_once_a_day_is_no_sign_of_a_forgotten_zone() {
    let site = LoadSite::start().await;
    site.sql
        .run(
            "CREATE TABLE valve (time timestamptz NOT NULL, state int);
             INSERT INTO valve SELECT timestamptz '2024-01-01 00:00+00' + n * interval '1 minute', (n >= 18 * 60)::int
             FROM generate_series(0, 1439) n",
        )
        .await;

    let row = |n: u32| format!("2024-01-02 {:02}:{:02},{}\n", n / 60, n % 60, u32::from(n >= 6 * 60));
    let file = format!("time,state\n{}", (0..1440).map(row).collect::<String>());
    assert_eq!(site.rows_of("valve", &file, "").await.len(), 2880);
}

#[tokio::test]
async fn values_that_recur_are_no_sign_of_a_forgotten_zone() {
    let site = LoadSite::start().await;
    site.sql
        .run(
            "CREATE TABLE steady (time timestamptz NOT NULL, device text, up int);
             INSERT INTO steady SELECT timestamptz '2024-01-01Z' + n * interval '1 hour', device, 1
             FROM generate_series(0, 23) n, unnest(ARRAY['a', 'b']) device;
             CREATE TABLE switch (time timestamptz NOT NULL, state int);
             INSERT INTO switch VALUES ('2024-01-01 21:00Z', 1), ('2024-01-01 22:00Z', 0), ('2024-01-01 23:00Z', 1)",
        )
        .await;

    let steady: String = (10..22).map(|hour| format!("2024-01-02 {hour}:00,a,1\n2024-01-02 {hour}:00,b,1\n")).collect();
    assert_eq!(site.rows_of("steady", &format!("time,device,up\n{steady}"), "").await.len(), 72);

    let switch = "time,state\n2024-01-02 00:00,0\n2024-01-02 01:00,1\n2024-01-02 02:00,1\n";
    assert_eq!(site.rows_of("switch", switch, "").await.len(), 6);
}

#[tokio::test]
async fn rows_that_a_trigger_has_changed_are_not_doubled() {
    let site = LoadSite::start().await;
    site.sql
        .run(
            "CREATE TABLE t (day date, n int);
             CREATE FUNCTION scale() RETURNS trigger LANGUAGE plpgsql
                 AS $$ BEGIN NEW.n := NEW.n * 10; RETURN NEW; END $$;
             CREATE TRIGGER scale BEFORE INSERT ON t FOR EACH ROW EXECUTE FUNCTION scale()",
        )
        .await;
    for range in [1..=2, 1..=3, 4..=5] {
        site.write("t", json_days(range));
        site.load("t");
    }
    site.write("t", json_days(5..=6));
    site.assert_fails("t", "a trigger may have changed them");
    assert_eq!(numbers(&site, "t").await, "10 20 30 40 50");
}

#[tokio::test]
async fn a_file_that_was_rewritten_with_a_further_column_is_not_doubled() {
    let site = LoadSite::start().await;
    site.write("t", days(1..=1));
    site.load("t");
    site.sql.run("ALTER TABLE t ADD m int").await;
    site.write("t", "day,n,m\n2024-01-01,1,7\n2024-01-02,2,7\n");
    site.assert_fails("t", "from before it had \"m\"");
    site.write("t", "day,n,m\n2024-01-01,1,\n2024-01-02,2,7\n");
    site.load("t");
    assert_eq!(numbers(&site, "t").await, "1 2");
}

#[tokio::test]
async fn an_incomplete_line_may_be_left_for_the_next_run() {
    let site = LoadSite::start().await;
    for last in [1, 3] {
        site.write("log", format!("{}2024-0", days(1..=last)));
        site.load("log --skip-footer 1");
    }
    assert_eq!(numbers(&site, "log").await, "1 2 3");
}

#[tokio::test]
async fn a_role_that_sees_no_rows_doubles_none() {
    let site = LoadSite::start().await;
    site.sql
        .run(
            "CREATE ROLE logger LOGIN; GRANT CREATE ON SCHEMA public TO logger;
             CREATE TABLE hidden (day date, n int); GRANT SELECT, INSERT ON hidden TO logger;
             ALTER TABLE hidden ENABLE ROW LEVEL SECURITY; CREATE POLICY adding ON hidden FOR INSERT WITH CHECK (true);
             CREATE TABLE closed (day date, n int); GRANT INSERT ON closed TO logger",
        )
        .await;
    for table in ["hidden", "closed"] {
        for last in [2, 2, 3] {
            site.write("log", days(1..=last));
            let output = run(site.command("logger", &format!("log --table {table}")));
            assert_eq!(output.code, Some(0), "{output:?}");
        }
        assert_eq!(numbers(&site, table).await, "1 2 3");

        // An array is rewritten when it grows, so its bytes do not begin with the earlier ones.
        for (range, code) in [(4..=5, 0), (4..=6, 0), (6..=7, 1), (8..=9, 0)] {
            site.write("array", json_days(range));
            let output = run(site.command("logger", &format!("array --table {table}")));
            assert_eq!(output.code, Some(code), "{output:?}");
        }
        assert_eq!(numbers(&site, table).await, "1 2 3 4 5 6 8 9");
    }

    site.sql
        .run("ALTER TABLE closed RENAME TO old; CREATE TABLE closed AS TABLE old; GRANT INSERT ON closed TO logger")
        .await;
    assert!(run(site.command("logger", "log --table closed")).stderr.contains("cannot compare"));
}

#[tokio::test]
async fn a_role_without_a_list_of_files_compares_rows() {
    let site = LoadSite::start().await;
    site.sql.run("CREATE ROLE plain LOGIN; REVOKE CREATE ON SCHEMA public FROM PUBLIC").await;
    site.sql.run("CREATE TABLE log (day date, n int); GRANT SELECT, INSERT ON log TO plain").await;
    for (last, arguments, code) in [(2, "log", 0), (2, "log", 0), (3, "log", 1), (3, "log --missing", 0)] {
        site.write("log", days(1..=last));
        let output = run(site.command("plain", arguments));
        assert_eq!(output.code, Some(code), "{output:?}");
    }
    assert_eq!(numbers(&site, "log").await, "1 2 3");
}

#[tokio::test]
async fn a_role_that_can_neither_list_nor_compare_stops() {
    let site = LoadSite::start().await;
    site.sql.run("CREATE ROLE blind LOGIN; REVOKE CREATE ON SCHEMA public FROM PUBLIC").await;
    site.sql.run("CREATE TABLE log (day date, n int); GRANT INSERT ON log TO blind").await;
    site.write("log", days(1..=2));
    assert!(run(site.command("blind", "log")).stderr.contains("--again"));
    assert_eq!(run(site.command("blind", "log --again")).code, Some(0));
    assert_eq!(numbers(&site, "log").await, "1 2");
}

#[tokio::test]
async fn a_run_that_lacks_an_earlier_flag_stops() {
    let site = LoadSite::start().await;
    site.write("log", "day,n\n2024-01-01 01:00,1\n");
    assert!(site.load("log --timezone -04:00 --null 2").stdout.contains(": 1 row loaded"));
    site.write("log", "day,n\n2024-01-01 01:00,1\n2024-01-01 02:00,2\n");
    site.assert_fails("log", "got log with --timezone -04:00 --null 2");
    site.assert_fails("log --timezone UTC --null 2", "got log with --timezone -04:00:");
    site.load("log --timezone -04:00 --null 2");
    assert_eq!(site.sql.rows("SELECT day::time, n FROM log ORDER BY 1").await, ["05:00:00|1", "06:00:00|-"]);

    // Another file may have another zone, if the command says so.
    site.write("other", "day,n\n2024-01-02 01:00,3\n");
    site.assert_fails("other --table log --null 2", "--timezone -04:00");
    site.load("other --table log --null 2 --timezone UTC");
    site.write("third", "day,n\n2024-01-03 01:00,2\n");
    site.load("third --table log --new-flags");
    assert_eq!(site.sql.one("SELECT count(n) FROM log WHERE day::time = '01:00'").await, "2");

    // In another zone, the rows of a rewritten file would all be new.
    site.write("third", "day,n\n2024-01-03 00:00,1\n2024-01-03 01:00,2\n");
    site.assert_fails("third --table log --timezone Asia/Tokyo", "--timezone UTC");
}

#[tokio::test]
async fn rows_with_a_known_key_are_skipped_or_updated() {
    let site = LoadSite::start().await;
    site.sql.run("CREATE TABLE t (day date PRIMARY KEY, n int); INSERT INTO t VALUES ('2024-01-01', 0)").await;
    site.write("a", days(1..=2));
    site.assert_fails("a --table t", "duplicate key");
    site.load("a --table t --on-conflict skip");
    assert_eq!(numbers(&site, "t").await, "0 2");
    site.write("b", "day,n\n2024-01-01,5\n2024-01-03,3\n2024-01-01,4\n");
    site.load("b --table t --on-conflict update");
    assert_eq!(numbers(&site, "t").await, "2 3 4");
    site.assert_fails("b --on-conflict update", "no unique key");
}

#[tokio::test]
async fn the_list_of_version_0_3_0_still_counts() {
    let site = LoadSite::start().await;
    site.write("log", days(1..=2));
    site.load("log");
    let actions = "DROP table_name, DROP size_bytes, DROP row_count, DROP row_hashes, DROP path, DROP flags, \
        DROP column_names, DROP contents_hash, DROP contents_bytes, DROP added_count, DROP digests";
    site.sql.run(&format!("ALTER TABLE _loaded_by_meridian {actions}")).await;
    assert!(site.load("log").stdout.contains("skipped"));
    site.write("log", days(1..=3));
    site.load("log");
    assert_eq!(numbers(&site, "log").await, "1 2 3");

    // Such an entry does not tell where the new rows begin.
    site.sql.run("CREATE ROLE blind LOGIN; GRANT CREATE ON SCHEMA public TO blind").await;
    site.sql.run("CREATE TABLE closed (day date, n int); GRANT INSERT ON closed TO blind").await;
    assert_eq!(run(site.command("blind", "log --table closed")).code, Some(0));
    site.sql.run(&format!("ALTER TABLE _loaded_by_blind {actions}")).await;
    site.write("log", days(1..=4));
    assert!(run(site.command("blind", "log --table closed")).stderr.contains("cannot compare"));
}

fn hours(hours: RangeInclusive<u8>) -> String {
    format!("time,n\n{}", hours.map(|hour| format!("2024-01-01 {hour:02}:00,{hour}\n")).collect::<String>())
}

fn days(days: RangeInclusive<u8>) -> String {
    format!("day,n\n{}", days.map(|day| format!("2024-01-{day:02},{day}\n")).collect::<String>())
}

fn json_days(days: RangeInclusive<u8>) -> String {
    let rows: Vec<_> = days.map(|day| format!(r#"{{"day": "2024-01-{day:02}", "n": {day}}}"#)).collect();
    format!("[{}]", rows.join(", "))
}

async fn numbers(site: &LoadSite, table: &str) -> String {
    site.sql.rows(&format!("SELECT n FROM {table} ORDER BY n")).await.join(" ")
}
