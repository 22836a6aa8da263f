//! Keywords of sqlparser that are names in PostgreSQL. sqlparser has one list of keywords for all its dialects, and
//! looks for many of them in each. Such a word stays a keyword only next to the tokens that its clause needs.

use sqlparser::keywords::Keyword as K;
use sqlparser::tokenizer::{Token, TokenWithSpan};

pub(crate) fn keyword(token: &TokenWithSpan) -> K {
    if let Token::Word(word) = &token.token { word.keyword } else { K::NoKeyword }
}

/// Turns the keywords that stand for names into plain words.
pub(crate) fn demote_keywords(tokens: &mut [TokenWithSpan]) {
    let mut has_window_clause = false;
    for at in 0..tokens.len() {
        let current = keyword(&tokens[at]);
        has_window_clause |= current == K::WINDOW;
        if current != K::NoKeyword
            && is_name(tokens, at, has_window_clause)
            && let Token::Word(word) = &mut tokens[at].token
        {
            word.keyword = K::NoKeyword;
        }
    }
}

fn is_name(tokens: &[TokenWithSpan], at: usize, has_window_clause: bool) -> bool {
    let near = |offset: isize| tokens.get(at.checked_add_signed(offset)?);
    let word = |offset| near(offset).map_or(K::NoKeyword, keyword);
    let is = |offset, wanted: Token| near(offset).is_some_and(|found| found.token == wanted);
    let has_list = is(1, Token::LParen);
    let ends_item = near(1).is_none_or(|next| matches!(next.token, Token::Comma | Token::RParen | Token::SemiColon))
        || word(1) == K::FROM;
    // Released versions take `pg_catalog.array(SELECT ...)` and `pg_catalog.trim(BOTH FROM x)`.
    let is_qualified_form = has_list
        && (word(0) == K::ARRAY && matches!(word(2), K::SELECT | K::WITH)
            || word(0) == K::TRIM && [word(2), word(3)].contains(&K::FROM));
    if is(1, Token::Period) || is(-1, Token::Period) && !is_qualified_form {
        return true;
    }
    // A window's definition may begin with the name of another window.
    if is(-1, Token::LParen) && (word(-2) == K::OVER || word(-2) == K::AS && has_window_clause) {
        let begins_clause = |word| matches!(word, K::PARTITION | K::ORDER | K::ROWS | K::RANGE | K::GROUPS);
        let has_target = word(-2) == K::AS && word(2) != K::BY && !ends_item;
        let begins_statement = matches!(word(0), K::SELECT | K::WITH | K::TABLE) || word(0) == K::UPDATE && has_target;
        if !begins_clause(word(0)) && !begins_statement && (begins_clause(word(1)) || is(1, Token::RParen)) {
            return true;
        }
    }
    match word(0) {
        // sqlparser skips these words without a trace in its tree.
        K::AUTO_INCREMENT | K::AUTOINCREMENT | K::SRID | K::PROJECTION => true,
        K::IDENTITY => !matches!(word(-1), K::AS | K::RESTART | K::CONTINUE | K::REPLICA | K::DROP),
        K::FILTER => !has_list || word(2) != K::WHERE,
        K::TOP | K::BINARY => true,
        // PostgreSQL has no grammar for these functions, so users may overload them.
        K::CEIL | K::FLOOR | K::CONVERT | K::JSON_TABLE | K::OPENJSON => true,
        K::SUBSTR => !has_list || !has_from_or_for(&tokens[at + 2..]),
        K::RECURSIVE => has_list || word(1) == K::AS,
        K::TEMP | K::TEMPORARY | K::UNLOGGED => word(-1) == K::INTO && ends_item,
        K::COLLATE => ends_item,
        K::SET => {
            let follows_column = is(-2, Token::LParen) || is(-2, Token::Comma);
            let has_literal = near(1).is_some_and(|next| matches!(next.token, Token::SingleQuotedString(_)));
            ends_item || follows_column || has_literal || is(-1, Token::DoubleColon)
        }
        K::CUBE | K::ROLLUP | K::TRIM | K::UNNEST | K::SORTKEY => !has_list,
        K::EXISTS => !has_list && word(-1) != K::IF && [word(-2), word(-1)] != [K::IF, K::NOT],
        K::IGNORE if [word(-2), word(-1)] == [K::INSERT, K::OR] => false,
        K::IGNORE | K::RESPECT => word(1) != K::NULLS,
        K::REPLACE => word(-1) != K::OR,
        K::LOCAL | K::DIRECTORY => [word(-2), word(-1)] == [K::INSERT, K::INTO],
        K::PARTITION => !has_list && matches!(word(-1), K::ADD | K::DROP | K::EXISTS),
        K::INDEX => word(-1) == K::DROP,
        K::ASYNC => word(1) == K::ON,
        K::DOUBLE => word(1) != K::PRECISION,
        other => is_foreign_type(other),
    }
}

/// Whether FROM or FOR separates the arguments that begin with these tokens.
fn has_from_or_for(tokens: &[TokenWithSpan]) -> bool {
    let mut depth = 0;
    let separator = tokens.iter().find(|token| {
        depth += i32::from(matches!(token.token, Token::LParen | Token::LBracket));
        depth -= i32::from(matches!(token.token, Token::RParen | Token::RBracket));
        depth < 0 || depth == 0 && matches!(keyword(token), K::FROM | K::FOR)
    });
    separator.is_some() && depth == 0
}

/// Whether a word is a type only in other dialects, so that a user's type may have this name.
fn is_foreign_type(word: K) -> bool {
    matches!(word, K::TINYINT | K::MEDIUMINT | K::HUGEINT | K::INT16 | K::INT32 | K::INT64 | K::INT128 | K::INT256)
        || matches!(word, K::UTINYINT | K::USMALLINT | K::UBIGINT | K::UHUGEINT | K::SIGNED | K::UNSIGNED)
        || matches!(word, K::UINT8 | K::UINT16 | K::UINT32 | K::UINT64 | K::UINT128 | K::UINT256)
        || matches!(word, K::FLOAT32 | K::FLOAT64 | K::BIGNUMERIC | K::BIGDECIMAL | K::ENUM | K::ENUM8 | K::ENUM16)
        || matches!(word, K::STRING | K::FIXEDSTRING | K::NVARCHAR | K::TINYTEXT | K::MEDIUMTEXT | K::LONGTEXT)
        || matches!(word, K::CLOB | K::BLOB | K::TINYBLOB | K::MEDIUMBLOB | K::LONGBLOB | K::BYTES | K::VARBINARY)
        || matches!(word, K::DATE32 | K::DATETIME | K::DATETIME64 | K::TIMESTAMP_NTZ)
}
