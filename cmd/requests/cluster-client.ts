/** The client library for commands that wait, hold something, or watch. */
import os from 'node:os';
import { setTimeout as delay } from 'node:timers/promises';

import type { Client } from '../../src/client/index.ts';
import { connectionOf, credentialsOf, type CLIENT_OPTIONS } from './connection.ts';
import { reportError } from '../exit.ts';
import type { Values } from '../parsing/options.ts';

export type ClientValues = Values<typeof CLIENT_OPTIONS>;

/**
 * Runs `use` with a client. Calls time out after `--timeout`, and after half of that on a single
 * node. Afterwards the client is closed, which releases its locks and leases. This also takes at
 * most `--timeout`: leases that could not be released expire.
 */
export async function withClient<T>(values: ClientValues, use: (client: Client) => Promise<T>): Promise<T> {
  const { endpoints, timeoutMs } = connectionOf(values, true);
  const { connect } = await import('../../src/client/index.ts');
  const client = connect(
    endpoints.map(({ href }) => href),
    {
      timeout: timeoutMs,
      attemptTimeout: Math.ceil(timeoutMs / 2),
      owner: { host: os.hostname(), pid: process.pid },
      ...credentialsOf(values),
    },
  );
  try {
    return await use(client);
  } finally {
    const closed = client.close().catch((error: unknown) => {
      reportError(error, { json: values.output === 'json' });
    });
    const ended = new AbortController();
    const late = delay(timeoutMs, undefined, { signal: ended.signal }).catch(() => undefined);
    await Promise.race([closed, late]);
    // The timer would keep the process alive.
    ended.abort();
  }
}
