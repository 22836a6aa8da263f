//! The harmless clauses of a text that have no effect. The client gets a notice for each. The list belongs to the
//! thread, since the parsers of all statements add to it.

use std::cell::RefCell;

thread_local! {
    static IGNORED: RefCell<Vec<&'static str>> = const { RefCell::new(Vec::new()) };
}

/// The result of a parser, and the names of the clauses that it has ignored.
pub fn with_ignored_clauses<T>(parse: impl FnOnce() -> T) -> (T, Vec<&'static str>) {
    clear_ignored();
    let parsed = parse();
    (parsed, IGNORED.take())
}

pub(crate) fn clear_ignored() {
    IGNORED.with_borrow_mut(Vec::clear);
}

pub(crate) fn has_ignored() -> bool {
    IGNORED.with_borrow(|ignored| !ignored.is_empty())
}

pub(crate) fn note_ignored(clause: &'static str) {
    IGNORED.with_borrow_mut(|ignored| ignored.extend((!ignored.contains(&clause)).then_some(clause)));
}

/// Notes each of the clauses that is present.
pub(crate) fn ignore(clauses: &[(bool, &'static str)]) {
    clauses.iter().filter(|(is_present, _)| *is_present).for_each(|(_, clause)| note_ignored(clause));
}
