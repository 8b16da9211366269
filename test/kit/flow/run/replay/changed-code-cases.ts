/** Flows whose second version has other code. */
import type { FlowCode } from './flow-versions.ts';
import { chain, inRow } from './same-code-cases.ts';
import type { ReplayCase } from './same-code-cases.ts';

type Work = FlowCode['work'];

function change(
  work: Work,
  next: Work | FlowCode,
  books: readonly string[],
  more: Partial<ReplayCase> = {},
): ReplayCase {
  return { work, next: typeof next === 'function' ? { work: next } : next, books, spanMs: 50, ...more };
}

/** The steps a, b and c, with another call after a. */
function afterA(call: Work): Work {
  return (tools) =>
    tools
      .step('a')
      .then(() => call(tools))
      .then(() => inRow('b', 'c')(tools));
}

/** A last step fails, so the steps before it are undone. */
function failing(before: Work): Work {
  return (tools) => before(tools).then(() => tools.step('last', { failure: 'refused' }));
}

function beside(name: string): Work {
  return ({ step }) =>
    step('a')
      .then(() => Promise.all([step(name, { ms: 10 }), step('b', { ms: 20 })]))
      .then(() => step('c'));
}

const HELD = { halts: 'held' } as const;
const GO = { messages: [[5, 'go']], spanMs: 60 } as const;
const ABC = inRow('a', 'b', 'c');
const CHARGE = inRow('a', 'charge', 'b', 'c');
const ONE_CHARGE = ['a', 'charge|pay', 'b', 'c'];
const PAY_WAS_CHARGE = afterA(({ step }) => step('pay', { was: 'charge' }));
const WAIT = afterA(({ run }) => run.waitFor('go'));
const SLEEP = afterA(({ run }) => run.sleep(10));
const UNDONE = afterA(({ step }) => step('charge', { undo: true }));

export const CHANGED_CODE: Readonly<Record<string, ReplayCase>> = {
  'a renamed step': change(CHARGE, inRow('a', 'pay', 'b', 'c'), ONE_CHARGE, HELD),
  'a renamed step with was': change(CHARGE, PAY_WAS_CHARGE, ONE_CHARGE),
  'was, after a version without it': change(inRow('a', 'pay', 'b', 'c'), PAY_WAS_CHARGE, ONE_CHARGE),
  'a rollback from was': change(PAY_WAS_CHARGE, CHARGE, ONE_CHARGE),
  'a renamed first step': change(inRow('charge', 'a'), inRow('pay', 'a'), ['charge|pay', 'a'], {
    ...HELD,
    hasGap: true,
  }),
  'a renamed last step': change(
    (tools) => inRow('a', 'charge')(tools).then(() => tools.run.sleep('1s')),
    inRow('a', 'pay'),
    ['a', 'charge|pay'],
    HELD,
  ),
  'a renamed parallel step': change(beside('charge'), beside('pay'), ONE_CHARGE, HELD),
  'a renamed step in a loop': change(
    inRow('a', 'charge 1', 'charge 2'),
    inRow('a', 'pay 1', 'pay 2'),
    ['a', 'charge 1|pay 1', 'charge 2|pay 2'],
    HELD,
  ),
  'a renamed step after a message': change(
    ({ run, step }) =>
      chain(
        () => run.waitFor('go'),
        () => step('charge'),
        () => step('a'),
      ),
    ({ run, step }) =>
      chain(
        () => run.waitFor('go'),
        () => step('pay'),
        () => step('a'),
      ),
    ['charge|pay', 'a'],
    { ...HELD, ...GO },
  ),
  'a renamed step whose answer is lost': change(
    afterA(({ step }) => step('charge', { failure: 'unanswered' })),
    inRow('a', 'pay', 'b', 'c'),
    ONE_CHARGE,
    { ...HELD, spanMs: 8000 },
  ),
  'a renamed step with was, in a run that fails': change(
    failing(UNDONE),
    failing(afterA(({ step }) => step('pay', { was: 'charge', undo: true }))),
    [...ONE_CHARGE, 'last', 'undo charge|undo pay'],
    { spanMs: 70 },
  ),
  'a step that is added at the end': change(ABC, inRow('a', 'b', 'c', 'new'), ['a', 'b', 'c', 'new?']),
  'a step that is added before others': change(ABC, inRow('a', 'new', 'b', 'c'), ['a', 'new?', 'b', 'c'], HELD),
  ...Object.fromEntries(
    (['run', 'skip'] as const).flatMap((added) => {
      const next = afterA(({ step }) => step('new', { added }));
      const undone: Work = (tools) => tools.step('new', { added }).then(() => UNDONE(tools));
      return [
        [`a step with added: ${added}`, change(ABC, next, ['a', 'new?', 'b', 'c'])],
        [`a rollback from added: ${added}`, change(next, ABC, ['a', 'new?', 'b', 'c'], HELD)],
        [
          `added: ${added} in a run that fails`,
          change(failing(UNDONE), failing(undone), [...ONE_CHARGE, 'new?', 'last', 'undo charge'], { spanMs: 70 }),
        ],
      ];
    }),
  ),
  'a removed step': change(CHARGE, ABC, ['a', 'charge?', 'b', 'c'], HELD),
  'a step in removed': change(CHARGE, { work: ABC, removed: ['charge'] }, ['a', 'charge?', 'b', 'c']),
  'a removed last step': change(ABC, inRow('a', 'b'), ['a', 'b', 'c?'], { ...HELD, haltsOnlyAfterKill: true }),
  'a step with an undo in removed, in a run that fails': change(
    failing(UNDONE),
    { work: failing(ABC), removed: ['charge'] },
    ['a', 'charge?', 'b', 'c', 'last', 'undo charge?'],
    { halts: 'stuck', spanMs: 70 },
  ),
  'reordered steps': change(ABC, inRow('a', 'c', 'b'), ['a', 'b', 'c'], HELD),
  'reordered steps with added': change(
    ABC,
    ({ step }) =>
      step('b', { added: 'run' })
        .then(() => step('a'))
        .then(() => step('c')),
    ['a', 'b', 'c'],
    HELD,
  ),
  'steps that become parallel': change(ABC, ({ step }) => Promise.all([step('a'), step('b')]).then(() => step('c')), [
    'a',
    'b',
    'c',
  ]),
  'an added sleep': change(ABC, SLEEP, ['a', 'b', 'c'], HELD),
  'a removed sleep': change(SLEEP, ABC, ['a', 'b', 'c'], HELD),
  'a removed wait': change(WAIT, ABC, ['a', 'b', 'c'], { ...HELD, ...GO }),
  'a wait in removed': change(WAIT, { work: ABC, removed: ['wait/go/1'] }, ['a', 'b', 'c'], GO),
  'a query that decides between steps': {
    work: (tools) => inRow('a', tools.isFirstVersion ? 'express' : 'normal', 'b')(tools),
    ...HELD,
    books: ['a', 'express|normal', 'b'],
    spanMs: 40,
  },
};
