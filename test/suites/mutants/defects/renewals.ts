/** Defects in the rules by which a renewal waits to share a log entry. */
import { inArea } from '../types.ts';

const RENEWALS = 'src/node/api/renewals.ts';

export const renewals = inArea('replica', [
  {
    name: 'renewal-waits-for-a-few',
    file: RENEWALS,
    about: 'A renewal waits only while many arrive.',
    find: 'peak >= MANY && ',
    replace: '',
  },
  {
    name: 'renewal-waits-for-nobody',
    file: RENEWALS,
    about: 'A command leaves when it has as many renewals as were recently pending.',
    find: ' && this.#batch.gathered + 1 < peak',
    replace: '',
  },
  {
    name: 'peak-of-renewals-stays',
    file: RENEWALS,
    about: 'A lone renewal does not wait because of an earlier crowd.',
    find: 'period === this.#peak.period + 1 ? this.#peak.current : 0',
    replace: 'this.#peak.current',
  },
  {
    name: 'old-lease-waits',
    file: RENEWALS,
    about: 'A renewal waits only if half of the TTL is left.',
    find: 'ageMs > ttlMs / 2',
    replace: 'ageMs > ttlMs',
  },
  {
    name: 'looping-renewal-waits',
    file: RENEWALS,
    about: 'A renewal waits only if its caller permits that.',
    find: 'canWait && ',
    replace: '',
  },
  {
    name: 'renewal-trusts-a-follower',
    file: RENEWALS,
    about: 'The deadline that a follower counts may be later than that of the leader.',
    find: 'this.#lessor.maxAgeMs(id, now)',
    replace: 'ttlMs - (this.#lessor.remainingMs(id, now) ?? 0)',
  },
  {
    name: 'lease-age-from-the-response',
    file: RENEWALS,
    about: 'The leader may count a TTL from the moment at which the renewal arrived.',
    find: 'this.#lessor.renewed(id, now)',
    replace: 'this.#lessor.renewed(id, env.now())',
  },
  {
    name: 'renewal-ignores-its-timeout',
    file: RENEWALS,
    about: 'A renewal waits only for a small part of its timeout.',
    find: 'maxLeaseHeldMs(ttlMs, timeoutMs)',
    replace: 'maxLeaseHeldMs(ttlMs, Infinity)',
  },
  {
    name: 'renewal-ignores-its-ttl',
    file: RENEWALS,
    about: 'A renewal waits only for a small part of its TTL.',
    find: 'maxLeaseHeldMs(ttlMs, timeoutMs)',
    replace: 'maxLeaseHeldMs(Infinity, timeoutMs)',
  },
]);
