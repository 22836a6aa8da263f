//! The text of an `aclitem`, such as `ann=r*w/bob`: the grantee, the letters of its privileges, and the grantor.

/// An empty grantee stands for everybody.
pub(crate) fn format_item(grantee: &str, letters: &str, grantor: &str) -> String {
    format!("{}={letters}/{}", quote_role(grantee), quote_role(grantor))
}

/// The arguments of [`format_item`]; `None` if the text is no item.
pub(crate) fn parse_item(item: &str) -> Option<(String, &str, String)> {
    let (grantee, rest) = read_role(item, '=');
    let (letters, rest) = rest.strip_prefix('=')?.split_once('/')?;
    let (grantor, _) = read_role(rest, '/');
    Some((grantee, letters, grantor))
}

/// Unlike an identifier, a name with capitals needs no quotes here.
fn quote_role(name: &str) -> String {
    if name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_') {
        return name.to_owned();
    }
    format!("\"{}\"", name.replace('"', "\"\""))
}

/// The name before the first `end` outside quotes, and the text from there on.
fn read_role(text: &str, end: char) -> (String, &str) {
    let mut is_quoted = false;
    let length = text.find(|letter| {
        is_quoted ^= letter == '"';
        letter == end && !is_quoted
    });
    let (name, rest) = text.split_at(length.unwrap_or(text.len()));

    match name.strip_prefix('"').and_then(|name| name.strip_suffix('"')) {
        Some(quoted) => (quoted.replace("\"\"", "\""), rest),
        None => (name.to_owned(), rest),
    }
}
