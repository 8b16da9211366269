/**
 * Requests and commands that are repeated while a node is overloaded. A busy machine delays the
 * event loop of each node now and then, and the node then refuses requests for a moment.
 */
import { setTimeout as delay } from 'node:timers/promises';

import { EXIT } from '../../cmd/exit.ts';
import { kvorum, type Finished, type RunOptions } from '../support/cli.ts';

export const RETRY_MS = 100;

/** Whether a response of status 503 has refused the request for a moment, and without an effect. */
export function isOverloaded(body: string): boolean {
  return body.includes('"code":"ERR_OVERLOADED"');
}

/** On a busy machine, the first call of a process or an election may outlast the default of 4 s. */
export const PATIENT = { KVORUM_TIMEOUT: '30s' } as const;

/** Runs `kvorum ARGS`, again while the node is overloaded. */
export async function retryingKvorum(args: readonly string[], options: RunOptions = {}): Promise<Finished> {
  for (;;) {
    const finished = await kvorum(args, { ...options, env: { ...PATIENT, ...options.env } });
    if (finished.code !== EXIT.unavailable || !finished.stderr.includes('ERR_OVERLOADED')) return finished;
  }
}

/** Repeats the request while the node is overloaded. The time limit is that of the test. */
export async function retryingFetch(url: string, init: RequestInit = {}): Promise<Response> {
  for (;;) {
    const response = await fetch(url, init);
    if (response.status !== 503 || !isOverloaded(await response.clone().text())) return response;
    await delay(RETRY_MS);
  }
}
