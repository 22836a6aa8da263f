//! Every relative link of every Markdown file leads to a file, and to a heading if it names one.

use std::path::Path;

use crate::common::{documents, read_document, repository};

#[test]
fn all_links_lead_somewhere() {
    let mut broken = Vec::new();
    for path in documents() {
        let document = read_document(&path);
        let targets = targets(&document).into_iter().filter(|target| !target.contains("://"));
        let missing = targets.filter(|target| !exists(&path, target));
        broken.extend(missing.map(|target| format!("{}: {target}", path.display())));
    }
    assert!(broken.is_empty(), "broken links:\n{}", broken.join("\n"));
}

#[test]
fn links_and_headings_are_found_outside_of_code_only() {
    let document = "# A `b_c`: 0.1, d-e\n[x](y.md#z) `a[1](2)`\n```sh\n# no\n[x](no)\n```\n## F\n## F\n";
    assert_eq!(targets(document), ["y.md#z"]);
    assert_eq!(anchors(document), ["a-b_c-01-d-e", "f", "f-1"]);
}

fn exists(from: &Path, target: &str) -> bool {
    let (file, anchor) = target.split_once('#').map_or((target, None), |(file, anchor)| (file, Some(anchor)));
    let path = if file.is_empty() { from.to_owned() } else { from.with_file_name("").join(file) };
    repository().join(&path).exists()
        && anchor.is_none_or(|anchor| anchors(&read_document(&path)).iter().any(|known| known == anchor))
}

fn targets(document: &str) -> Vec<&str> {
    let outside_of_code = prose(document).flat_map(|text| text.split('`').step_by(2));
    let links = outside_of_code.flat_map(|text| text.split("](").skip(1));
    links.filter_map(|rest| Some(rest.split_once(')')?.0)).collect()
}

/// The names of the headings, as GitHub makes them.
fn anchors(document: &str) -> Vec<String> {
    let headings = prose(document).flat_map(str::lines).filter(|line| line.starts_with('#'));
    let name = |heading: &str| {
        let words = heading.trim_start_matches('#').trim().to_lowercase().replace(' ', "-");
        words.replace(|letter: char| !letter.is_alphanumeric() && !"-_".contains(letter), "")
    };
    let names: Vec<String> = headings.map(name).collect();
    let numbered = |(at, name): (usize, &String)| match names[..at].iter().filter(|other| *other == name).count() {
        0 => name.clone(),
        repeats => format!("{name}-{repeats}"),
    };
    names.iter().enumerate().map(numbered).collect()
}

/// The texts between the blocks of code.
fn prose(document: &str) -> impl Iterator<Item = &str> {
    document.split("```").step_by(2)
}
