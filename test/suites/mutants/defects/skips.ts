/** Seeded defects with which `cluster.skip` jumps over the work of a service. */
import { inArea } from '../types.ts';

export const skips = inArea('kit', [
  {
    name: 'skip-passes-stored-timers',
    file: 'src/testing/time-skip.ts',
    about: 'A skip stops at the end of each sleep.',
    find: 'if (due > now) next = Math.min(next, due);',
    replace: 'if (due > now) continue;',
  },
  {
    name: 'skip-passes-schedules',
    file: 'src/kit/flow/schedules/flow-schedule.ts',
    about: 'A skip stops at each time of a schedule.',
    find: 'environment.expectWork?.(leftMs);',
    replace: '',
  },
  {
    name: 'skip-interrupts-slow-steps',
    file: 'src/testing/time-skip.ts',
    about: 'The clocks do not jump while a step waits for a response.',
    find: 'const PATIENCE_MS = 30_000;',
    replace: 'const PATIENCE_MS = 0;',
  },
  {
    name: 'skip-precedes-takeover',
    file: 'src/testing/time-skip.ts',
    about: 'After a crash, the clocks jump only when the shards have a new owner.',
    find: 'cluster.time.now < group.recoveredAt',
    replace: 'false',
  },
]);
