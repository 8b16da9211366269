/**
 * Makes the pages of docs/api/ that need no running node, and among them those of the entry points,
 * from their declarations and doc comments.
 */
import { cliPage, configurationPage } from './command-pages.ts';
import type { DocComment } from './doc-comment.ts';
import { ENTRY_POINTS, type EntryPoint, type Topic } from './entry-points.ts';
import { errorsPage } from './errors-page.ts';
import { httpPage } from './http-page.ts';
import { describe, referencesOf, type Item, type Signature, type Snippet } from './items.ts';
import { Anchors, codeBlock, generatedPage, linkedCode, prose, table, wrap } from './markdown.ts';
import { Source, type Declaration } from './sources.ts';

const UNEXPORTED = 'Types without an export';
/** Steps from an exported name to the last unexported type that gets a description. */
const MAX_DEPTH = 2;
/** An item with more methods begins with links to them. */
const MAX_METHODS_WITHOUT_LIST = 5;

/** An item under its heading. */
interface Entry {
  readonly name: string;
  readonly heading: string;
  readonly anchor: string;
  readonly item: Item;
  readonly methods: readonly { readonly heading: string; readonly anchor: string }[];
}

interface Section {
  /** Null for the types that signatures name, and that no entry point exports. */
  readonly topic: Topic | null;
  readonly title: string;
  readonly anchor: string;
  readonly entries: readonly Entry[];
}

interface Outline {
  readonly entryPoint: EntryPoint;
  readonly sections: readonly Section[];
}

export interface Reference {
  /** Content by the name of the file in docs/api/. */
  readonly pages: ReadonlyMap<string, string>;
  /** Exported names without a doc comment, as `FILE#NAME`. */
  readonly undocumented: readonly string[];
}

export function makeReference(): Reference {
  const exported = new Set(ENTRY_POINTS.flatMap((entryPoint) => [...exportsOf(entryPoint).values()]));
  const outlines = ENTRY_POINTS.map((entryPoint) => outlineOf(entryPoint, exported));
  const pages = outlines.map((outline) => [outline.entryPoint.page, new Page(outline, outlines).render()] as const);
  return {
    pages: new Map([
      ['README.md', overview(outlines)],
      ...pages,
      ['cli.md', cliPage()],
      ['configuration.md', configurationPage()],
      ['errors.md', errorsPage()],
      ['http.md', httpPage()],
    ]),
    undocumented: [...exported].filter(({ parts }) => parts.every(({ doc }) => doc.text === '')).map(placeOf),
  };
}

function placeOf({ source, name }: Declaration): string {
  return `${source.file}#${name}`;
}

function exportsOf({ file }: EntryPoint): Map<string, Declaration> {
  const source = Source.of(file);
  return new Map(
    source.exportedNames.map((name) => {
      const declaration = source.exported(name);
      if (declaration === null) throw new Error(`${file} exports ${name}, whose declaration is not in src/`);
      return [name, declaration];
    }),
  );
}

function outlineOf(entryPoint: EntryPoint, exported: ReadonlySet<Declaration>): Outline {
  const { typeExports } = Source.of(entryPoint.file);
  const isExported = (declaration: Declaration): boolean => exported.has(declaration);
  const items = Array.from(exportsOf(entryPoint), ([name, declaration]) => ({
    name,
    item: describe(declaration, { name, isValue: !typeExports.has(name), isExported }),
  }));

  const unexported = new Map<Declaration, { name: string; item: Item }>();
  let newest = items.map(({ item }) => item);
  for (let depth = 1; depth <= MAX_DEPTH; depth++) {
    const named = [...new Set(newest.flatMap(referencesOf))];
    newest = named
      .filter((declaration) => !isExported(declaration) && !unexported.has(declaration) && isData(declaration))
      .map((declaration) => describe(declaration, { name: declaration.name, isValue: false, isExported }));
    for (const item of newest) unexported.set(item.declaration, { name: item.declaration.name, item });
  }

  const anchors = new Anchors();
  anchors.next(entryPoint.specifier);
  const section = (topic: Topic | null, members: typeof items): Section => {
    const title = topic?.title ?? UNEXPORTED;
    const anchor = anchors.next(title);
    return { topic, title, anchor, entries: members.map(({ name, item }) => entryOf(name, item, anchors)) };
  };
  const { topics } = entryPoint;
  const topicOf = ({ declaration }: Item): Topic | undefined =>
    topics.find(({ pattern }) => pattern.test(placeOf(declaration))) ?? topics[0];
  const byRank = items.toSorted((a, b) => rankOf(a.item) - rankOf(b.item) || compareNames(a, b));
  const sections = topics.map((topic) =>
    section(
      topic,
      byRank.filter(({ item }) => topicOf(item) === topic),
    ),
  );
  return { entryPoint, sections: [...sections, section(null, [...unexported.values()].sort(compareNames))] };
}

