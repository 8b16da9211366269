import { expect, test } from 'vitest';

import { startNode } from '../../src/index.ts';
import { testDirectory } from '../support/temporary-directory.ts';

const ignore = (): void => undefined;

test.each([
  ['a budget of a TiB', { memoryBudgetBytes: 2 ** 40 }, 1],
  ['the default budget', {}, 0],
])('a node with %s warns only if its machine cannot hold it', async (_, limits, count) => {
  const dataDir = testDirectory();
  const warnings: unknown[] = [];
  const warn = (_fields: unknown, message?: string): void => void warnings.push(message);
  const logger = { debug: ignore, info: ignore, warn, error: ignore };

  await (await startNode({ dataDir, listen: '127.0.0.1:0', limits, logger })).close();

  expect(warnings.filter((message) => String(message).includes('--memory-budget'))).toHaveLength(count);
});
