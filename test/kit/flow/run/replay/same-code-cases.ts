/** Flows whose code stays the same. A replay must not take any of them for changed code. */
import type { FlowCode, Tools } from './flow-versions.ts';

export interface ReplayCase extends FlowCode {
  /** Code of the second version, if it differs. */
  readonly next?: FlowCode;
  /** Messages, with their time after the start of the run. */
  readonly messages?: readonly (readonly [ms: number, name: string])[];
  /** Bookings of a run that has ended. `a|b`: one of both. `a?`: at most once. */
  readonly books: readonly string[];
  /** Time within which a run passes all its points. Default 150. */
  readonly spanMs?: number;
  /** State of the runs that do not end. Absent if all of them end. */
  readonly halts?: 'held' | 'stuck';
  /** The first step is renamed. If the process is killed in it, no journal names the step. */
  readonly hasGap?: true;
  /** An orderly deploy lets the last step end, and the run with it. */
  readonly haltsOnlyAfterKill?: true;
}

/** Calls the functions one after the other. */
export async function chain(...links: readonly (() => Promise<unknown>)[]): Promise<void> {
  for (const link of links) await link();
}

/** Steps in a row. */
export function inRow(...names: readonly string[]): FlowCode['work'] {
  return ({ step }) => chain(...names.map((name) => () => step(name)));
}

function withColdCache(ms: number): ReplayCase {
  return {
    work: async ({ step, own, isFirstVersion }) => {
      await Promise.all([
        step('a', { ms: 100 }),
        own(isFirstVersion ? 0 : ms)
          .then(() => step('b'))
          .then(() => step('c')),
      ]);
      await step('d');
    },
    books: ['a', 'b', 'c', 'd'],
  };
}

async function raceThenStep({ step }: Tools, rivals: Record<string, Promise<unknown>>): Promise<void> {
  await step(`after ${await Promise.race(Object.entries(rivals).map(([name, rival]) => rival.then(() => name)))}`);
}

