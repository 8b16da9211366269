/** Splits a doc comment into its text and its examples. */

export interface DocComment {
  /** Markdown. Empty if there is no comment. */
  readonly text: string;
  readonly examples: readonly string[];
  /** The published types lack the declaration. */
  readonly isInternal: boolean;
}

/** `value`: the comment without its delimiters. */
export function parseDocComment(value: string): DocComment {
  const plain = value.startsWith('*') ? value.replaceAll(/^ *\* ?/gmu, '') : '';
  const paragraphs: string[] = [];
  const examples: string[] = [];
  for (const part of plain.split(/^(?=@[a-z]+\b)/mu)) {
    if (part.startsWith('@example')) examples.push(part.slice('@example'.length).trim());
    else paragraphs.push(part.replace(/^@throws\b/u, 'Throws').trim());
  }
  return { text: paragraphs.filter(Boolean).join('\n\n'), examples, isInternal: /@internal\b/u.test(plain) };
}
