/** PodLoad starts callers.ts in a pod, and judges what its callers have experienced. */
import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import path from 'node:path';

import type { Call } from './callers.ts';
import type { Namespace } from './namespace.ts';
import { pod, secret } from './resources.ts';

/** Longest time without an acknowledged write that an orderly step may cost any caller. */
const MAX_PAUSE_MS = 2000;
/** Number of acknowledged writes of each caller that show it at work. */
const PROGRESS = 10;

export interface Experience {
  readonly acknowledged: number;
  readonly failures: readonly Call[];
  /** Longest pause of each caller. */
  readonly pausesMs: Readonly<Record<string, number>>;
}

/** A step has disturbed the callers. The drill fails, but its later steps can run. */
export class Disturbance extends Error {}

export class PodLoad {
  readonly #namespace: Namespace;
  readonly #callers: number;

  private constructor(namespace: Namespace, callers: number) {
    this.#namespace = namespace;
    this.#callers = callers;
  }

  /** `files`: the `token` and `ca.crt`, if the callers need them. */
  static async start(
    namespace: Namespace,
    image: string,
    args: readonly ['keys' | 'orders', ...string[]],
    files: Readonly<Record<string, string>> = {},
  ): Promise<PodLoad> {
    const program = readFileSync(path.join(import.meta.dirname, 'callers.ts'), 'utf8');
    const container = {
      image,
      command: ['node', '/load/callers.mts', ...args],
      // Without a request, pods that start on the same machine would pause the callers.
      resources: { requests: { cpu: '400m' } },
      env: [
        { name: 'KVORUM_HTTP_TOKEN_FILE', value: '/load/token' },
        { name: 'KVORUM_CA_FILE', value: '/load/ca.crt' },
      ],
    };
    await namespace.apply(
      secret('load', { 'callers.mts': program, ...files }),
      pod('load', container, { '/load': { secret: { secretName: 'load' } }, '/tmp': { emptyDir: {} } }),
    );
    const load = new PodLoad(namespace, args[0] === 'keys' ? 4 : 2);
    await load.#awaitProgress(0);
    return load;
  }

  /** Returns all finished calls, in the order of their ends. */
  async calls(): Promise<readonly Call[]> {
    const lines = (await this.#namespace.shell('load', 'cat /tmp/calls')).split('\n').slice(0, -1);
    return lines.map((line) => JSON.parse(line) as Call);
  }

  async acknowledgedKeys(): Promise<string[]> {
    return (await this.calls()).flatMap(({ key, error }) => (error === null ? [key] : []));
  }

  /** Gives the running callers another token. */
  async renewToken(token: string): Promise<void> {
    await this.#namespace.kubectl('patch', 'secret/load', '--patch', JSON.stringify({ stringData: { token } }));
    await this.#namespace.eventually('the callers have the new token', async () => {
      assert.equal(await this.#namespace.shell('load', 'cat /load/token'), token);
    });
  }

  async stop(): Promise<void> {
    await this.#namespace.kubectl('delete', 'pod/load');
  }

  /** Runs a step, and waits until all callers write again. */
  async during(step: () => Promise<unknown>): Promise<Experience> {
    const before = await this.calls();
    await step();
    const calls = (await this.#awaitProgress((await this.calls()).length)).slice(before.length);
    const acknowledged = calls.filter(({ error }) => error === null);
    const lastMs = new Map<string, number>();
    const pausesMs: Record<string, number> = {};
    for (const { caller, endedMs } of acknowledged) {
      pausesMs[caller] = Math.max(pausesMs[caller] ?? 0, endedMs - (lastMs.get(caller) ?? before.at(-1)!.endedMs));
      lastMs.set(caller, endedMs);
    }
    const failures = calls.filter(({ error }) => error !== null);
    return { acknowledged: acknowledged.length, failures, pausesMs };
  }

  /** Runs a step that must fail no call and pause no caller. Returns a summary. */
  async undisturbed(step: () => Promise<unknown>): Promise<string> {
    const experience = await this.during(step);
    if (experience.failures.length > 0 || longestPauseMs(experience) >= MAX_PAUSE_MS) {
      throw new Disturbance(summaryOf(experience));
    }
    return summaryOf(experience);
  }

  #awaitProgress(from: number): Promise<readonly Call[]> {
    return this.#namespace.eventually('all callers write', async () => {
      const calls = await this.calls();
      const written = calls.slice(from).filter(({ error }) => error === null);
      const callers = [...new Set(written.map(({ caller }) => caller))];
      const busy = callers.filter((name) => written.filter(({ caller }) => caller === name).length >= PROGRESS);
      assert.equal(busy.length, this.#callers, JSON.stringify(calls.slice(-this.#callers)));
      return calls;
    });
  }
}

export function longestPauseMs({ pausesMs }: Experience): number {
  return Math.max(...Object.values(pausesMs));
}

export function summaryOf({ acknowledged, failures, pausesMs }: Experience): string {
  const pauses = Object.entries(pausesMs).map(([caller, ms]) => `${caller} ${ms}`);
  const first = failures[0] === undefined ? '' : `; first failure: ${failures[0].caller}, ${failures[0].error}`;
  return `${acknowledged} acknowledged, ${failures.length} failed, longest pauses in ms: ${pauses.toSorted().join(', ')}${first}`;
}
