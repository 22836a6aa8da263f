//! Reads the list of schemas in `search_path`.

/// The schemas of a path, with `user` in the place of `$user`. A comma within quotes is a part of its name.
#[must_use]
pub fn schemas_of_path(path: &str, user: &str) -> Vec<String> {
    let mut schemas = Vec::new();
    let mut rest = Some(path);
    while let Some(list) = rest {
        let (schema, behind) = split_first(list.trim_start());
        schemas.push(if schema == "$user" { user.to_owned() } else { schema });
        rest = behind;
    }
    schemas
}

/// The first name of a list, and the text behind its comma.
fn split_first(list: &str) -> (String, Option<&str>) {
    if let Some(inside) = list.strip_prefix('"') {
        let mut is_doubled = false;
        for (at, _) in inside.match_indices('"') {
            let behind = &inside[at + 1..];
            if std::mem::take(&mut is_doubled) {
                continue;
            }
            is_doubled = behind.starts_with('"');

            let behind = behind.trim_start();
            if behind.is_empty() || behind.starts_with(',') {
                return (inside[..at].replace("\"\"", "\""), behind.strip_prefix(','));
            }
        }
    }

    let (name, behind) = list.split_once(',').map_or((list, None), |(name, behind)| (name, Some(behind)));
    (name.trim_end().trim_matches('"').to_owned(), behind)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_commas_outside_of_quotes_separate_schemas() {
        assert_eq!(schemas_of_path(r#""$user", public"#, "ann"), ["ann", "public"]);
        assert_eq!(schemas_of_path(r#" "s,x" ,a b,"c"",d", "e"f""#, "ann"), ["s,x", "a b", "c\",d", "e\"f"]);
        assert_eq!(schemas_of_path(r#""", "open, b"#, "ann"), ["", "open", "b"]);
        assert_eq!(schemas_of_path("", "ann"), [""]);
    }
}
