/**
 * Comment check: comment lines fit into 100 columns, and sentences begin with a named subject
 * instead of a clause ("Who answers may lag").
 */
import { parseSync } from 'oxc-parser';

export interface CommentFault {
  readonly file: string;
  readonly line: number;
  readonly message: string;
}

export interface CommentReport {
  readonly sentences: number;
  /** Lines wider than `MAX_COLUMNS`. */
  readonly wide: readonly CommentFault[];
  /** Sentences that begin with a clause. */
  readonly clauses: readonly CommentFault[];
}

export const MAX_COLUMNS = 100;
/** Share of the sentences that may begin with a clause. */
export const MAX_CLAUSES = 0.003;

const CLAUSE = /^(?:who|whom|whose|whoever|what|whatever|those|nobody)\b/i;

interface Block {
  readonly line: number;
  text: string;
}

export function checkComments(sources: ReadonlyMap<string, string>): CommentReport {
  let sentences = 0;
  const wide: CommentFault[] = [];
  const clauses: CommentFault[] = [];
  for (const [file, source] of sources) {
    const lines = source.split('\n');
    for (const [at, text] of lines.entries()) {
      // A generator method begins with an asterisk too, but without a space.
      if (text.length <= MAX_COLUMNS || !/^\s*(?:\/[/*]|\* )/.test(text)) continue;
      wide.push({ file, line: at + 1, message: `a comment line has ${text.length} columns, not ${MAX_COLUMNS}` });
    }
    for (const { line, text } of blocksOf(file, source)) {
      for (const sentence of sentencesOf(text)) {
        sentences++;
        if (!CLAUSE.test(sentence) || sentence.endsWith('?')) continue;
        clauses.push({ file, line, message: `name the subject: ${sentence.slice(0, 80)}` });
      }
    }
  }
  return { sentences, wide, clauses };
}

/** Comments, with successive line comments joined. */
function blocksOf(file: string, source: string): Block[] {
  const blocks: Block[] = [];
  let lastLine = 0;
  for (const { type, value, start, end } of parseSync(file, source, { sourceType: 'module' }).comments) {
    const line = source.slice(0, start).split('\n').length;
    const text = value
      .split('\n')
      .map((each) => each.replace(/^\s*\*+ ?/, '').trim())
      .join(' ');
    const before = blocks.at(-1);
    if (type === 'Line' && before !== undefined && line === lastLine + 1) before.text += ` ${text}`;
    else blocks.push({ line, text });
    lastLine = type === 'Line' ? source.slice(0, end).split('\n').length : 0;
  }
  return blocks;
}

function sentencesOf(text: string): string[] {
  return text
    .split(/(?<=[.!?:;])\s+/)
    .map((sentence) => sentence.trim())
    .filter((sentence) => /^[A-Za-z`]/.test(sentence));
}
