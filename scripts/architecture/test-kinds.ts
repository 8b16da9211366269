/**
 * Kinds of tests. The name of a test file says what the file needs, and so how long it takes and
 * which command runs it. The imports of the file and of its helpers decide the kind.
 */
import { importGraph, type ImportGraph } from './import-graph.ts';

export type TestKind = 'plain' | 'cluster' | 'process';

export interface MisnamedTest {
  readonly file: string;
  readonly expectedName: string;
  /** Chain of imports that decides the kind; empty for a plain test. */
  readonly imports: readonly string[];
}

/** Modules and imported names that decide a kind, most expensive kind first. */
const SIGNS: readonly (readonly [TestKind, RegExp])[] = [
  ['process', /^(?:node:child_process|playwright-core|bench\/browser\.ts|cmd\/local\/child\.ts)$/],
  ['cluster', /^(?:node:(?:net|tls|https?|http2|dgram)|startNode|startHttp|.*\/libp2p-(?:host|transport)\.ts)$/],
];

/** Folders whose imports count as those of the test. The product may import anything. */
const HELPERS = /^(?:test|examples)\//;
const SUFFIX = /(?:\.(?:slow|cluster|process))?\.test\.ts$/;

/** Returns the test files among `sources` whose name does not say their kind. */
export function misnamedTests(sources: ReadonlyMap<string, string>): MisnamedTest[] {
  const graph = importGraph(sources);
  return [...sources.keys()]
    .filter((file) => SUFFIX.test(file))
    .flatMap((file) => {
      const { kind, imports } = kindOf(file, graph);
      // Imports do not show that a plain test is slow.
      if (kind === 'plain' && file.endsWith('.slow.test.ts')) return [];
      const expectedName = file.replace(SUFFIX, kind === 'plain' ? '.test.ts' : `.${kind}.test.ts`);
      return expectedName === file ? [] : [{ file, expectedName, imports }];
    });
}

function kindOf(test: string, graph: ImportGraph): { kind: TestKind; imports: readonly string[] } {
  const chains = new Map<string, readonly string[]>([[test, []]]);
  for (const [file, chain] of chains) {
    if (!HELPERS.test(file)) continue;
    for (const target of graph.get(file) ?? []) if (!chains.has(target)) chains.set(target, [...chain, target]);
  }
  for (const [kind, sign] of SIGNS) {
    for (const [target, imports] of chains) if (sign.test(target)) return { kind, imports };
  }
  return { kind: 'plain', imports: [] };
}
