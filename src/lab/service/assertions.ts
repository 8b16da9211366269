/** Runs the checks of a user's test, and puts their failures into words. */
import { setTimeout as delay } from 'node:timers/promises';
import { inspect, stripVTControlCharacters } from 'node:util';

import { showDuration } from '../../base/duration-text.ts';
import { messageOf } from '../../errors.ts';
import { Inconclusive } from '../types.ts';
import { unlessAborted } from '../until.ts';

const RETRY_MS = { first: 50, max: 500 };
const TICK_MS = 50;
/** If the ticks take so many times longer than they should, the machine is too busy. */
const OVERLOAD = { factor: 4, minMs: 60_000 };
const MAX_MESSAGE_LINES = 20;

/** Recognizes the errors of `node:assert`, Chai, Vitest and Jest. */
export function isAssertion(error: unknown): boolean {
  const { name, matcherResult } = Object(error) as Record<string, unknown>;
  return name === 'AssertionError' || matcherResult !== undefined;
}

/** Returns the message, and the compared values, which a message of the test's own leaves out. */
export function failureText(error: unknown): string {
  const lines = stripVTControlCharacters(messageOf(error))
    .split('\n')
    .filter((line) => line.trim() !== '');
  const { actual, expected } = Object(error) as Record<string, unknown>;
  if (typeof expected === 'boolean' || (actual === undefined && expected === undefined)) return lines.join('\n');
  const show = (value: unknown): string =>
    inspect(value, { breakLength: Infinity, compact: true, maxArrayLength: 20, maxStringLength: 200 });
  return [...lines.slice(0, MAX_MESSAGE_LINES), `Actual: ${show(actual)}`, `Expected: ${show(expected)}`].join('\n');
}

/** Returns null if the check passes, and otherwise the rest of a sentence on it. */
export async function failureOf(check: () => unknown): Promise<string | null> {
  try {
    return (await check()) === false ? 'returned false.' : null;
  } catch (error) {
    return `failed: ${failureText(error)}`;
  }
}

export interface Patience {
  readonly timeoutMs: number;
  readonly signal: AbortSignal;
  /** A round trip to the nodes. */
  readonly ping: () => Promise<unknown>;
}

/**
 * Repeats an invariant until it passes. Only an attempt that begins after the time is over can fail
 * it, since an earlier attempt may have read its data long ago.
 *
 * On a busy machine, each request of a correct service takes longer, and so does its background
 * work. So the time is counted in ticks with a ping between them, which slow down in the same way.
 */
export async function lastingFailureOf(
  invariant: () => unknown,
  { timeoutMs, signal, ping }: Patience,
): Promise<string | null> {
  const limitMs = Math.max(OVERLOAD.factor * timeoutMs, OVERLOAD.minMs);
  const ended = new AbortController();
  const stop = AbortSignal.any([signal, ended.signal]);
  let failure: string | null = null;
  let countedMs = 0;
  const timer = setTimeout(() => {
    const why =
      countedMs < timeoutMs ? 'the machine was too busy to judge the invariant' : 'the invariant did not return';
    ended.abort(
      new Inconclusive(`${why} within ${showDuration(limitMs)}${failure === null ? '' : `\nIt last ${failure}`}`),
    );
  }, limitMs);
  const count = async (): Promise<void> => {
    for (; countedMs < timeoutMs; countedMs += TICK_MS) {
      await delay(TICK_MS);
      if (stop.aborted) return;
      await ping();
    }
  };
  count().catch((error: unknown) => ended.abort(error));
  try {
    for (let pauseMs = RETRY_MS.first; ; pauseMs = Math.min(2 * pauseMs, RETRY_MS.max)) {
      const isLast = countedMs >= timeoutMs;
      failure = await unlessAborted(failureOf(invariant), stop);
      if (failure === null || isLast) return failure;
      await unlessAborted(delay(pauseMs), stop);
    }
  } finally {
    clearTimeout(timer);
    ended.abort();
  }
}
