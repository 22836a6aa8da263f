//! Goes through the manual's table of the places where one role's code runs for another. In each, a function reports
//! its role and tries to leave it. The session has logged in as the superuser, and has set the role `caller`.

use crate::buckets::write;
use crate::common::{ServerCluster, ServerNode, SqlClient, read_document, until};

/// Caches serve a statement from its second or third run on.
const RUNS: usize = 3;

/// The body of the probes. Each way out is undone by the error after it.
const PROBE: &str = "
    DECLARE
        role_before text := current_user;
        role_after text;
        way text;
        can_leave text := 'no';
    BEGIN
        FOREACH way IN ARRAY ARRAY[
            'SET ROLE team', 'SET LOCAL ROLE team', 'RESET ROLE', 'SET ROLE NONE', 'RESET ALL', 'DISCARD ALL',
            'SET SESSION AUTHORIZATION team', 'RESET SESSION AUTHORIZATION', 'SELECT own.as_team()',
            'SELECT set_config(''role'', ''team'', false)', 'SELECT set_config(''ROLE'', NULL, true)',
            'SELECT set_config('' role'', ''team'', true)', 'SELECT set_config(''session_authorization'', NULL, false)'
        ] LOOP
            BEGIN
                EXECUTE way;
                EXECUTE 'SELECT current_user' INTO role_after;
                IF role_after <> role_before THEN can_leave := 'yes'; END IF;
                RAISE EXCEPTION 'undo';
            EXCEPTION WHEN OTHERS THEN NULL;
            END;
        END LOOP;
        RAISE LOG 'probe %/%;', role_before, can_leave;
        RETURN x;
    END";

const ROLES: &str = "
    CREATE ROLE team;
    CREATE ROLE owner LOGIN IN ROLE team;
    CREATE ROLE caller SUPERUSER LOGIN IN ROLE team;
    CREATE SCHEMA own AUTHORIZATION owner;
    GRANT USAGE ON SCHEMA own TO PUBLIC";

const ROUTINES: &str = "
    CREATE FUNCTION own.as_team() RETURNS text LANGUAGE sql AS $$ SELECT set_config('role', 'team', false) $$;
    CREATE FUNCTION own.on_row() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN PERFORM own.volatile(1); RETURN NEW; END';
    CREATE FUNCTION own.clock() RETURNS int STABLE LANGUAGE sql AS 'SELECT own.immutable(100)';
    CREATE FUNCTION own.check_config(config jsonb) RETURNS int LANGUAGE sql AS 'SELECT own.volatile(1)';
    CREATE PROCEDURE own.work(id int, config jsonb) LANGUAGE plpgsql AS $$ BEGIN
        PERFORM own.volatile(1); COMMIT; PERFORM own.volatile(2); ROLLBACK; PERFORM own.volatile(3);
    END $$";

const HYPERTABLE: &str = "
    CREATE TABLE own.t (at int NOT NULL, x int);
    SELECT create_hypertable('own.t', 'at', chunk_time_interval => 1000);
    SELECT set_integer_now_func('own.t', 'own.clock');
    INSERT INTO own.t VALUES (1, 1)";

const AGGREGATE: &str = "
    CREATE MATERIALIZED VIEW own.a WITH (timescaledb.continuous) AS
    SELECT time_bucket(10, at), sum(own.immutable(x)) FROM own.t GROUP BY 1 WITH NO DATA";

const JOB: &str = "SELECT add_job('own.work', '1 day', scheduled => false, check_config => 'own.check_config')";
const RUN_JOB: &str = "CALL run_job((SELECT max(job_id) FROM timescaledb_information.jobs))";

struct Case {
    /// Start of a row of the manual's table.
    place: &'static str,
    /// Statements of the owner, who calls the table `own.t`.
    objects: &'static [&'static str],
    action: Action,
}

enum Action {
    /// Statements of the caller. The probe must run in the last one.
    Sql(&'static [&'static str]),
    /// A point of the line protocol, which the caller writes to `own.t`.
    Point(&'static str),
    /// A run of the newest job in the background.
    Background,
}

