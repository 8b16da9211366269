/** Parts that the four services share: the database, the provider, and an HTTP server. */
import { createServer } from 'node:http';
import pg from 'pg';

import { KvorumError } from '../../../../src/client/index.ts';
import type { Mistake } from '../mistakes.ts';

const { DATABASE_URL, BANK_URL, MISTAKE, PORT } = process.env;

export const TTL = '2s';
export const address = `127.0.0.1:${PORT}`;
export const pool = new pg.Pool({ connectionString: DATABASE_URL });
pool.on('error', log).on('connect', (connection) => connection.on('error', log));

export function log(error: unknown): void {
  console.error(String(error));
}

/** Returns whether this mistake is planted. */
export function has(mistake: Mistake): boolean {
  return MISTAKE === mistake;
}

export async function transaction<T>(work: (connection: pg.PoolClient) => Promise<T>): Promise<T> {
  const connection = await pool.connect();
  try {
    await connection.query('begin');
    const result = await work(connection);
    await connection.query('commit');
    connection.release();
    return result;
  } catch (error) {
    // The end of the connection rolls the transaction back.
    connection.release(true);
    throw error;
  }
}

export async function charge(order: string, key: string | null): Promise<void> {
  const headers = key === null ? {} : { 'idempotency-key': key };
  const response = await fetch(`${BANK_URL}/charges/${order}`, { method: 'POST', headers });
  const text = await response.text();
  if (!response.ok) throw new Error(`the bank answered ${response.status}: ${text}`);
}

/** The handler gets the segments of the path. */
export function serve(handle: (...segments: string[]) => Promise<unknown>): void {
  createServer(({ url = '' }, response) => {
    handle(...url.split('/').slice(1)).then(
      (answer) => response.end(JSON.stringify(answer)),
      (error: unknown) => {
        const { headers } = error as { readonly headers?: Record<string, string> };
        response.writeHead(KvorumError.is(error, 'ERR_NOT_OWNER') ? 409 : 503, headers).end(String(error));
      },
    );
  }).listen(Number(PORT), '127.0.0.1');
}