/** Classes and functions without an export are internal parts, which the simulator lays open. */
function isData({ parts }: Declaration): boolean {
  return parts.every(({ node }) => node.type !== 'ClassDeclaration' && node.type !== 'FunctionDeclaration');
}

/** Readers look for functions first, then for the objects with most methods, and last for data. */
function rankOf({ isFunction, methods }: Item): number {
  return isFunction ? Number.MIN_SAFE_INTEGER : -methods.length;
}

function compareNames(a: { readonly name: string }, b: { readonly name: string }): number {
  const [first, second] = [a.name.toLowerCase(), b.name.toLowerCase()];
  return Number(first > second) - Number(first < second);
}

function entryOf(name: string, item: Item, anchors: Anchors): Entry {
  const heading = item.isFunction ? `${name}()` : name;
  const anchor = anchors.next(heading);
  const methods = item.methods.map((method) => {
    const isNamed = /^\w/u.test(method.name);
    const member = method.name === '()' ? name : `${name}${isNamed ? '.' : ''}${method.name}`;
    const text = method.name === 'constructor' ? `new ${name}()` : `${member}()`;
    return { heading: text.replaceAll(/[[\]]/gu, '\\$&'), anchor: anchors.next(text) };
  });
  return { name, heading, anchor, item, methods };
}

function overview(outlines: readonly Outline[]): string {
  const entryPoints = outlines.map(({ entryPoint }) => [
    `[\`${entryPoint.specifier}\`](${entryPoint.page})`,
    entryPoint.summary,
  ]);
  return document([
    '# TypeScript API',
    'The package has five entry points. Each page lists every name that its entry point exports, with\n' +
      'signatures, fields and examples. Your editor shows the same texts.',
    table(['import from', 'for a program that'], entryPoints),
    'A `?` marks an optional field or parameter. The tables of fields leave out `readonly`. Calls fail\n' +
      'with a `KvorumError`, which has one of the [error codes](errors.md).',
    'Beside these pages are those of the [commands](cli.md), the [options of a node](configuration.md),\n' +
      'the [HTTP routes](http.md) and the [metrics](metrics.md).',
    ...outlines.flatMap(({ entryPoint, sections }) => [
      `## ${entryPoint.specifier}`,
      contents(sections, entryPoint.page),
    ]),
  ]);
}

function contents(sections: readonly Section[], page: string): string {
  const rows = sections
    .filter(({ topic }) => topic !== null)
    .map(({ title, anchor, entries }) => [
      `[${title}](${page}#${anchor})`,
      entries.map((entry) => `[${entry.heading}](${page}#${entry.anchor})`).join(', '),
    ]);
  return table(['topic', 'names'], rows);
}

function document(blocks: readonly string[]): string {
  return generatedPage('the doc comments in src/', blocks);
}

function docBlocks({ text, examples }: DocComment): string[] {
  return [prose(text), ...examples.flatMap((example) => ['Example:', codeBlock(example)])];
}

/** The page of one entry point. */
class Page {
  readonly #outline: Outline;
  /** A declaration that several pages describe leads to this page. */
  readonly #targets = new Map<Declaration, { readonly entry: Entry; readonly url: string }>();

  constructor(outline: Outline, all: readonly Outline[]) {
    this.#outline = outline;
    for (const each of [...all.toReversed(), outline]) {
      const page = each === outline ? '' : each.entryPoint.page;
      for (const entry of each.sections.flatMap(({ entries }) => entries)) {
        this.#targets.set(entry.item.declaration, { entry, url: `${page}#${entry.anchor}` });
      }
    }
  }

