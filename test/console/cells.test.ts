import { expect, test } from 'vitest';

import { cellDetail, cellsHeading, worstFirst } from '../../console/state/cells.ts';
import type { CellList, CellState } from '../../src/api/inspect.ts';

function listOf(...states: readonly CellState['state'][]): CellList {
  return { index: 0, cells: states.map((state, index) => ({ index, state, nodes: null, ready: 0, url: null })) };
}

test('the worst cell is first, and cells in one state keep their order', () => {
  const list = listOf('healthy', 'unknown', 'down', 'degraded', 'down');
  expect(worstFirst(list).map(({ index }) => index)).toEqual([2, 4, 3, 1, 0]);
});

test('the heading names the worst of the other cells', () => {
  expect(cellsHeading(listOf('healthy', 'down', 'degraded', 'down'))).toEqual({ text: 'Cells 1, 3 down', tone: 'bad' });
  expect(cellsHeading(listOf('down', 'degraded'))).toEqual({ text: 'Cell 1 degraded', tone: 'warn' });
  expect(cellsHeading(listOf('healthy', 'unknown'))).toBeNull();
});

test('a cell without an answer is told from a cell without an address', () => {
  expect(listOf('down', 'unknown').cells.map(cellDetail)).toEqual([
    'No node answers',
    'No address: start this node with --cells',
  ]);
});