export const SAME_CODE: Readonly<Record<string, ReplayCase>> = {
  'steps in a row': { work: inRow('a', 'b', 'c'), books: ['a', 'b', 'c'], spanMs: 40 },
  'parallel steps': {
    work: ({ step }) => Promise.all([step('a', { ms: 100 }), step('b'), step('c', { ms: 60 })]).then(() => step('d')),
    books: ['a', 'b', 'c', 'd'],
  },
  'parallel chains': {
    work: async ({ step }) => {
      const first = step('a1')
        .then(() => step('a2', { ms: 100 }))
        .then(() => step('a3'));
      const second = step('b1', { ms: 50 })
        .then(() => step('b2'))
        .then(() => step('b3', { ms: 30 }));
      await Promise.all([first, second]);
      await step('end');
    },
    books: ['a1', 'a2', 'a3', 'b1', 'b2', 'b3', 'end'],
  },
  'a race whose winner decides': {
    work: (tools) => raceThenStep(tools, { slow: tools.step('slow', { ms: 80 }), fast: tools.step('fast') }),
    books: ['slow', 'fast', 'after slow|after fast'],
  },
  'a race with a sleep': {
    work: (tools) => raceThenStep(tools, { sleep: tools.run.sleep(60), work: tools.step('work', { ms: 58 }) }),
    books: ['work', 'after sleep|after work'],
  },
  'a loop': { work: inRow('item 1', 'item 2', 'item 3'), books: ['item 1', 'item 2', 'item 3'], spanMs: 40 },
  'a parallel loop': {
    work: ({ step }) =>
      Promise.all(
        [1, 2, 3].map((i) => step(`pick ${i}`, { ms: 10 * i }).then(() => step(`pack ${i}`, { ms: 50 - 10 * i }))),
      ),
    books: [1, 2, 3].flatMap((i) => [`pick ${i}`, `pack ${i}`]),
    spanMs: 80,
  },
  'a caught failure': {
    work: async ({ step }) => {
      await step('a');
      await step('b', { failure: 'refused' }).catch(() => step('instead'));
      await step('c');
    },
    books: ['a', 'b', 'instead', 'c'],
    spanMs: 50,
  },
  'a failure that is caught in parallel': {
    work: ({ step }) =>
      Promise.allSettled([step('a', { failure: 'refused' }), step('b', { ms: 50 })]).then(() => step('c')),
    books: ['a', 'b', 'c'],
    spanMs: 80,
  },
  'a branch without await': {
    work: (tools) => {
      void tools.step('audit', { ms: 60 });
      return inRow('a', 'b')(tools);
    },
    books: ['audit', 'a', 'b'],
    spanMs: 80,
  },
  'a branch without await, behind an own promise': {
    work: ({ step, own }) => {
      void own(20).then(() => step('audit'));
      return step('a', { ms: 50 }).then(() => step('b', { ms: 30 }));
    },
    books: ['audit', 'a', 'b'],
    spanMs: 80,
  },
  'an end before a branch': {
    work: ({ step, own }) => {
      void own(10).then(() => step('audit', { undo: true }));
      return step('a', { ms: 60 }).then(() => own(1));
    },
    books: ['audit', 'a'],
    spanMs: 80,
  },
  'a failure before a branch': {
    work: async ({ step, own }) => {
      void own(10).then(() => step('audit', { undo: true }));
      await step('a', { ms: 60, undo: true });
      throw new Error('no courier');
    },
    books: ['audit', 'a', 'undo audit', 'undo a'],
  },
  'sleeps beside steps': {
    work: ({ step, run }) =>
      Promise.all([
        step('a')
          .then(() => run.sleep(50))
          .then(() => step('b')),
        run
          .sleep(20)
          .then(() => step('c'))
          .then(() => run.sleep(90))
          .then(() => step('d')),
      ]),
    books: ['a', 'b', 'c', 'd'],
  },
  'a message beside steps': {
    work: async ({ step, run }) => {
      await Promise.all([
        run.waitFor('packed').then(() => step('ship')),
        step('charge').then(() => step('invoice', { ms: 50 })),
      ]);
      await step('end');
    },
    messages: [[20, 'packed']],
    books: ['charge', 'invoice', 'ship', 'end'],
    spanMs: 100,
  },
  'messages in a row': {
    work: ({ step, run }) => chain(...[1, 2, 3].map((i) => () => run.waitFor('item').then(() => step(`item ${i}`)))),
    messages: [5, 30, 60].map((ms) => [ms, 'item']),
    books: ['item 1', 'item 2', 'item 3'],
    spanMs: 100,
  },
  'a cancellation that fails the run': {
    work: ({ step, run, own }) =>
      Promise.race([
        run.waitFor('cancel').then(() => Promise.reject(new Error('cancelled'))),
        step('charge', { undo: true })
          .then(() => own(20))
          .then(() => step('ship', { ms: 80, undo: true }))
          .then(() => run.sleep('1d')),
      ]),
    messages: [[70, 'cancel']],
    books: ['charge', 'undo charge', 'ship?', 'undo ship?'],
    spanMs: 300,
  },
  'a cancellation that decides the next step': {
    work: (tools) => {
      const { step, run, own } = tools;
      const work = step('charge')
        .then(() => own(20))
        .then(() => step('pack', { ms: 80 }));
      return raceThenStep(tools, { cancel: run.waitFor('cancel'), work });
    },
    messages: [[70, 'cancel']],
    books: ['charge', 'pack?', 'after cancel|after work'],
  },
  'own promises before steps': {
    work: async ({ step, own }) => {
      await Promise.all([
        step('a', { ms: 100 }),
        own(30)
          .then(() => step('b'))
          .then(() => own(30))
          .then(() => step('c')),
      ]);
      await step('d');
    },
    books: ['a', 'b', 'c', 'd'],
  },
  'an own promise of 3 s in the replay': withColdCache(3000),
  'an own promise of 15 s in the replay': withColdCache(15_000),
  'a race with an own promise that is slower in the replay': {
    work: (tools) => {
      const { step, own, isFirstVersion } = tools;
      return raceThenStep(tools, { a: own(isFirstVersion ? 1 : 200).then(() => step('a')), b: step('b', { ms: 60 }) });
    },
    books: ['a?', 'b', 'after a|after b'],
    spanMs: 80,
  },
  'a step, a sleep and a wait in a step': {
    work: async (tools) => {
      const { step, run } = tools;
      await run.step('outer', () =>
        step('inner')
          .then(() => run.sleep(5))
          .then(() => run.waitFor('go', { timeout: 5 })),
      );
      await inRow('b', 'c')(tools);
    },
    books: ['inner', 'b', 'c'],
    spanMs: 60,
  },
  undos: {
    work: async ({ step }) => {
      await step('a', { undo: true });
      await Promise.all([step('b', { undo: true, ms: 30 }), step('c', { undo: true })]);
      await step('d', { undo: true, failure: 'refused' });
    },
    books: ['a', 'b', 'c', 'd'].flatMap((name) => [name, `undo ${name}`]),
  },
  continueAsNew: {
    work: async ({ step, run, input }) => {
      const round = Number(input ?? 1);
      await Promise.all([step('a', { as: `a${round}` }), step('b', { as: `b${round}`, ms: 30 })]);
      return round < 3 ? run.continueAsNew(round + 1) : step('end');
    },
    books: ['a1', 'b1', 'a2', 'b2', 'a3', 'b3', 'end'],
  },
  'a transaction beside a step': {
    work: ({ step, run }) => Promise.all([run.tx('read', () => 1), step('a', { ms: 30 })]).then(() => step('b')),
    books: ['a', 'b'],
    spanMs: 60,
  },
  'a step that fails for seconds, beside others': {
    work: async ({ step, run }) => {
      await Promise.all([
        step('flaky', { failure: 'unanswered' }),
        step('a')
          .then(() => run.sleep('6s'))
          .then(() => step('b')),
      ]);
      await step('c');
    },
    books: ['flaky', 'a', 'b', 'c'],
    spanMs: 8000,
  },
  'a queue of steps': {
    work: async ({ step }) => {
      let last: Promise<unknown> = Promise.resolve();
      await Promise.all([1, 2, 3].map((i) => (last = last.then(() => step(`queued ${i}`, { ms: 10 })))));
      await step('end');
    },
    books: ['queued 1', 'queued 2', 'queued 3', 'end'],
    spanMs: 80,
  },
};