  render(): string {
    const { entryPoint, sections } = this.#outline;
    return document([
      `# ${entryPoint.specifier}`,
      ...docBlocks(Source.of(entryPoint.file).doc),
      contents(sections, ''),
      'Other entry points: [TypeScript API](README.md).',
      ...sections.flatMap(({ topic, title, entries }) => [
        `## ${title}`,
        topic === null
          ? 'The signatures above name these types, but you cannot import them.'
          : `Guide: [${topic.guide}](../${topic.guide}).`,
        ...entries.flatMap((entry) => this.#entry(entry)),
      ]),
    ]);
  }

  #entry({ heading, item, methods }: Entry): string[] {
    const list = item.methods.map(({ name }, index) => `[\`${name}\`](#${methods[index]!.anchor})`);
    return [
      `### ${heading}`,
      ...this.#signatures(item.signatures),
      ...this.#fields(item),
      ...item.bases.map((base) => this.#base(base)),
      list.length > MAX_METHODS_WITHOUT_LIST ? wrap(`Methods: ${list.join(', ')}.`) : '',
      ...item.methods.flatMap(({ overloads }, index) => [
        `#### ${methods[index]!.heading}`,
        ...this.#signatures(overloads),
      ]),
    ];
  }

  /** An overload without a comment shares the code block of the overload before it. */
  #signatures(signatures: readonly Signature[]): string[] {
    const groups: { code: string; doc: DocComment }[] = [];
    for (const { code, doc } of signatures) {
      const last = groups.at(-1);
      if (last !== undefined && doc.text === '') last.code += `\n${code.text}`;
      else groups.push({ code: code.text, doc });
    }
    const references = new Map(signatures.flatMap(({ code }) => [...code.references]));
    const links = [...references].flatMap(([name, declaration]) => {
      const target = this.#targets.get(declaration);
      return target === undefined ? [] : `[${name}](${target.url})`;
    });
    return [
      ...groups.flatMap(({ code, doc }) => [
        /^(?:interface|class|const) \w+$/u.test(code) ? '' : codeBlock(code),
        ...docBlocks(doc),
      ]),
      links.length === 0 ? '' : wrap(`Types: ${links.join(', ')}.`),
    ];
  }

  #fields({ fields }: Item): string[] {
    if (fields.length === 0) return [];
    const columns = fields.some(({ doc }) => doc.text !== '') ? 3 : 2;
    const rows = fields.map(({ name, type, doc }) =>
      [`\`${name}\``, this.#linked(type), prose(doc.text)].slice(0, columns),
    );
    const examples = fields.flatMap(({ name, doc }) =>
      doc.examples.flatMap((example) => [`Example of \`${name.replace('?', '')}\`:`, codeBlock(example)]),
    );
    return [table(['field', 'type', 'meaning'].slice(0, columns), rows), ...examples];
  }

  #base(base: Snippet): string {
    const names = this.#inherited(base).map((name) => `\`${name}\``);
    const text = this.#linked({ ...base, text: base.text.replaceAll(/\s+/gu, ' ') });
    return wrap(names.length === 0 ? `Extends ${text}.` : `Extends ${text}, which adds ${names.join(', ')}.`);
  }

  /** Names of the members of a base. None for a base such as `Omit<…>`. */
  #inherited({ text, references }: Snippet): string[] {
    const declaration = references.get(/^\w*/u.exec(text)![0]);
    const target = declaration && this.#targets.get(declaration);
    if (target === undefined) return [];
    const { fields, methods, bases } = target.entry.item;
    const own = [...fields, ...methods]
      .map(({ name }) => name.replace('?', ''))
      .filter((name) => name !== 'constructor');
    return [...own, ...bases.flatMap((base) => this.#inherited(base))];
  }

  #linked({ text, references }: Snippet): string {
    return linkedCode(text, (name) => {
      const declaration = references.get(name);
      return declaration && this.#targets.get(declaration)?.url;
    });
  }
}
