import { expect, test } from 'vitest';

import { RefusalLog } from '../../src/http/refusal-log.ts';
import { serve } from '../support/http/wire.ts';

function logOf() {
  const lines: object[] = [];
  const quiet = (): void => undefined;
  const logger = { debug: quiet, info: quiet, error: quiet, warn: (fields: object) => void lines.push(fields) };
  return { lines, logger };
}

test('one line a minute for each address, with the number of requests since the last one', () => {
  const { lines, logger } = logOf();
  let now = 0;
  const log = new RefusalLog(logger, () => now);
  for (const address of ['10.0.0.1', '10.0.0.1', '10.0.0.2', '10.0.0.1']) log.record(address);
  now = 59_999;
  log.record('10.0.0.1');
  now = 60_000;
  log.record('10.0.0.1');
  log.record(undefined);
  expect(lines).toEqual([
    { address: '10.0.0.1', requests: 1 },
    { address: '10.0.0.2', requests: 1 },
    { address: '10.0.0.1', requests: 4 },
    { address: 'unknown', requests: 1 },
  ]);
});

test('clients with very many addresses share a line', () => {
  const { lines, logger } = logOf();
  let now = 0;
  const log = new RefusalLog(logger, () => now);
  for (let i = 0; i < 5000; i++) log.record(`10.0.${i >> 8}.${i & 255}`);
  expect(lines).toHaveLength(1001);
  expect(lines.at(-1)).toEqual({ address: 'others', requests: 1 });
  now = 60_000;
  log.record('10.1.0.0');
  expect(lines.at(-1)).toEqual({ address: '10.1.0.0', requests: 1 });
});

test('requests without the token are logged, without the token that was tried', async () => {
  const { lines, logger } = logOf();
  const { send } = await serve({ logger, token: 'a-token-that-nobody-knows' });
  for (const authorization of ['Bearer wrong-token', 'Bearer other-token']) {
    expect((await send('/v1/kv', { headers: { authorization } })).status).toBe(401);
  }
  expect(lines).toEqual([{ address: '127.0.0.1', requests: 1 }]);
});
