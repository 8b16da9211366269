/** Finds the test files that import changed files, and ranks them by their distance. */
import type { ImportGraph } from '../architecture/import-graph.ts';

export interface AffectedTests {
  /** Tests that take seconds together: the changed tests, and the nearest ones of each file. */
  readonly nearest: readonly string[];
  /** All other tests that import a changed file. */
  readonly distant: readonly string[];
  /** Changed files that no test imports, such as pages, and programs that tests only start. */
  readonly unimported: readonly string[];
}

/** Tests for one changed file. Nearly all tests import the modules of the lowest layers. */
const NEAREST_TESTS = 12;
/** Tests that take up to minutes. They count as near only to changes in test/. */
const LONG_TESTS = /^test\/(?:sim|suites\/fuzz|integration)\//;

export function affectedTests(graph: ImportGraph, changed: readonly string[]): AffectedTests {
  const importers = new Map<string, string[]>();
  for (const [file, targets] of graph) {
    for (const target of targets) {
      if (!importers.has(target)) importers.set(target, []);
      importers.get(target)?.push(file);
    }
  }
  const nearest = new Set<string>();
  const all = new Set<string>();
  const unimported: string[] = [];
  for (const file of changed) {
    const tests = testsByDistance(file, importers).filter((test) => graph.has(test));
    if (tests.length === 0) unimported.push(file);
    const candidates = file.startsWith('test/') ? tests : tests.filter((test) => !LONG_TESTS.test(test));
    for (const test of candidates.slice(0, NEAREST_TESTS)) nearest.add(test);
    for (const test of tests) all.add(test);
  }
  return { nearest: [...nearest], distant: [...all].filter((test) => !nearest.has(test)), unimported };
}

/** The distance is the number of imports. test/ mirrors src/, so each common name reduces it. */
function testsByDistance(changed: string, importers: ReadonlyMap<string, readonly string[]>): string[] {
  const steps = new Map([[changed, 0]]);
  for (const [file, count] of steps) {
    for (const importer of importers.get(file) ?? []) if (!steps.has(importer)) steps.set(importer, count + 1);
  }
  const words = wordsOf(changed);
  const distance = (test: string): number =>
    (steps.get(test) ?? 0) - 2 * [...wordsOf(test)].filter((word) => words.has(word)).length;
  return [...steps.keys()].filter((file) => file.endsWith('.test.ts')).toSorted((a, b) => distance(a) - distance(b));
}

/** Words of the folders and of the file name, without a plural ending. */
function wordsOf(file: string): Set<string> {
  const words = file.replace(/^(?:src|test)\/|\..*$/g, '').split(/[/-]/);
  return new Set(words.map((word) => word.replace(/s$/, '')));
}
