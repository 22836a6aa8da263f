//! Random policies on all tables. Each holds for some of the roles, so every role has its own combination.

use super::Generate;
use super::choices::RandomChoices;
use super::sides::SIDES;
use super::tables::{SetupStatement, TABLES};
use super::trial::RandomTrial;

const ROLE_COUNT: usize = 32;
const POLICIES_PER_TABLE: usize = 5;

/// `@` is the table, and `#` a small number. Every table has the numeric column `k`.
const CONDITIONS: [&str; 14] = [
    "k <> #",
    "k IS DISTINCT FROM #",
    "k <= # OR k > 9",
    "k = current_setting('app.tenant')::int",
    "k <> current_setting('app.tenant')::int",
    "k >= (SELECT nullif(current_setting('app.tenant', true), '#')::int)",
    "current_setting('app.tenant') = '#' OR k > 1",
    "k <> ALL (string_to_array(current_setting('app.tenant') || ',#', ',')::int[])",
    "coalesce(k, 0) + # <> length(current_user) - 4",
    "k <> current_tenant()",
    "k IN (SELECT k FROM shares WHERE tenant <> #)",
    "EXISTS (SELECT FROM shares WHERE shares.k = @.k AND tenant = current_setting('app.tenant')::int)",
    "NOT EXISTS (SELECT FROM shares WHERE shares.k = @.k AND tenant = # AND k % 2 = 0)",
    "true",
];

pub fn setup(seed: u64) -> Vec<SetupStatement> {
    let mut choices = RandomChoices::random(seed);
    let mut steps: Vec<_> = (0..ROLE_COUNT).map(|role| format!("CREATE ROLE tenant{role}")).collect();
    steps.push(
        "CREATE TABLE shares AS SELECT tenant, k FROM generate_series(0, 3) tenant, generate_series(0, 40) k
             WHERE (tenant + k) % 4 > 0;
         ALTER TABLE shares ENABLE ROW LEVEL SECURITY; CREATE POLICY shared ON shares USING (k % 9 <> 3);
         CREATE FUNCTION current_tenant() RETURNS int STABLE LANGUAGE sql
             AS $$ SELECT current_setting('app.tenant')::int $$;
         GRANT ALL ON ALL TABLES IN SCHEMA public TO PUBLIC"
            .to_owned(),
    );
    for table in TABLES.iter().map(|table| table.0).chain(SIDES.iter().map(|side| side.name)) {
        let policies: Vec<_> = (0..POLICIES_PER_TABLE).map(|number| policy(table, number, &mut choices)).collect();
        steps.push(format!("ALTER TABLE {table} ENABLE ROW LEVEL SECURITY; {}", policies.join("; ")));
    }
    steps.into_iter().map(SetupStatement::All).collect()
}

/// The trial of another generator, as a random role and tenant.
pub fn trial(generate: Generate, mut choices: RandomChoices) -> (RandomTrial, Vec<u32>) {
    let become_tenant =
        format!("SET LOCAL ROLE tenant{}; SET LOCAL app.tenant = {}", choices.pick(ROLE_COUNT), choices.pick(4));
    let (mut trial, made) = generate(choices);
    if trial.undo.replace("ROLLBACK".to_owned()).is_none_or(|undo| undo != "ROLLBACK") {
        trial.statements.insert(0, "BEGIN".to_owned());
    }
    trial.statements.insert(1, become_tenant);
    (trial, made)
}

/// Like [`trial`], for a change. Its last statement reads the table, and must also see the hidden rows.
pub fn change_trial(generate: Generate, choices: RandomChoices) -> (RandomTrial, Vec<u32>) {
    let (mut trial, made) = trial(generate, choices);
    let last = trial.statements.len() - 1;
    trial.statements.insert(last, "RESET ROLE".to_owned());
    (trial, made)
}

/// The first policy gives most roles some rows.
fn policy(table: &str, number: usize, choices: &mut RandomChoices) -> String {
    let [using, check] =
        [(); 2].map(|()| choices.one_of(&CONDITIONS).replace('@', table).replace('#', &choices.pick(4).to_string()));
    let command =
        if number == 0 { "ALL" } else { *choices.one_of(&["ALL", "ALL", "SELECT", "INSERT", "UPDATE", "DELETE"]) };
    let kind = if number > 0 && choices.chance(40) { "RESTRICTIVE" } else { "PERMISSIVE" };
    let clauses = match command {
        "INSERT" => format!("WITH CHECK ({check})"),
        "ALL" | "UPDATE" if choices.chance(40) => format!("USING ({using}) WITH CHECK ({check})"),
        _ => format!("USING ({using})"),
    };
    let roles = (0..ROLE_COUNT).filter(|role| *role == number || choices.chance(if number == 0 { 90 } else { 40 }));
    let roles: Vec<_> = roles.map(|role| format!("tenant{role}")).collect();
    format!("CREATE POLICY p{number} ON {table} AS {kind} FOR {command} TO {} {clauses}", roles.join(", "))
}
