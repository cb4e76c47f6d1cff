//! Finds the tokens and the statements in SQL text. Only SQLite decides whether they are valid.

const TRIGGER_STARTS: [&str; 4] =
    ["create trigger", "create temp trigger", "create temporary trigger", "explain create trigger"];

/// Returns the words, the quoted texts and each other character, without whitespace and comments.
pub(crate) fn tokens(sql: &str) -> impl Iterator<Item = &str> {
    positioned_tokens(sql).map(|(_, token)| token)
}

/// Returns the tokens with their offsets.
pub(crate) fn positioned_tokens(sql: &str) -> impl Iterator<Item = (usize, &str)> {
    let mut offset = 0;
    let pieces = std::iter::from_fn(move || {
        let start = offset;
        offset += piece_length(&sql[start..])?;
        Some((start, &sql[start..offset]))
    });
    pieces.filter(|(_, piece)| {
        !piece.starts_with(is_space) && !piece.starts_with("--") && !piece.starts_with("/*")
    })
}

/// Returns the length of the first token, space or comment. One that is not closed takes the rest.
fn piece_length(sql: &str) -> Option<usize> {
    let through =
        |start: usize, end: &str| sql[start..].find(end).map_or(sql.len(), |at| start + at + end.len());
    let is_word = |next: char| next.is_ascii_alphanumeric() || matches!(next, '_' | '$') || !next.is_ascii();
    Some(match sql.chars().next()? {
        '-' if sql.starts_with("--") => through(2, "\n"),
        '/' if sql.starts_with("/*") => through(2, "*/"),
        '[' => through(1, "]"),
        '\'' | '"' | '`' => {
            let quote = &sql[..1];
            let mut length = through(1, quote);
            while sql[length..].starts_with(quote) {
                length = through(length + 1, quote);
            }
            length
        }
        first if is_word(first) && !is_space(first) => sql.find(|next| !is_word(next)).unwrap_or(sql.len()),
        first => first.len_utf8(),
    })
}

/// Like SQLite, this includes the vertical tab and the byte order mark.
fn is_space(character: char) -> bool {
    character.is_ascii_whitespace() || matches!(character, '\u{b}' | '\u{feff}')
}

/// Returns the name that a token stands for, in lowercase and without quotes.
pub(crate) fn name(token: &str) -> String {
    let name = match token.chars().next() {
        Some('[') => token[1..].trim_end_matches(']').to_owned(),
        Some(quote @ ('\'' | '"' | '`')) => {
            let inner = token[1..].strip_suffix(quote).unwrap_or_default();
            inner.replace(&token[..1].repeat(2), &token[..1])
        }
        _ => token.to_owned(),
    };
    name.to_ascii_lowercase()
}

/// Returns the token for a name.
pub(crate) fn quote(name: &str) -> String {
    format!("\"{}\"", name.replace('"', "\"\""))
}

/// Returns whether the statement starts with these tokens, which are separated by spaces.
pub(crate) fn starts_with(sql: &str, prefix: &str) -> bool {
    let mut tokens = tokens(sql);
    prefix.split(' ').all(|word| tokens.next().is_some_and(|token| token.eq_ignore_ascii_case(word)))
}

/// Returns whether a token stands for one of these names.
pub(crate) fn mentions(sql: &str, names: &[&str]) -> bool {
    let is_named = |token: &str| {
        let unquoted = token.trim_matches(['\'', '"', '`', '[', ']']);
        names.iter().any(|name| name.eq_ignore_ascii_case(unquoted))
    };
    tokens(sql).any(is_named)
}

/// Returns the statements, without their semicolons and without the comments between them.
pub(crate) fn split(sql: &str) -> Vec<&str> {
    let mut statements = Vec::new();
    let mut tokens = positioned_tokens(sql);
    while let Some((start, first)) = tokens.find(|(_, token)| *token != ";") {
        // The body of a trigger has semicolons of its own. It closes with `; END`, which a `CASE` never does.
        let mut is_in_trigger = TRIGGER_STARTS.iter().any(|prefix| starts_with(&sql[start..], prefix));
        let mut previous = first;
        let mut end = start + first.len();
        for (offset, token) in tokens.by_ref() {
            if token == ";" && !is_in_trigger {
                break;
            }
            is_in_trigger &= !(previous == ";" && token.eq_ignore_ascii_case("end"));
            previous = token;
            end = offset + token.len();
        }
        statements.push(&sql[start..end]);
    }
    statements
}
