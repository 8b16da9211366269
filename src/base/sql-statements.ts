/** Finds the statements of a SQL text that begin or end a transaction, or take a lock. */

export type SqlDialect = 'postgres' | 'sqlite';

export interface SqlStatement {
  readonly text: string;
  /** The text in lower case, without comments and quoted parts, and with single spaces. */
  readonly words: string;
}

/**
 * Parts of a text in which a semicolon ends no statement: comments, strings, quoted names and
 * dollar-quoted bodies. Words are matched too, since they may end in `e` or contain `$`.
 */
const QUOTED: Readonly<Record<SqlDialect, RegExp>> = {
  postgres:
    /--.*|\/\*[^]*?\*\/|e'(?:[^'\\]|\\[^]|'')*'|'[^']*'|"[^"]*"|(\$(?:[\p{L}_][\p{L}\d_]*)?\$)[^]*?\1|[\p{L}_][\p{L}\d_$]*/giu,
  sqlite: /--[^\n]*|\/\*[^]*?\*\/|'[^']*'|"[^"]*"|`[^`]*`|\[[^\]]*\]/gu,
};
const WORD = /^(?!e')[\p{L}_]/iu;
/** Body of a function or trigger, which has statements of its own. */
const BODY: Readonly<Record<SqlDialect, RegExp>> = {
  postgres: /\bbegin\s+atomic\b[^]*?;\s*end\b/giu,
  sqlite: /\bcreate\s+(?:temp\s+|temporary\s+)?trigger\b[^]*?;\s*end\b/giu,
};
const KEYWORD = /\b(?:begin|commit|end|abort|transaction|rollback)\b/iu;
const TO_SAVEPOINT = /^rollback (?:work |transaction )?to\b/u;
const CONTROL = /^(?:begin|commit|end|abort|rollback|(?:start|prepare) transaction)\b/u;
const LOCK_KEYWORD = /\b(?:for|lock)\b|_advisory_/iu;
const LOCKING =
  /^lock\b|\bfor (?:(?:no key )?update|(?:key )?share)\b|\bpg_(?:try_)?advisory_(?:xact_)?lock(?:_shared)? ?\(/u;

/** False for most texts, which then need not be split. */
export function mayControl(text: string): boolean {
  return KEYWORD.test(text);
}

/** Splits a text at the ends of its statements. Joined by `;`, the parts give the text again. */
export function statementsOf(text: string, dialect: SqlDialect): SqlStatement[] {
  const bare = text
    .replaceAll(QUOTED[dialect], (part) => (WORD.test(part) ? part : ' '.repeat(part.length)))
    .replaceAll(BODY[dialect], (body) => body.replaceAll(';', ' '));
  let start = 0;
  return bare.split(';').map((part) => {
    const original = text.slice(start, start + part.length);
    start += part.length + 1;
    return { text: original, words: part.trim().toLowerCase().replaceAll(/\s+/gu, ' ') };
  });
}

/** Whether a statement continues its transaction at a savepoint, even after a failure. */
export function returnsToSavepoint({ words }: SqlStatement): boolean {
  return TO_SAVEPOINT.test(words);
}

/** Whether a statement begins or ends a transaction. Savepoints do not. */
export function isControl(statement: SqlStatement): boolean {
  return CONTROL.test(statement.words) && !returnsToSavepoint(statement);
}

/** Whether a statement of PostgreSQL takes a row, table or advisory lock explicitly. */
export function takesLock({ words }: SqlStatement): boolean {
  return LOCKING.test(words);
}

/** False for most texts, which then need not be split. */
export function mayLock(text: string): boolean {
  return LOCK_KEYWORD.test(text);
}
