// Finds the statements within the editor's text. The tokens are CodeMirror's, so strings and comments end none.

import * as cm from "./vendor/codemirror.js";

/** @typedef {{ from: number, to: number, word: string }} Token `word` is its text in lowercase. */
/** @typedef {{ from: number, to: number, hasAllColumns: boolean }} Statement Its range includes its semicolon. */

/** Unlike the editor's dialect, which colours a function's body, this one takes it for a string. */
const PARSER = cm.PostgreSQL.language.parser;

/**
 * @param {string} text
 * @returns {Statement[]}
 */
export function findStatements(text) {
  const statements = [];
  for (const tokens of splitTokens(readTokens(text))) {
    if (tokens[0].word === ";") continue;
    statements.push({ from: tokens[0].from, to: tokens[tokens.length - 1].to, hasAllColumns: hasAllColumns(tokens) });
  }
  return statements;
}

/**
 * The position of the statement at the cursor. Between two, that is the earlier one, unless the cursor's line has
 * only the later one.
 * @param {Statement[]} statements
 * @param {string} text
 * @param {number} cursor
 */
export function pickStatement(statements, text, cursor) {
  const earlier = statements.findLastIndex(({ from }) => from < cursor);
  if (earlier === -1) return 0;
  if (earlier + 1 === statements.length || cursor <= statements[earlier].to) return earlier;

  const later = statements[earlier + 1];
  const isBelowEarlier = text.slice(statements[earlier].to, cursor).includes("\n");
  const isBesideLater = !text.slice(cursor, later.from).includes("\n");
  return cursor === later.from || (isBelowEarlier && isBesideLater) ? earlier + 1 : earlier;
}

/** @param {string} text */
function readTokens(text) {
  /** @type {Token[]} */
  const tokens = [];
  PARSER.parse(text).iterate({
    enter: ({ node, name, from, to }) => {
      if (node.firstChild || !node.parent || from === to || name.endsWith("Comment")) return;
      tokens.push({ from, to, word: text.slice(from, to).toLowerCase() });
    },
  });
  return tokens;
}

/**
 * A semicolon between BEGIN ATOMIC and its END belongs to a function's body.
 * @param {Token[]} tokens
 */
function splitTokens(tokens) {
  /** @type {Token[][]} */
  const statements = [[]];
  let depth = 0;
  for (const [at, token] of tokens.entries()) {
    statements[statements.length - 1].push(token);
    if (token.word === "atomic" && tokens[at - 1]?.word === "begin") depth += 1;
    else if (depth > 0 && token.word === "case") depth += 1;
    else if (depth > 0 && token.word === "end") depth -= 1;
    else if (depth === 0 && token.word === ";") statements.push([]);
  }
  return statements.filter((own) => own.length > 0);
}

/**
 * Whether a statement is TABLE, or has a `*` among its outermost columns.
 * @param {Token[]} tokens
 */
function hasAllColumns(tokens) {
  let depth = 0;
  for (const [at, { word }] of tokens.entries()) {
    if (word === "(") depth += 1;
    if (word === ")") depth -= 1;
    if (depth === 0 && word === "*" && [",", "from", ";"].includes(tokens[at + 1]?.word ?? ";")) return true;
  }
  return tokens[0].word === "table";
}
