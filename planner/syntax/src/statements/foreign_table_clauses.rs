//! The clauses that other databases have at the end of a CREATE TABLE. Released versions accept them. Those that only
//! tune the storage are ignored with a notice.

use sqlparser::tokenizer::Token;

use crate::leniency::SyntaxExtension;
use crate::parser::{Parsed, Parser};

const FILE_FORMAT: &str = "a file format of a table";
const SORT_KEY: &str = "a sort key of a table";
const DISTRIBUTION: &str = "a distribution of a table";

/// What follows the words of a clause.
#[derive(Clone, Copy)]
enum ClauseOperand {
    Nothing,
    OneToken,
    Expression,
    List,
}

/// Each clause with its name in the notice. A longer clause stands before one that begins like it.
const CLAUSES: [(&[&str], ClauseOperand, &str); 19] = [
    (&["strict"], ClauseOperand::Nothing, "STRICT"),
    (&["without", "rowid"], ClauseOperand::Nothing, "WITHOUT ROWID"),
    (&["backup"], ClauseOperand::OneToken, "BACKUP"),
    (&["order", "by"], ClauseOperand::Expression, SORT_KEY),
    (&["sortkey"], ClauseOperand::List, SORT_KEY),
    (&["diststyle"], ClauseOperand::OneToken, DISTRIBUTION),
    (&["distkey"], ClauseOperand::List, DISTRIBUTION),
    (&["stored", "as", "inputformat"], ClauseOperand::OneToken, FILE_FORMAT),
    (&["outputformat"], ClauseOperand::OneToken, FILE_FORMAT),
    (&["stored", "as"], ClauseOperand::OneToken, FILE_FORMAT),
    (&["with", "serdeproperties"], ClauseOperand::List, FILE_FORMAT),
    (&["row", "format", "serde"], ClauseOperand::OneToken, FILE_FORMAT),
    (&["row", "format", "delimited"], ClauseOperand::Nothing, FILE_FORMAT),
    (&["fields", "terminated", "by"], ClauseOperand::OneToken, FILE_FORMAT),
    (&["escaped", "by"], ClauseOperand::OneToken, FILE_FORMAT),
    (&["collection", "items", "terminated", "by"], ClauseOperand::OneToken, FILE_FORMAT),
    (&["map", "keys", "terminated", "by"], ClauseOperand::OneToken, FILE_FORMAT),
    (&["lines", "terminated", "by"], ClauseOperand::OneToken, FILE_FORMAT),
    (&["null", "defined", "as"], ClauseOperand::OneToken, FILE_FORMAT),
];

pub(super) fn skip_foreign_clauses(parser: &mut Parser) -> Parsed<()> {
    loop {
        if parser.eat_extension(&["partitioned", "by"], SyntaxExtension::IdleClause) {
            parser.ignore("PARTITIONED BY");
            parser.parenthesized_list(partitioning_column)?;
            continue;
        }
        if parser.eat_word("location") {
            parser.reject_unless_legacy("a location of a table")?;
            skip_operand(parser, ClauseOperand::OneToken)?;
            continue;
        }

        let found = CLAUSES.into_iter().find(|(words, ..)| parser.eat_extension(words, SyntaxExtension::IdleClause));
        let Some((_, operand, clause)) = found else { return Ok(()) };
        parser.ignore(clause);
        skip_operand(parser, operand)?;
    }
}

fn partitioning_column(parser: &mut Parser) -> Parsed<()> {
    parser.column_name()?;
    if matches!(parser.token_at(0), Token::Word(_)) {
        parser.reject_unless_legacy("PARTITIONED BY with new columns")?;
        parser.data_type()?;
    }
    Ok(())
}

fn skip_operand(parser: &mut Parser, operand: ClauseOperand) -> Parsed<()> {
    match operand {
        ClauseOperand::Nothing => Ok(()),
        ClauseOperand::OneToken if parser.string().is_some() => Ok(()),
        ClauseOperand::OneToken => parser.any_word().map(drop),
        ClauseOperand::Expression if !parser.is(&Token::LParen) => parser.expression().map(drop),
        ClauseOperand::Expression | ClauseOperand::List => {
            parser.expect(&Token::LParen)?;
            parser.up_to_close().map(drop)
        }
    }
}
