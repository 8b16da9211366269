/** Seeded defects of clocks: each lets the clock of one machine decide again. */
import { inArea } from '../types.ts';

const CONFIRMED = 'const isConfirmed = agree(own, clockMs) || agree(own, time);';

const ofServices = inArea('kit', [
  {
    name: 'clock-of-instance-may-be-behind',
    file: 'src/kit/service-clock.ts',
    about: 'An instance that is behind uses the clock of the cluster, or the next owner ends its waits at once.',
    find: CONFIRMED,
    replace: 'const isConfirmed = own <= clockMs + MAX_SKEW_MS;',
  },
  {
    name: 'clock-of-instance-may-be-ahead',
    file: 'src/kit/service-clock.ts',
    about: 'An instance that is ahead uses the clock of the cluster, or it parks events for days and deletes keys.',
    find: CONFIRMED,
    replace: 'const isConfirmed = own >= clockMs - MAX_SKEW_MS;',
  },
  {
    name: 'clock-of-cluster-only-for-flows',
    file: 'src/kit/service-parts.ts',
    about: 'Transactions, relay and cleaner use the same clock as the flows.',
    find: 'new Transactions(\n      home,',
    replace:
      'new Transactions(\n      Object.create(home, { environment: { value: options.environment ?? REAL_KIT_ENVIRONMENT } }) as KitContext,',
  },
  {
    name: 'clock-of-machine-dates-early-keys',
    file: 'src/kit/tx/transactions.ts',
    about: 'An idempotency key gets no time from an instance that does not know the time of the cluster yet.',
    find: 'this.#isClockSet() ? at : UNDATED',
    replace: 'this.#isClockSet() || at > 0 ? at : UNDATED',
  },
  {
    name: 'clock-of-producer-dates-runs',
    file: 'src/kit/producer-clock.ts',
    about: 'The time at which a run is accepted comes from the clock of the cluster.',
    find: 'return own + leadMs;',
    replace: 'return own + 0 * leadMs;',
  },
  {
    name: 'later-sleep-passes-grace',
    file: 'src/kit/flow/run/waits/run-waits.ts',
    about: 'While an overdue sleep gives a child time, no later sleep ends or cuts that time short.',
    find: 'each.due <= due && !each.isAbandoned',
    replace: 'false',
  },
  {
    name: 'retired-schedule-catches-up',
    file: 'src/kit/flow/schedules/retired-schedules.ts',
    about: 'A schedule does not catch up on the time in which it was not declared.',
    find: '() => [del(key)]',
    replace: '() => [del(`${key}/`)]',
  },
  {
    name: 'clock-ahead-hides-lag',
    file: 'src/kit/topic/publisher/waiting-entries.ts',
    about: 'A position in the future is not the time of its event.',
    find: 'if (position / 1000 <= now)',
    replace: 'if (now > 0)',
  },
  {
    name: 'clock-ahead-parks-for-days',
    file: 'src/kit/topic/subscriber/attempts.ts',
    about: 'A parked event waits no longer than the longest possible pause.',
    find: 'return due > now + longestMs ? 0 : due;',
    replace: 'return due;',
  },
  {
    name: 'clock-change-repeats-listed-hours',
    file: 'src/kit/flow/schedules/schedule.ts',
    about: 'Each time of day in a list occurs once when summer time begins or ends.',
    find: "fixedTimeRule: 'no-wildcard'",
    replace: "fixedTimeRule: 'single-value'",
  },
]);

const ofMembers = inArea('replica', [
  {
    name: 'clock-of-leader-stamps-entries',
    file: 'src/node/replica/state-clock.ts',
    about: 'Entries carry the median of the clocks, or one leader that is ahead ends all idempotency keys.',
    find: 'Math.max(this.wallTime(), time)',
    replace: 'Math.max(this.#env.wallTime(), time)',
  },
  {
    name: 'clock-of-member-ends-tokens',
    file: 'src/node/api/replica-api.ts',
    about: 'Access tokens are made and expire by the clock of the cluster.',
    find: 'options.rules, replica.clock.wallTime)',
    replace: 'options.rules, () => env.wallTime())',
  },
  {
    name: 'clock-ahead-forgets-revocations',
    file: 'src/node/api/access/access-api.ts',
    about: 'The newest revocations stay whatever the clock shows.',
    find: 'const KEPT_REVOCATIONS = 1000;',
    replace: 'const KEPT_REVOCATIONS = 0;',
  },
]);

export const clocks = [...ofServices, ...ofMembers];
