/** Defects in the second attempts of late calls, and in the seats that bound connections. */
import { inArea } from '../types.ts';

const RACE = 'src/base/race.ts';
const SEATS = 'src/client/calls/seats.ts';
const CALLER = 'src/client/calls/caller.ts';

export const calls = inArea('replica', [
  {
    name: 'arriving-answer-is-late',
    file: RACE,
    about: 'A node whose answer is arriving is not silent.',
    find: 'Math.min(this.#silentMs + passedMs, this.#sinceArrivalMs(first))',
    replace: 'this.#silentMs + passedMs',
  },
  {
    name: 'savings-spent-in-a-stall',
    file: RACE,
    about: 'After a late answer, only a full budget pays for a canary.',
    find: '(this.isSlow(node) && !isWorse ? MAX_BUDGET : 1)',
    replace: '1',
  },
  {
    name: 'lost-read-goes-on',
    file: RACE,
    about: 'A read that has lost is cancelled.',
    find: '    cancelRun(this.#first);\n',
    replace: '',
  },
  {
    name: 'seats-grow-without-bound',
    file: SEATS,
    about: 'The connections to an endpoint have a fixed bound.',
    find: 'Math.min(MAX_SEATS, window.limit + growth)',
    replace: 'window.limit + growth',
  },
  {
    name: 'each-slow-node-gets-all-seats',
    file: SEATS,
    about: 'The attempts at all endpoints have a common limit.',
    find: 'elsewhere += other.busy',
    replace: 'elsewhere += 0',
  },
  {
    name: 'repeated-lease-counts-as-new',
    file: 'src/client/locks/lease.ts',
    about: 'The answer to an idempotency key may name a lease of any age.',
    find: 'once ? -Infinity : sentAt',
    replace: 'sentAt',
  },
  {
    name: 'hung-node-holds-common-seats',
    file: SEATS,
    about: 'The attempts at a node that hangs do not count against the others.',
    find: 'other.silentSince > window.askedAt',
    replace: 'other.busy > 0',
  },
  {
    name: 'oldest-call-always-first',
    file: SEATS,
    about: 'An overloaded client sends calls that still have time for their answer.',
    find: 'now < queue[0]!.halfAt',
    replace: 'now < Infinity',
  },
  {
    name: 'silent-endpoint-holds-all-seats',
    file: SEATS,
    about: 'Calls leave an endpoint that is full and silent.',
    find: 'now - silentSince < this.#hedging.lateMs',
    replace: 'silentSince <= now',
  },
  {
    name: 'renewal-waits-for-a-seat',
    file: CALLER,
    about: 'A renewal waits behind no other call.',
    find: 'waitMs > 0 || isRenewal === true',
    replace: 'waitMs > 0',
  },
]);
