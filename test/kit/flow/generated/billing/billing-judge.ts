/** The invariants of a billing world. Each function returns its violations. */
import { cellOfKey } from '../../../../../src/kit/cells/cell-place.ts';
import { SELLERS, type BillingRecords, type Transfer } from './billing-world.ts';

/** Time within which an owner has read the priority of a new run, and ended a commit. */
const NOTICE_MS = 100;
const END_STATES = { paid: 'finished', flaky: 'finished', rounds: 'finished', declined: 'failed', bug: 'held' };

export function violationsOf(records: BillingRecords): string[] {
  return [totals, rates, priorities, payments, problems, lists].flatMap((invariant) => invariant(records));
}

/** Returns the largest number of transfers that were under way at once in one cell. */
export function mostAtOnce({ plan, transfers }: BillingRecords): number {
  const isBeside = (a: Transfer, b: Transfer) =>
    b.at <= a.at && b.endedAt > a.at && cellOfKey(a.id, plan.cells) === cellOfKey(b.id, plan.cells);
  return Math.max(...transfers.map((a) => transfers.filter((b) => isBeside(a, b)).length));
}

function totals(records: BillingRecords): string[] {
  const most = mostAtOnce(records);
  return most > records.plan.total ? [`${most} transfers at once`] : [];
}

function rates({ plan, transfers }: BillingRecords): string[] {
  const tooMany = transfers.find(({ at }, i) => i >= plan.rate && at - transfers[i - plan.rate]!.at < 1000);
  return tooMany === undefined ? [] : [`more than ${plan.rate} transfers in the second before ${tooMany.at}`];
}

/**
 * While an urgent run waits, its instance begins only the ordinary runs that had their places
 * already, and waited for a permit.
 */
function priorities({ plan, accepted, transfers, troubles }: BillingRecords): string[] {
  const urgent = new Set(accepted.filter(({ isUrgent }) => isUrgent).map(({ id }) => id));
  const allowed = plan.rate >= 100 ? 0 : plan.total;
  return accepted.flatMap(({ id, at }) => {
    const own = transfers.find((transfer) => transfer.id === id);
    if (!urgent.has(id) || own === undefined || troubles.some(([from, to]) => from < own.at && to > at)) return [];
    const isRival = (other: Transfer) =>
      other.process === own.process &&
      cellOfKey(other.id, plan.cells) === cellOfKey(id, plan.cells) &&
      !urgent.has(other.id);
    const before = transfers.filter(
      (other) => isRival(other) && other.at > at + NOTICE_MS && other.at < own.at - NOTICE_MS,
    );
    return before.length > allowed ? [`${before.length} runs have overtaken ${id}`] : [];
  });
}

function payments({ accepted, transfers }: BillingRecords): string[] {
  const wrong = accepted.flatMap(({ id, fate }) => {
    const keys = new Set(transfers.filter((transfer) => transfer.id === id).map(({ key }) => key));
    return keys.size === (fate === 'bug' ? 0 : fate === 'rounds' ? 2 : 1) ? [] : [`${id} has ${keys.size} payments`];
  });
  const misfits = transfers.filter(({ version, currency }) => (version === 2) !== (currency === 'EUR'));
  return [...wrong, ...misfits.map(({ id, version }) => `${id} has the wrong input for version ${version}`)];
}

function problems({ accepted, alerts }: BillingRecords): string[] {
  return accepted.flatMap(({ id, fate, seller }) => {
    const state = END_STATES[fate];
    // A run may be stuck or held for a while, for example in a rolling deploy.
    const final = alerts.filter(
      (alert) => alert.id === id && (alert.state === 'failed' || alert.stop?.kind === 'mistake'),
    );
    const keys = new Set(final.map(({ key }) => key));
    const isRight =
      keys.size === Number(state !== 'finished') &&
      final.every((each) => each.state === state && each.tags['seller'] === seller);
    return isRight ? [] : [`${id} is ${state}, and has the alerts ${JSON.stringify(final)}`];
  });
}

function lists({ accepted, lists: found, keys }: BillingRecords): string[] {
  const progress = { finished: 'paid', failed: 'paying' } as Record<string, string>;
  const wrong = [...SELLERS, 'held', 'failed'].flatMap((term) => {
    const expected = accepted
      .map(({ id, seller, fate }) => ({ id, seller, state: END_STATES[fate] }))
      .filter(({ seller, state }) => term === seller || term === state)
      .map(({ id, state }) => `${id} ${state} ${progress[state]}`);
    const listed = found.get(term)!.map((run) => `${run.id} ${run.state} ${String(run.progress)}`);
    const different = new Set(listed).symmetricDifference(new Set(expected));
    return different.size === 0 && listed.length === expected.length
      ? []
      : [`the list of ${term}: ${[...different].join(', ')}`];
  });
  const count = accepted.length + accepted.filter(({ fate }) => END_STATES[fate] !== 'finished').length;
  return keys.length === count ? wrong : [...wrong, `the index has ${keys.length} keys instead of ${count}`];
}
