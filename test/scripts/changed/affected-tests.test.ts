import { expect, test } from 'vitest';

import { importGraph } from '../../../scripts/architecture/import-graph.ts';
import { affectedTests } from '../../../scripts/changed/affected-tests.ts';

const SOURCES = {
  'src/lock/queue.ts': '',
  'src/node/node.ts': "import '../lock/queue.ts';",
  'test/lock/queue.test.ts': "import '../../src/lock/queue.ts';",
  'test/node/node.test.ts': "import '../../src/node/node.ts';",
  'test/node/types.test.ts': "import type { Node } from '../../src/node/node.ts';",
  'test/sim/faults.ts': "import '../../src/node/node.ts';",
  'test/sim/seeds.test.ts': "import './faults.ts';",
};
const graph = importGraph(new Map(Object.entries(SOURCES)));

test('a changed module selects the tests that import it, and leaves long simulations for --all', () => {
  expect(affectedTests(graph, ['src/lock/queue.ts'])).toEqual({
    nearest: ['test/lock/queue.test.ts', 'test/node/node.test.ts'],
    distant: ['test/sim/seeds.test.ts'],
    unimported: [],
  });
});

test('a changed test or helper selects long tests, too', () => {
  expect(affectedTests(graph, ['test/sim/faults.ts']).nearest).toEqual(['test/sim/seeds.test.ts']);
  expect(affectedTests(graph, ['test/sim/seeds.test.ts']).nearest).toEqual(['test/sim/seeds.test.ts']);
});

test('a page and a deleted test are named as files without a test', () => {
  const changed = ['README.md', 'test/deleted.test.ts'];
  expect(affectedTests(graph, changed)).toEqual({ nearest: [], distant: [], unimported: changed });
});

test('of many tests, those with the name of the module come first, and none is lost', () => {
  const others = Array.from(
    { length: 50 },
    (_, n) => [`test/a/${n}.test.ts`, "import '../../src/lock/queue.ts';"] as const,
  );
  const indirect = ['test/node/locks.test.ts', "import '../../src/node/node.ts';"] as const;
  const large = importGraph(new Map([...others, ...Object.entries(SOURCES), indirect]));
  const { nearest, distant } = affectedTests(large, ['src/lock/queue.ts']);
  expect(nearest).toHaveLength(12);
  expect(nearest.slice(0, 2)).toEqual(['test/lock/queue.test.ts', 'test/node/locks.test.ts']);
  expect(distant).toHaveLength(54 - 12);
});
