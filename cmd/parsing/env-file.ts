/**
 * Reads and writes `kvorum.env`, which both systemd and shells load.
 *
 * They disagree. For systemd, `A=b$c d` is that very text, and a line with `export` does not count.
 * A shell expands `$c`, and runs `d`. Members already run with systemd's reading, so that reading
 * holds. Lines with `export` and comments after quotes, which systemd spoils, are read as meant.
 */
import { legacyHookDecode } from '@exodus/bytes/encoding-lite.js';

export interface EnvFile {
  readonly variables: Readonly<Record<string, string>>;
  /** Names of the variables that systemd would not find in this file. */
  readonly exported: readonly string[];
  /** Lines that may not mean what their writer thinks. No warning shows a value. */
  readonly warnings: readonly string[];
}

/** Quotes count only at the start of a value. An open quote lasts to the end of the file. */
const QUOTED = /'([^']*)'?|"((?:[^"\\]|\\[^])*)"?/gu;
const ASSIGNMENT =
  String.raw`(?<keyword>export[ \t]+)?(?<name>[A-Za-z_]\w*)[ \t]*=` +
  String.raw`(?<quoted>(?:[ \t]*(?:${QUOTED.source}))*)(?<rest>(?:[^\\\r\n]|\\[^]?)*)`;
const STATEMENT = new RegExp(String.raw`${ASSIGNMENT}|\S[^\r\n]*`, 'gu');
const COMMENT = /(?<!\\)[ \t]#.*/su;

export function parseEnvFile(bytes: Uint8Array): EnvFile {
  const text = legacyHookDecode(bytes);
  const variables = new Map<string, string>();
  const ofSystemd = new Set<string>();
  const warnings: string[] = [];
  for (const { 0: statement, index, groups = {} } of text.matchAll(STATEMENT)) {
    const warn = (problem: string): void =>
      void warnings.push(`line ${text.slice(0, index).split('\n').length} ${problem}`);
    const { keyword, name, quoted = '', rest = '' } = groups;
    const bare = keyword === undefined && quoted === '' ? rest : rest.replace(COMMENT, '');
    const value = unquote(quoted) + unescape(bare);
    if (name === undefined) {
      if (!/^[#;]/u.test(statement)) warn('is left out: it is not NAME=VALUE in UTF-8');
    } else if (/[\0\uFFFD]/u.test(value)) {
      warn('is left out: save the file as UTF-8');
    } else if (keyword !== undefined && ofSystemd.has(name)) {
      warn(`is left out: a line without export sets ${name}`);
    } else if (keyword !== undefined && needsShell(quoted, bare)) {
      warn('is left out: only a shell can compute it. Write the value itself, in one pair of quotes');
    } else {
      if (COMMENT.test(bare)) warn('has a #, which is part of the value: put the value in quotes');
      if (quoted.endsWith('\n')) warn('has a quote without an end');
      if (keyword === undefined) ofSystemd.add(name);
      variables.set(name, value);
    }
  }
  const exported = [...variables.keys()].filter((name) => !ofSystemd.has(name));
  return { variables: Object.fromEntries(variables), exported, warnings };
}

function unquote(quoted: string): string {
  const parts = Array.from(
    quoted.matchAll(QUOTED),
    ([, single, double = '']) => single ?? double.replaceAll(/\\(?:\n|([$`"\\]))/gu, '$1'),
  );
  return parts.join('');
}

/** Also removes the blanks at both ends, unless they are escaped. */
function unescape(bare: string): string {
  return bare.replaceAll(/^[ \t]+|[ \t]+$|\\(?:[\r\n]|$|([^]))/gu, '$1');
}

/** As a text, `export PATH=$PATH:/opt` would stop the member. The `$` of a password is text. */
function needsShell(quoted: string, bare: string): boolean {
  if (/(?<!\\)['"]/u.test(bare)) return true;
  const expanded = quoted.replaceAll(QUOTED, '$2') + bare;
  const substitution = /\$[({]|`.*`|(?<![A-Za-z\d$])\$[A-Z_][A-Z\d_]+\b/u;
  return substitution.test(expanded.replaceAll(/\\./gu, '')) || /\S\s+\w+=|;\s*$/u.test(quoted.slice(-1) + bare);
}

/** Returns a text in which systemd and shells find the same variables. */
export function envFileText(variables: EnvFile['variables']): string {
  const written = (value: string): string =>
    /^[\w@%+:,./-]*$/u.test(value) ? value : `"${value.replaceAll(/[$`"\\]/gu, String.raw`\$&`)}"`;
  return Object.entries(variables)
    .map(([name, value]) => `${name}=${written(value)}\n`)
    .join('');
}
