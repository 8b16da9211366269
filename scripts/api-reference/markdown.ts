/** Markdown for the text of comments and for code with links. */

const COLUMNS = 100;
/** A page of the manual, as comments name it. */
const PAGE = /\bdocs\/([\w/-]+\.md)(#[\w-]+)?/gu;

/** A whole page. `source` names the texts from which it is made. Empty blocks are left out. */
export function generatedPage(source: string, blocks: readonly string[]): string {
  const notice = `<!-- Made by \`npm run docs:api\` from ${source}. Edit these, not this page. -->`;
  return `${[notice, ...blocks].filter(Boolean).join('\n\n')}\n`;
}

export function anchorOf(heading: string): string {
  return heading
    .toLowerCase()
    .replaceAll(/[^\p{L}\p{N}\s_-]/gu, '')
    .replaceAll(' ', '-');
}

/** Link to a heading of the same page that no other heading repeats. */
export function linkTo(heading: string): string {
  return `[${heading}](#${anchorOf(heading)})`;
}

export function capitalized(text: string): string {
  return text.charAt(0).toUpperCase() + text.slice(1);
}

/** Gives each heading of a page its anchor as GitHub does: a repeated anchor gets a number. */
export class Anchors {
  readonly #taken = new Set<string>();

  next(heading: string): string {
    const anchor = anchorOf(heading);
    let unique = anchor;
    for (let count = 1; this.#taken.has(unique); count++) unique = `${anchor}-${count}`;
    this.#taken.add(unique);
    return unique;
  }
}

export function codeBlock(code: string, language = 'ts'): string {
  return `\`\`\`${language}\n${code}\n\`\`\``;
}

/** Code within a line, in which the names that `targetOf` knows are links. */
export function linkedCode(code: string, targetOf: (name: string) => string | undefined): string {
  const words = code.split(/(\w+)/u);
  if (words.every((word) => targetOf(word) === undefined) && !code.includes('`')) return `\`${code}\``;
  const linked = words.map((word) => {
    const target = targetOf(word);
    if (target !== undefined) return `[${word}](${target})`;
    return word.replaceAll(/[<>[\]*`]/gu, '\\$&');
  });
  return `<code>${linked.join('')}</code>`;
}

/** Text of a comment, with links to the manual, and with error codes as code. */
export function prose(text: string): string {
  const marked = text.replaceAll(/`[^`]*`|[^`]+/gu, (part) =>
    part.startsWith('`')
      ? part
      : part
          .replaceAll('<', '\\<')
          .replaceAll(/\bERR_[A-Z_]+\b/gu, '`$&`')
          .replaceAll(PAGE, '[$1](../$1$2)'),
  );
  // A block is a paragraph, or an item of a list.
  return marked.replaceAll(/^(?! {4}|\|).+(?:\n(?! *(?:-|\d+\.) |\|| {4}).+)*/gmu, (block) => {
    const marker = /^ *(?:(?:-|\d+\.) )?/u.exec(block)![0];
    return wrap(marker + block.slice(marker.length).replaceAll(/\s+/gu, ' '), ' '.repeat(marker.length));
  });
}

/** Text that is written for a terminal or a program, with its flags and variables as code. */
export function helpProse(text: string): string {
  const name = /`[^`]*`|((?<![\w-])(?:--[a-z][a-z-]*|-o json|KVORUM_[A-Z_]+|_kvorum\/))/gu;
  return prose(text.replaceAll(name, (found, bare?: string) => (bare === undefined ? found : `\`${bare}\``)));
}

export function wrap(text: string, indent = ''): string {
  const lines: string[] = [];
  // No line may begin with a word that would make it the item of a list.
  for (const word of text.split(/(?<=\S) (?!(?:[-+*>#]|\d+\.)(?: |$))/u)) {
    const last = lines.at(-1);
    if (last !== undefined && last.length + word.length < COLUMNS) lines[lines.length - 1] = `${last} ${word}`;
    else lines.push(last === undefined ? word : indent + word);
  }
  return lines.join('\n');
}

export function table(header: readonly string[], rows: readonly (readonly string[])[]): string {
  const cell = (text: string): string =>
    text
      .replaceAll(/\n\n|\n(?=- )/gu, '<br>')
      .replaceAll(/\n */gu, ' ')
      .replaceAll('|', '\\|');
  const line = (cells: readonly string[]): string => `| ${cells.map(cell).join(' | ')} |`;
  return [line(header), `|${'---|'.repeat(header.length)}`, ...rows.map(line)].join('\n');
}

/** A table without the columns that are empty in all rows, and no table without rows. */
export function compactTable(header: readonly string[], rows: readonly (readonly string[])[]): string {
  if (rows.length === 0) return '';
  const filled = (cells: readonly string[]): string[] => cells.filter((_, at) => rows.some((row) => row[at] !== ''));
  return table(filled(header), rows.map(filled));
}
