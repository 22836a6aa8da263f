//! Puts sqlparser's keywords into every place of a name. Wherever PostgreSQL allows the word, the statement must be
//! parsed exactly as with a word that is no keyword.

use std::collections::HashMap;

use meridian_planner_syntax::parse::parse;
use sqlparser::keywords::ALL_KEYWORDS;

/// Words that sqlparser or a parser of ours looks for next to names.
const CONTESTED: &str = "and anti binary cascade ceil collate convert cube exists if index insert interval json_table key \
    none partition prepare qualify recursive sample schema set substr temp transaction trim unnest update values";

/// Built-in types, which hide a user's type of the same name in PostgreSQL too.
const BUILT_IN_TYPES: &str = "bool box bytea circle date float4 float8 int2 int4 int8 json jsonb line lseg name path \
    point polygon regclass text timestamptz timetz trigger tsquery tsvector uuid varbit xml";

#[test]
fn contested_keywords_are_names() {
    sweep(&CONTESTED.split(' ').map(str::to_owned).collect::<Vec<_>>());
}

#[test]
#[ignore = "second suite: a long run"]
fn all_keywords_are_names() {
    let words = ALL_KEYWORDS.iter().filter(|word| !word.contains('-'));
    sweep(&words.map(|word| word.to_lowercase()).collect::<Vec<_>>());
}

fn sweep(words: &[String]) {
    let mut faults = Vec::new();
    for (heading, line) in headed_lines(include_str!("places.txt")) {
        let (statement, exceptions) = line.split_once(" -- ").unwrap_or((line, ""));
        let excluded: Vec<_> = excluded_words(heading).chain(exceptions.split(' ')).collect();
        let mut expected = HashMap::new();
        let is_misread = |word: &&String| {
            // A name of the same length leaves all positions equal.
            let name = format!("z{}", "q".repeat(word.len() - 1));
            let tree = expected.entry(word.len()).or_insert_with(|| parsed(statement, &name));
            assert!(tree.starts_with("Ok(") && !tree.contains("Rejected("), "{statement}: {tree}");
            parsed(statement, word) != tree.replace(&name, word)
        };
        let misread: Vec<_> =
            words.iter().filter(|word| !excluded.contains(&word.as_str())).filter(is_misread).collect();
        faults.extend((!misread.is_empty()).then(|| format!("{statement}: {misread:?}")));
    }
    assert!(faults.is_empty(), "{}", faults.join("\n"));
}

fn parsed(statement: &str, name: &str) -> String {
    let tree = format!("{:?}", parse(&statement.replace('@', name)));
    // The parser may put a name into quotes, which changes nothing for one in lower case.
    tree.replace("Some('\"')", "None").replace(&format!("\\\"{name}\\\""), name)
}

/// The words that PostgreSQL does not allow in a place, by the categories of `pg_get_keywords()`.
fn excluded_words(place: &str) -> impl Iterator<Item = &'static str> {
    let categories: &[char] = match place {
        "[column]" => &['R', 'T'],
        "[function]" | "[type]" => &['R', 'C'],
        "[bare label]" => &['!'],
        _ => &[],
    };
    let entries = include_str!("../../../catalog/src/system/keywords.txt").split_whitespace();
    let excluded =
        entries.filter_map(|entry| entry.split_once(':')).filter(move |(_, marks)| marks.contains(categories));
    let types = if place == "[type]" { BUILT_IN_TYPES } else { "" };
    excluded.map(|(word, _)| word).chain(types.split_whitespace())
}

fn headed_lines(text: &str) -> impl Iterator<Item = (&str, &str)> {
    let sections = text.split("\n\n").filter_map(|section| section.split_once('\n'));
    let sections = sections.filter(|(heading, _)| heading.starts_with('['));
    sections.flat_map(|(heading, lines)| lines.lines().map(move |line| (heading, line)))
}
