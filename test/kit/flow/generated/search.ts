/**
 * `npm run flows`: plays generated flows, edits and faults, and compares each run with a model.
 *
 *     npm run flows -- --cases 20000          # --world 500: in smaller worlds
 *     npm run flows -- --seed 7 --case 41     # one world again, with the reports of one case
 *     npm run flows -- --release cbb9dec      # from that release to this code, and back
 *     npm run flows -- --kit cbb9dec          # the cases find the faults of that release
 *     npm run flows -- --payments             # only the worlds of payments, with any other option
 *     npm run flows -- --races                # only the worlds of races
 *     npm run flows -- --races --case 41      # the calls of one case; --alone: without the others
 *
 * Exits with 1 if a case is wrong.
 */
import { parseArgs } from 'node:util';

import { releasedVersion } from '../../../support/processes/released-version.ts';
import { planWorld } from './cases.ts';
import { playLoops } from './loop-world.ts';
import { PaymentSearch } from './payments/payment-search.ts';
import { RaceSearch } from './races/race-search.ts';
import { releasedKit } from './released-kit.ts';
import { playWorld } from './world.ts';

/** Cases that share a cluster, and with it the cost of its processes and its idle time. */
const WORLD_CASES = 2500;
/** A search with fewer cases also plays fewer rounds of payouts. */
const FEW_CASES = 60;
const SHOWN_FAULTS = 8;
/** Unless it is played alone, a world of races or payments has this share of the cases. */
const SHARE = 0.25;

const { values } = parseArgs({
  options: {
    cases: { type: 'string', default: String(WORLD_CASES) },
    world: { type: 'string', default: String(WORLD_CASES) },
    seed: { type: 'string', default: '1' },
    case: { type: 'string' },
    release: { type: 'string' },
    kit: { type: 'string' },
    payments: { type: 'boolean', default: false },
    races: { type: 'boolean', default: false },
    alone: { type: 'boolean', default: false },
    bail: { type: 'boolean', default: false },
  },
});
const [total, size, first] = [values.cases, values.world, values.seed].map(Number) as [number, number, number];
if (![total, size, first].every((each) => Number.isSafeInteger(each) && each > 0)) {
  throw new Error('--cases, --world and --seed must be whole numbers from 1 on');
}
if (values.release !== undefined && values.kit !== undefined) throw new Error('give --release or --kit, not both');
if (values.alone && !(values.races && values.case !== undefined)) throw new Error('--alone needs --races and --case');
if (values.payments && values.races) throw new Error('give --payments or --races, not both');
const commit = values.release ?? values.kit;
const released = commit === undefined ? undefined : releasedVersion(commit);
try {
  const loaded = released && (await releasedKit(released));
  const [oldKit, judgedKit] = values.kit === undefined ? [loaded, undefined] : [undefined, loaded];
  const shown = values.case === undefined ? null : `case ${values.case}`;
  const log = (line: string): void =>
    void ((line.startsWith('hour') || new RegExp(`^${shown}\\b`, 'u').test(line)) && console.log(line));
  const sums = { cases: 0, wrong: 0, held: 0, reads: 0, writes: 0 };
  const races = new RaceSearch({
    judgedKit,
    releasedKit: oldKit,
    shownCase: values.case,
    isAlone: values.alone,
  });
  const payments = new PaymentSearch({ judgedKit, releasedKit: oldKit, shownCase: values.case });
  const hasPrograms = !values.races && !values.payments;
  const hasRaces = values.races || (hasPrograms && shown === null);
  const hasPayments = values.payments || (hasPrograms && shown === null);
  const wrongCases = (): number => sums.wrong + races.wrong + payments.wrong;
  for (let seed = first, left = total; left > 0 && !(values.bail && wrongCases() > 0); seed++, left -= size) {
    const count = Math.min(size, left);
    if (hasRaces) await races.play(seed, values.races ? count : Math.ceil(count * SHARE));
    if (hasPayments) await payments.play(seed, values.payments ? count : Math.ceil(count * SHARE));
    if (!hasPrograms) continue;
    const plan = planWorld(seed, count, oldKit !== undefined);
    const { faults, held, costs } = await playWorld(plan, { oldKit, judgedKit, log: shown === null ? undefined : log });
    // An unchanged flow of a release must not even be held for a while.
    const wrong = plan.cases.filter(({ id }) => faults.has(id) || (oldKit !== undefined && held.has(id)));
    const cells = `cells: ${plan.cells.join(' → ')}${plan.failingCell === null ? '' : `, cell ${plan.failingCell} fails`}`;
    const hours = plan.events.map((event, hour) =>
      [event, plan.databaseEvents[hour] ?? []].flat().join(' + database '),
    );
    const world = `${cells}; keepRuns: ${plan.keepRuns ?? 'default'}; ${hours.join(', ')}${plan.hasDaysOff ? ', days off' : ''}`;
    console.log(`seed ${seed}: ${wrong.length} of ${plan.cases.length} wrong (${world})`);
    for (const { id, edit } of wrong.slice(0, judgedKit === undefined ? SHOWN_FAULTS : Infinity)) {
      console.log(
        `  ${id}, edit: ${edit.name}${edit.isDeclared ? '' : ', undeclared'}: ${faults.get(id)?.join('; ') ?? 'held'}`,
      );
    }
    if (shown !== null) console.log(JSON.stringify(plan.cases.find(({ flow }) => flow === shown)));
    if (shown === null && judgedKit === undefined) {
      const loops = await playLoops(seed, {
        oldKit,
        ...(total < FEW_CASES && { rounds: 8 }),
      });
      for (const fault of loops.faults.slice(0, SHOWN_FAULTS)) console.log(`  oneAtATime: ${fault}`);
      sums.wrong += loops.faults.length;
    }
    sums.cases += plan.cases.length;
    sums.wrong += wrong.length;
    sums.held += held.size;
    sums.reads += costs.reads;
    sums.writes += costs.writes;
  }
  const { user, system } = process.cpuUsage();
  const each = (sum: number): number => Math.round(sum / sums.cases);
  if (hasRaces) console.log(races.summary);
  if (hasPayments) console.log(payments.summary);
  if (hasPrograms)
    console.log(
      `${sums.cases} cases: ${sums.wrong} wrong, ${sums.held} held for a while; ` +
        `a case takes ${each(sums.reads)} reads, ${each(sums.writes)} commits and ${each((user + system) / 1000)} ms of CPU time`,
    );
  process.exitCode = wrongCases() === 0 ? 0 : 1;
} finally {
  released?.remove();
}
