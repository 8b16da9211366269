import { afterEach, expect, test, vi } from 'vitest';

import { parseCells } from '../../../src/client/cells/cell-list.ts';
import { formatCells } from '../../../src/client/cells/cell-tools.ts';
import { connect, connectCells } from '../../../src/client/index.ts';

afterEach(() => void vi.unstubAllEnvs());

test.each([
  'http://a:7101,http://b:7101;http://a:7111',
  'a,b;a:7111',
  ' a , b ; a:7111 ; ',
  '\uFEFF"a,b;a:7111"\r\n',
  '"a,b";"a:7111"',
  'a\nb;\na:7111\n',
  'a b;;a:7111,',
])('%j has two cells', (text) => {
  expect(formatCells(parseCells(text))).toBe('http://a:7101,http://b:7101;http://a:7111');
});

test.each([
  ['', 'names no cell'],
  [' ; ;', 'names no cell'],
  ['a;'.repeat(65), 'names 65 cells, 64 are allowed'],
])('%j is refused', (text, reason) => {
  expect(() => parseCells(text)).toThrow(`KVORUM_CELLS ${reason}`);
});

test.each([[{ token: 'hidden' }], [[[]]], [[['http://a'], [7101]]], [null]])(
  'connectCells refuses %j',
  async (given) => {
    await expect(connectCells(given as never)).rejects.toMatchObject({
      code: 'ERR_INVALID_ARGUMENT',
      message: 'connectCells() takes a list with the URLs of each cell, and then the options',
    });
  },
);

test('connectCells names the variable that it lacks', async () => {
  vi.stubEnv('KVORUM_CELLS', '');
  await expect(connectCells()).rejects.toMatchObject({ code: 'ERR_CONFIG', details: { variable: 'KVORUM_CELLS' } });
});

test('connect() with cells points to connectCells()', () => {
  expect(() => connect('http://a:7101/;http://a:7111/')).toThrow('use connectCells()');
  vi.stubEnv('KVORUM_ENDPOINTS', '');
  vi.stubEnv('KVORUM_CELLS', 'a;b');
  expect(() => connect()).toThrow('use connectCells()');
});
