import assert from 'node:assert/strict';
import { test } from 'node:test';
import { faultLab } from 'kvorum/lab';

const command = process.env.WALLET === 'python' ? ['python3', 'wallet.py'] : ['node', 'wallet.js'];

test('each deposit counts exactly once', { timeout: 300_000 }, async (t) => {
  const lab = await faultLab();
  t.after(() => lab.close());
  const wallet = await lab.service(command, { instances: 2, cwd: import.meta.dirname });

  const result = await lab.run({ model: 'counter' }, (client) =>
    client.record({ op: 'add', key: client.key, input: 1 }, () =>
      wallet.call('POST', `/wallets/${client.key}/deposits`),
    ),
  );

  assert.equal(result.verdict, 'ok', result.summary);
  t.diagnostic(result.summary);
});
