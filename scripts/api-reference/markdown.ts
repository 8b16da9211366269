/** Markdown for the text of comments and for code with links. */

const COLUMNS = 100;
/** A page of the manual, as comments name it. */
const PAGE = /\bdocs\/([\w/-]+\.md)(#[\w-]+)?/gu;

/** Gives each heading of a page its anchor as GitHub does: a repeated anchor gets a number. */
export class Anchors {
  readonly #taken = new Set<string>();

  next(heading: string): string {
    const anchor = heading
      .toLowerCase()
      .replaceAll(/[^\p{L}\p{N}\s_-]/gu, '')
      .replaceAll(' ', '-');
    let unique = anchor;
    for (let count = 1; this.#taken.has(unique); count++) unique = `${anchor}-${count}`;
    this.#taken.add(unique);
    return unique;
  }
}

export function codeBlock(code: string): string {
  return `\`\`\`ts\n${code}\n\`\`\``;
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