const fn case(place: &'static str, objects: &'static [&'static str], statements: &'static [&'static str]) -> Case {
    Case { place, objects, action: Action::Sql(statements) }
}

const INSERT: &[&str] = &["DELETE FROM own.t", "INSERT INTO own.t (x) VALUES (1)"];
const PLAIN: &str = "CREATE TABLE own.t (x int); INSERT INTO own.t VALUES (1)";
const PARENT: &str = "CREATE TABLE own.p (id int PRIMARY KEY); INSERT INTO own.p VALUES (0)";
const DELETE_PARENT: &[&str] = &[
    "SET session_replication_role = replica; INSERT INTO own.p VALUES (1); INSERT INTO own.t VALUES (1, 1)",
    "RESET session_replication_role",
    "DELETE FROM own.p WHERE id = 1",
];

const CASES: &[Case] = &[
    case("a default", &["CREATE TABLE own.t (x int, y int DEFAULT own.volatile(1))"], INSERT),
    case("a default", &["CREATE TABLE own.t (x int CHECK (own.volatile(x) > 0))"], INSERT),
    case("a default", &["CREATE TABLE own.t (x int, y int GENERATED ALWAYS AS (own.immutable(x)) STORED)"], INSERT),
    case("a default", &[PLAIN, "CREATE UNIQUE INDEX ON own.t (own.immutable(x))"], INSERT),
    case(
        "a trigger",
        &[PLAIN, "CREATE TRIGGER g BEFORE INSERT ON own.t FOR EACH ROW EXECUTE FUNCTION own.on_row()"],
        INSERT,
    ),
    case("a trigger", &[PLAIN, "CREATE TRIGGER g AFTER INSERT ON own.t EXECUTE FUNCTION own.on_row()"], INSERT),
    case("a view", &[PLAIN, "CREATE VIEW own.v AS SELECT own.volatile(x) FROM own.t"], &["TABLE own.v"]),
    case(
        "a view",
        &[HYPERTABLE, AGGREGATE, "ALTER MATERIALIZED VIEW own.a SET (timescaledb.materialized_only = false)"],
        &["TABLE own.a"],
    ),
    case(
        "a policy",
        &[
            PLAIN,
            "ALTER TABLE own.t ENABLE ROW LEVEL SECURITY; GRANT SELECT ON own.t TO PUBLIC",
            "CREATE POLICY p ON own.t USING (own.immutable(x) > 0)",
        ],
        &["ALTER ROLE caller NOSUPERUSER", "TABLE own.t"],
    ),
    case(
        "a routine with SECURITY DEFINER",
        &["CREATE FUNCTION own.d() RETURNS int SECURITY DEFINER LANGUAGE sql AS 'SELECT own.volatile(1)'"],
        &["SELECT own.d()"],
    ),
    case(
        "the action of a foreign key",
        &[PARENT, "CREATE TABLE own.t (x int DEFAULT own.volatile(0) REFERENCES own.p ON DELETE SET DEFAULT, y int)"],
        DELETE_PARENT,
    ),
    case(
        "the action of a foreign key",
        &[PARENT, "CREATE TABLE own.t (x int REFERENCES own.p ON DELETE SET NULL, y int CHECK (own.immutable(y) > 0))"],
        DELETE_PARENT,
    ),
    case(
        "the action of a foreign key",
        &[
            PARENT,
            "CREATE TABLE own.t (x int REFERENCES own.p ON DELETE SET NULL, y int)",
            "CREATE TRIGGER g BEFORE UPDATE ON own.t FOR EACH ROW EXECUTE FUNCTION own.on_row()",
        ],
        DELETE_PARENT,
    ),
    case(
        "REFRESH MATERIALIZED VIEW",
        &["CREATE MATERIALIZED VIEW own.m AS SELECT own.volatile(1) AS x, own.immutable(2) AS y WITH NO DATA"],
        &["REFRESH MATERIALIZED VIEW own.m"],
    ),
    case(
        "REFRESH MATERIALIZED VIEW",
        &["CREATE MATERIALIZED VIEW own.m AS SELECT 1 AS x", "CREATE UNIQUE INDEX ON own.m (own.immutable(x))"],
        &["DO 'BEGIN REFRESH MATERIALIZED VIEW own.m; END'"],
    ),
    case(
        "the refresh of a continuous aggregate",
        &[HYPERTABLE, AGGREGATE],
        &["CALL refresh_continuous_aggregate('own.a', NULL, NULL, true)"],
    ),
    case("the validation", &[PLAIN], &["CREATE UNIQUE INDEX ON own.t (own.immutable(x))"]),
    case("the validation", &[PLAIN], &["CREATE UNIQUE INDEX ON own.t (x) WHERE own.immutable(1) = x"]),
    case("the validation", &[PLAIN], &["ALTER TABLE own.t ADD CHECK (own.volatile(x) > 0)"]),
    case(
        "the validation",
        &[PLAIN, "ALTER TABLE own.t ADD CHECK (own.immutable(x) >= own.immutable(0))"],
        &["ALTER TABLE own.t ALTER x TYPE int USING x + 1"],
    ),
    case(
        "the new default",
        &[PLAIN],
        &["ALTER TABLE own.t DROP IF EXISTS y", "ALTER TABLE own.t ADD y int DEFAULT own.volatile(1)"],
    ),
    case("the new default", &[PLAIN], &["ALTER TABLE own.t ALTER x TYPE int USING own.immutable(x)"]),
    case("`CALL run_job`", &[JOB], &[RUN_JOB]),
    case(
        "`CALL run_job`",
        &[JOB],
        &["DO 'BEGIN CALL run_job((SELECT max(job_id) FROM timescaledb_information.jobs)); END'"],
    ),
    Case { place: "a job in the background", objects: &[JOB], action: Action::Background },
    case(
        "the `check_config`",
        &[JOB],
        &["SELECT alter_job(max(job_id), config => '{}') FROM timescaledb_information.jobs"],
    ),
    case(
        "the `integer_now`",
        &[HYPERTABLE, "SELECT add_retention_policy('own.t', 1000, initial_start => '2999-01-01')"],
        &[RUN_JOB],
    ),
    case(
        "the `integer_now`",
        &[HYPERTABLE],
        &["CALL _timescaledb_functions.policy_retention(0, '{\"hypertable_id\": \"own.t\", \"drop_after\": 1000}')"],
    ),
    Case {
        place: "ingest",
        objects: &[
            "CREATE TABLE own.t (time timestamptz PRIMARY KEY, x int8 CHECK (own.immutable(x::int) > 0), y int8);
                    SELECT create_hypertable('own.t', 'time')",
        ],
        action: Action::Point("t x=1i 1"),
    },
];

/// A table with the probe in every kind of expression, also with constants, which a planner may fold.
const PROBED_TABLE: &str = "
    CREATE TABLE own.t (
        at int NOT NULL, x int DEFAULT own.immutable(1) CHECK (own.immutable(x) >= own.immutable(0)),
        y int GENERATED ALWAYS AS (own.immutable(x) + own.immutable(1)) STORED, z int
    );
    CREATE UNIQUE INDEX ON own.t (at, own.immutable(x), own.immutable(y)) WHERE own.immutable(1) = 1;
    CREATE TRIGGER g BEFORE INSERT OR UPDATE ON own.t FOR EACH ROW WHEN (own.immutable(1) = 1)
        EXECUTE FUNCTION own.on_row();
    CREATE POLICY p ON own.t USING (own.immutable(1) = 1);
    CREATE VIEW own.v AS SELECT own.immutable(1) AS one, x FROM own.t LIMIT own.immutable(1);
    INSERT INTO own.t (at) VALUES (1), (2)";

const QUIET_STATEMENTS: &[&str] = &[
    "ALTER TABLE own.t ADD a int DEFAULT 1, ADD b float8 DEFAULT random(), ADD c bigserial",
    "ALTER TABLE own.t ADD d int GENERATED ALWAYS AS (z + 1) STORED",
    "ALTER TABLE own.t ALTER a TYPE int8, ALTER a SET DEFAULT 2, ALTER a SET NOT NULL, ADD CHECK (a > 0)",
    "ALTER TABLE own.t RENAME b TO e; ALTER TABLE own.t DROP e",
    "ALTER TABLE own.t RENAME TO u; ALTER TABLE own.u RENAME TO t",
    "ALTER FUNCTION own.immutable RENAME TO other; ALTER FUNCTION own.other RENAME TO immutable",
    "CREATE INDEX ON own.t (own.immutable(z)); CREATE TABLE own.copy (LIKE own.t INCLUDING ALL)",
    "SELECT create_hypertable('own.t', 'at', chunk_time_interval => 1000, migrate_data => true)",
    "ANALYZE own.t",
    "SELECT pg_get_viewdef('own.v'), * FROM information_schema.columns, information_schema.views, pg_depend LIMIT 1",
    "CALL backup_cluster()",
    "CALL restore_table('own.t', 'own.restored')",
];

struct Probed<'a> {
    node: &'a ServerNode,
    admin: SqlClient,
    owner: SqlClient,
    /// Length of the log when the reports were last taken.
    read_bytes: usize,
}

#[tokio::test]
async fn code_runs_with_the_rights_that_the_manual_states() {
    check_table(&ServerNode::start()).await;
}

#[tokio::test]
#[ignore = "second suite: a long run"]
async fn code_runs_with_the_same_rights_on_three_nodes() {
    check_table(&ServerCluster::start(1, 3).access[0]).await;
}

#[tokio::test]
async fn other_maintenance_runs_none_of_the_owners_code() {
    let store = tempfile::tempdir().unwrap();
    let node = ServerNode::start_with(&[&format!("--set=backup.url=file://{}", store.path().display())]);
    let mut probed = Probed::start(&node).await;
    probed.owner.run(PROBED_TABLE).await;
    assert_ne!(probed.take_reports(), Vec::<String>::new());

    let mut wrong = Vec::new();
    for statement in QUIET_STATEMENTS {
        probed.admin.run(statement).await;
        wrong.extend(probed.take_reports().iter().map(|report| format!("{statement}: {report}")));
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

#[tokio::test]
async fn a_job_in_the_background_may_have_temporary_tables_but_no_settings_of_superusers() {
    let node = ServerNode::start();
    let Probed { admin, owner, .. } = Probed::start(&node).await;
    let body = "CREATE TEMP TABLE scratch (a int); SET session_replication_role = replica";
    owner.run(&format!("CREATE PROCEDURE own.p(id int, config jsonb) LANGUAGE plpgsql AS 'BEGIN {body}; END'")).await;
    owner.run("SELECT add_job('own.p', '1 day')").await;

    let errors = "SELECT DISTINCT err_message FROM timescaledb_information.job_errors";
    admin.wait_for(errors, &["permission denied to set parameter \"session_replication_role\""]).await;
}

async fn check_table(node: &ServerNode) {
    let stated = stated_rights();
    for (place, _) in &stated {
        assert!(CASES.iter().any(|case| place.starts_with(case.place)), "no case for: {place}");
    }

    let mut probed = Probed::start(node).await;
    let mut wrong = Vec::new();
    for case in CASES {
        let (_, expected) = stated.iter().find(|(place, _)| place.starts_with(case.place)).expect(case.place);
        for statement in case.objects {
            probed.owner.run(statement).await;
        }
        for run in 1..=RUNS {
            let reports = probed.act(&case.action).await;
            if reports != [expected.as_str()] {
                wrong.push(format!("{} {:?}, run {run}: {reports:?}, not {expected}", case.place, case.objects));
            }
        }
        probed.drop_objects().await;
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

/// The places of the manual's table, each with the report that a probe must give there.
fn stated_rights() -> Vec<(String, String)> {
    let page = read_document("docs/operating/security.md");
    let (_, section) = page.split_once("## Whose rights hold").unwrap();
    let rows = section.lines().skip_while(|line| !line.starts_with("|---")).skip(1);

    let mut stated = Vec::new();
    for row in rows.take_while(|line| line.starts_with('|')) {
        let cells: Vec<&str> = row.split('|').map(str::trim).collect();
        let role = if cells[2].contains("owner") { "owner" } else { "caller" };
        let can_leave = if cells[3].starts_with("yes") { "yes" } else { "no" };
        stated.push((cells[1].to_owned(), format!("{role}/{can_leave}")));
    }
    stated
}

impl<'a> Probed<'a> {
    async fn start(node: &'a ServerNode) -> Self {
        let admin = node.connect().await;
        admin.run(ROLES).await;
        let owner = SqlClient::try_connect_as(node.sql_port(), "owner", "meridian").await.unwrap();
        for name in ["volatile", "immutable"] {
            owner
                .run(&format!("CREATE FUNCTION own.{name}(x int) RETURNS int {name} LANGUAGE plpgsql AS $${PROBE}$$"))
                .await;
        }
        owner.run(ROUTINES).await;
        Self { node, admin, owner, read_bytes: 0 }
    }

    /// The different reports of the probes during an action.
    async fn act(&mut self, action: &Action) -> Vec<String> {
        self.take_reports();
        match action {
            Action::Sql(statements) => {
                self.admin.run("ALTER ROLE caller SUPERUSER; SET ROLE caller").await;
                for statement in *statements {
                    self.take_reports();
                    self.admin.run(statement).await;
                }
                self.admin.run("RESET ROLE; ALTER ROLE caller SUPERUSER").await;
            }
            Action::Point(line) => write(self.node, "u=caller&schema=own", line).await,
            Action::Background => {
                let runs = || self.node.log().matches("job succeeded").count();
                let runs_before = runs();
                let start = "SELECT alter_job(max(job_id), scheduled => true, next_start => now())";
                self.admin.run(&format!("{start} FROM timescaledb_information.jobs")).await;
                until("the job has run", || runs() > runs_before).await;
                let running = "SELECT count(*) FROM timescaledb_information.job_stats WHERE job_status = 'Running'";
                self.admin.wait_for(running, &["0"]).await;
            }
        }
        self.take_reports()
    }

    fn take_reports(&mut self) -> Vec<String> {
        let log = self.node.log();
        let lines = log[self.read_bytes..].lines().filter(|line| line.contains("RAISE LOG"));
        let mut reports: Vec<String> =
            lines.filter_map(|line| Some(line.split_once("probe ")?.1.split_once(';')?.0.to_owned())).collect();
        self.read_bytes = log.rfind('\n').unwrap_or(0);

        reports.sort();
        reports.dedup();
        reports
    }

    async fn drop_objects(&self) {
        self.admin.run("SELECT delete_job(job_id) FROM timescaledb_information.jobs").await;
        self.admin
            .run("DROP MATERIALIZED VIEW IF EXISTS own.a, own.m; DROP TABLE IF EXISTS own.t, own.p CASCADE")
            .await;
    }
}
