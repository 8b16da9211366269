/** Finds the declarations of names in src/, across imports and re-exports. */
import { readFileSync } from 'node:fs';
import path from 'node:path';
import { parseSync } from 'oxc-parser';
import type { Class, Comment, Function, ModuleExportName, Node, Span, Statement } from 'oxc-parser';
import type { TSInterfaceDeclaration, TSTypeAliasDeclaration, VariableDeclarator } from 'oxc-parser';

import { parseDocComment, type DocComment } from './doc-comment.ts';

export const ROOT = path.join(import.meta.dirname, '../..');

export type DeclaringNode = Class | Function | TSInterfaceDeclaration | TSTypeAliasDeclaration | VariableDeclarator;

export interface Declaration {
  readonly name: string;
  readonly source: Source;
  /** Several for a function with overloads, and for a value and a type of the same name. */
  readonly parts: { readonly node: DeclaringNode; readonly doc: DocComment }[];
}

/** A name of another module, or of the same module if `from` is null. */
interface Alias {
  readonly from: string | null;
  readonly name: string;
}

const sources = new Map<string, Source>();

/** A parsed module. */
export class Source {
  /** Relative to the repository, with `/`. */
  readonly file: string;
  /** Names of `export type { … }`: a class among them cannot be constructed. */
  readonly typeExports = new Set<string>();
  readonly #text: string;
  readonly #comments: readonly Comment[];
  readonly #declarations = new Map<string, Declaration>();
  readonly #imports = new Map<string, Alias>();
  readonly #exports = new Map<string, Alias>();
  /** Modules of `export * from`. */
  readonly #wholeModules: string[] = [];

  static of(file: string): Source {
    const source = sources.get(file) ?? new Source(file);
    sources.set(file, source);
    return source;
  }

  private constructor(file: string) {
    this.file = file;
    this.#text = readFileSync(path.join(ROOT, file), 'utf8');
    const { program, comments, errors } = parseSync(file, this.#text);
    if (errors[0] !== undefined) throw new Error(`cannot parse ${file}: ${errors[0].message}`);
    this.#comments = comments;
    for (const statement of program.body) this.#read(statement);
  }

  /** The comment at the top of the file. */
  get doc(): DocComment {
    return parseDocComment(this.#comments[0]?.start === 0 ? this.#comments[0].value : '');
  }

  /** Exported names, in the order of the file. */
  get exportedNames(): string[] {
    const whole = this.#wholeModules.flatMap((from) => this.#module(from)?.exportedNames ?? []);
    return [...new Set([...this.#exports.keys(), ...whole])];
  }

  exported(name: string): Declaration | null {
    const alias = this.#exports.get(name);
    if (alias !== undefined) return this.#follow(alias);
    return this.#wholeModules.map((from) => this.#module(from)?.exported(name)).find(Boolean) ?? null;
  }

  /** Declaration of a name as this module uses it. Null for globals and names of packages. */
  resolve(name: string): Declaration | null {
    const imported = this.#imports.get(name);
    return imported === undefined ? (this.#declarations.get(name) ?? null) : this.#follow(imported);
  }

  /** Code of a span, with its later lines indented relative to the first one. */
  code({ start, end }: Span): string {
    const indent = /^ */u.exec(this.#text.slice(this.#text.lastIndexOf('\n', start) + 1, start))![0];
    return this.#text.slice(start, end).replaceAll(`\n${indent}`, '\n');
  }

  docOf({ start }: Span): DocComment {
    const comment = this.#comments.findLast(({ end, type }) => end <= start && type === 'Block');
    const isAdjacent = comment !== undefined && /^\s*(?:\/\/.*\s*)*$/u.test(this.#text.slice(comment.end, start));
    return parseDocComment(isAdjacent ? comment.value : '');
  }

  #follow({ from, name }: Alias): Declaration | null {
    return from === null ? this.resolve(name) : (this.#module(from)?.exported(name) ?? null);
  }

  #module(specifier: string): Source | null {
    return specifier.startsWith('.') ? Source.of(path.posix.join(path.posix.dirname(this.file), specifier)) : null;
  }

  #read(statement: Statement): void {
    if (statement.type === 'ImportDeclaration') {
      for (const each of statement.specifiers) {
        if (each.type !== 'ImportSpecifier') continue;
        this.#imports.set(each.local.name, { from: statement.source.value, name: nameOf(each.imported) });
      }
    } else if (statement.type === 'ExportAllDeclaration') {
      this.#wholeModules.push(statement.source.value);
    } else if (statement.type === 'ExportNamedDeclaration') {
      for (const { local, exported, exportKind } of statement.specifiers) {
        if ([statement.exportKind, exportKind].includes('type')) this.typeExports.add(nameOf(exported));
        this.#exports.set(nameOf(exported), { from: statement.source?.value ?? null, name: nameOf(local) });
      }
      const names = statement.declaration === null ? [] : this.#declare(statement.declaration, statement);
      for (const name of names) this.#exports.set(name, { from: null, name });
    } else {
      this.#declare(statement, statement);
    }
  }

  /** Returns the declared names. */
  #declare(declared: Node, statement: Span): string[] {
    return declaringNodes(declared).flatMap((node) => {
      if (node.id?.type !== 'Identifier') return [];
      const { name } = node.id;
      const declaration = this.#declarations.get(name) ?? { name, source: this, parts: [] };
      this.#declarations.set(name, declaration);
      const implementsOverloads =
        node.type === 'FunctionDeclaration' && declaration.parts.at(-1)?.node.type === 'TSDeclareFunction';
      if (!implementsOverloads) declaration.parts.push({ node, doc: this.docOf(statement) });
      return [name];
    });
  }
}

function nameOf(name: ModuleExportName): string {
  return name.type === 'Literal' ? name.value : name.name;
}

function declaringNodes(node: Node): readonly DeclaringNode[] {
  switch (node.type) {
    case 'VariableDeclaration':
      return node.declarations;
    case 'ClassDeclaration':
    case 'FunctionDeclaration':
    case 'TSDeclareFunction':
    case 'TSInterfaceDeclaration':
    case 'TSTypeAliasDeclaration':
      return [node];
    default:
      return [];
  }
}
