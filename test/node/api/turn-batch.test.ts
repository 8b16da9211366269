import { describe, expect, it } from 'vitest';
import type { Environment } from '../../../src/node/platform/env.ts';
import { TurnBatch } from '../../../src/node/api/turn-batch.ts';

/** Environment in which the test ends turns and fires timers. */
function turns(): { readonly env: Environment; end(): void; pass(ms: number): void } {
  let tasks: (() => void)[] = [];
  let now = 0;
  const timers = new Set<{ readonly at: number; readonly task: () => void }>();
  const env = {
    now: () => now,
    after: (delayMs: number, task: () => void) => {
      const timer = { at: now + delayMs, task };
      timers.add(timer);
      return () => void timers.delete(timer);
    },
    endOfTurn: (task: () => void) => void tasks.push(task),
  } as unknown as Environment;
  return {
    env,
    pass: (ms) => {
      now += ms;
      for (const timer of Array.from(timers)) if (timer.at <= now && timers.delete(timer)) timer.task();
    },
    end: () => {
      const ended = tasks;
      tasks = [];
      for (const task of ended) task();
    },
  };
}

describe('requests of one turn', () => {
  it('go into one command, and each caller gets its own answer', async () => {
    const { env, end } = turns();
    const commands: (readonly number[])[] = [];
    const batch = new TurnBatch<number, string>({
      env,
      what: 'numbers',
      maxBatch: 3,
      maxWaiting: 5,
      propose: (requests) => {
        commands.push(requests);
        return Promise.resolve(requests.map(String));
      },
    });
    const answers = [1, 2, 3, 4, 5].map((one) => batch.add(one, 1000));
    await expect(batch.add(6, 1000)).rejects.toMatchObject({ code: 'ERR_OVERLOADED' });
    expect(commands).toEqual([]);
    end();
    expect(await Promise.all(answers)).toEqual(['1', '2', '3', '4', '5']);
    expect(commands).toEqual([
      [1, 2, 3],
      [4, 5],
    ]);
  });

  it('are divided when the command would be large, however few they are', async () => {
    const { env, end } = turns();
    const commands: number[] = [];
    const batch = new TurnBatch<number, null>({
      env,
      what: 'numbers',
      maxBatch: 1000,
      maxWaiting: 1000,
      bytesOf: (kib) => kib * 1024,
      propose: (requests) => {
        commands.push(requests.length);
        return Promise.resolve(requests.map(() => null));
      },
    });
    const answers = [100, 100, 100, 1000, 1, 1].map((kib) => batch.add(kib, 1000));
    end();
    await Promise.all(answers);
    expect(commands).toEqual([2, 1, 1, 2]);
  });

  it('all fail with their command', async () => {
    const { env, end } = turns();
    const propose = (): Promise<never> => Promise.reject(new Error('no leader'));
    const batch = new TurnBatch<number, null>({ env, what: 'numbers', maxBatch: 9, maxWaiting: 9, propose });
    const answers = Promise.allSettled([1, 2].map((one) => batch.add(one, 1000)));
    end();
    expect((await answers).map(({ status }) => status)).toEqual(['rejected', 'rejected']);
  });
});

describe('requests that can wait', () => {
  it('share a command until one of them has waited long enough, or an urgent one arrives', async () => {
    const { env, end, pass } = turns();
    const commands: (readonly number[])[] = [];
    const batch = new TurnBatch<number, null>({
      env,
      what: 'numbers',
      maxBatch: 9,
      maxWaiting: 9,
      propose: (requests) => {
        commands.push(requests);
        return Promise.resolve(requests.map(() => null));
      },
    });
    const first = [batch.add(1, 1000, 500), batch.add(2, 1000, 100)];
    end();
    pass(99);
    expect(commands).toEqual([]);
    pass(1);
    await Promise.all(first);
    const second = [batch.add(3, 1000, 500), batch.add(4, 1000)];
    end();
    await Promise.all(second);
    pass(500);
    expect(commands).toEqual([
      [1, 2],
      [3, 4],
    ]);
  });
});
