/**
 * Plugin of the bundler that turns the private members of Kvorum's classes into plain properties,
 * in the script of `kvorum start` only (ADR 0040). V8's fast compiler, Maglev, calls a generic
 * routine for each write of a private field, and most code of a node stays in that compiler.
 */
import { join, sep } from 'node:path';

import type { Plugin } from 'rolldown';
import { parseAst } from 'rolldown/parseAst';

/** Folders whose classes work for each request or batch. No instance of them is ever serialized. */
const FOLDERS = [
  'etcd/grpc',
  'etcd/serving',
  'http',
  'kv',
  'machine',
  'node/api',
  'node/peers',
  'node/remote',
  'node/replica',
  'raft',
  'storage',
  'transport/libp2p',
];
const FILES = ['msgpack.ts', 'transient-map.ts', 'transport/base-transport.ts'];

const pathOf = (name: string): string => join(import.meta.dirname, '..', 'src', name);
const PREFIXES = [...FOLDERS.map((folder) => pathOf(folder) + sep), ...FILES.map(pathOf)];

/** Fields of a syntax tree that this file reads. */
interface SyntaxNode {
  readonly type: string;
  readonly start: number;
  readonly end: number;
  readonly name?: string;
  readonly id?: SyntaxNode | null;
  readonly superClass?: SyntaxNode | null;
  readonly body?: { readonly body: readonly { readonly key?: SyntaxNode }[] };
}

/** New names of the private members that are in scope. */
type Names = ReadonlyMap<string, string>;

export function plainFields(): Plugin {
  return {
    name: 'plain-fields',
    transform: (code, id) => (PREFIXES.some((prefix) => id.startsWith(prefix)) ? withPlainFields(code) : null),
  };
}

/** Returns TypeScript source in which `#name` is `$name`, or `$name$Class` in a subclass. */
export function withPlainFields(code: string): string {
  const edits: (readonly [SyntaxNode, string])[] = [];
  const visit = (value: unknown, outer: Names, parent: SyntaxNode | null): void => {
    if (typeof value !== 'object' || value === null) return;
    const node = value as SyntaxNode;
    if (node.type === 'PrivateIdentifier') {
      const name = outer.get(node.name!)!;
      edits.push([node, parent?.type === 'BinaryExpression' ? `'${name}'` : name]);
      return;
    }
    const isClass = node.type === 'ClassDeclaration' || node.type === 'ClassExpression';
    const names = isClass ? new Map([...outer, ...namesOf(node)]) : outer;
    for (const child of Object.values(node)) visit(child, names, node);
  };
  visit(parseAst(code, { lang: 'ts' }), new Map(), null);
  let result = '';
  let at = 0;
  for (const [{ start, end }, name] of edits.sort(([a], [b]) => a.start - b.start)) {
    result += code.slice(at, start) + name;
    at = end;
  }
  return result + code.slice(at);
}

/** Returns the new names of a class. A subclass adds its name, so that it hides no member. */
function namesOf({ id, superClass, body, start }: SyntaxNode): Names {
  const suffix = superClass === null ? '' : `$${id?.name ?? start}`;
  const keys = body!.body.flatMap(({ key }) => (key?.type === 'PrivateIdentifier' ? [key.name!] : []));
  return new Map(keys.map((name) => [name, `$${name}${suffix}`]));
}
