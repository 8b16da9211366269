/**
 * The damage drill: three members work under load, and the files of one after the other are
 * damaged. Each must repair itself, and the clients must notice nothing.
 */
import { readdirSync } from 'node:fs';
import path from 'node:path';

import type { DiskCheckReport } from '../../../src/api/disk-check.ts';
import { connect } from '../../../src/client/index.ts';
import { messageOf } from '../../../src/errors.ts';
import { until } from '../../../src/lab/until.ts';
import { Authority } from '../../support/authority.ts';
import { CheckedLoad } from './checked-load.ts';
import { Site, type Machine } from './site.ts';
import { STATE_DAMAGE, type StateDamage } from './state-damage.ts';

/** Longest time from the finding of damage until the member is healthy. */
const REPAIR_LIMIT_MS = 60_000;
/** Ends a wait without an end. A slower repair than the limit is still measured. */
const GIVE_UP_MS = 5 * REPAIR_LIMIT_MS;
const REPAIRS = 'kvorum_replica_repairs_total';

export interface DamageCase {
  readonly name: string;
  readonly damage: StateDamage;
  readonly role: 'leader' | 'follower';
  /** `killed`: the member runs, and gets SIGKILL while it receives its repair. */
  readonly when: 'running' | 'stopped' | 'killed';
}

function caseOf(damage: StateDamage, role: DamageCase['role'], when: DamageCase['when']): DamageCase {
  return { name: `${damage}/${role}/${when}`, damage, role, when };
}

export const CASES: readonly DamageCase[] = [
  ...(['flip-table', 'flip-values', 'delete-table', 'delete-values'] as const).flatMap((damage) =>
    (['leader', 'follower'] as const).flatMap((role) => [
      caseOf(damage, role, 'running'),
      caseOf(damage, role, 'stopped'),
    ]),
  ),
  caseOf('delete-db', 'follower', 'running'),
  caseOf('delete-db', 'leader', 'stopped'),
  caseOf('flip-values', 'leader', 'killed'),
];

/** Returns the cases whose names contain one of the texts; all cases without a text. */
export function chooseCases(texts: readonly string[]): readonly DamageCase[] {
  const unknown = texts.find((text) => !CASES.some(({ name }) => name.includes(text)));
  if (unknown !== undefined) throw new RangeError(`--case: no case has "${unknown}" in its name`);
  return CASES.filter(({ name }) => texts.length === 0 || texts.some((text) => name.includes(text)));
}

interface Repair {
  readonly foundBy: 'start' | 'read' | 'check';
  /** Time from the mark in the log of the member until it is ready and trusted. */
  readonly repairMs: number;
}

export interface CaseResult {
  readonly name: string;
  /** Null if the case could not end. The drill ends then. */
  readonly repair: Repair | null;
  readonly calls: number;
  readonly slowestMs: number;
  readonly problems: readonly string[];
}

export interface DrillOptions {
  readonly cases: readonly DamageCase[];
  readonly keys: number;
  /** Empty directory for logs and data. The caller removes it. */
  readonly directory: string;
  readonly finished: (result: CaseResult) => void;
}

/** Returns all problems. */
export async function runDrill({ cases, keys, directory, finished }: DrillOptions): Promise<readonly string[]> {
  const site = new Site(directory, new Authority(directory).trust());
  const problems: string[] = [];
  let load: CheckedLoad | null = null;
  try {
    await site.form(['n1', 'n2', 'n3'], null);
    load = new CheckedLoad(site, keys);
    await load.fill();
    // A start turns LevelDB's write-ahead file into a table, however few keys there are.
    for (const machine of site.machines) {
      await machine.stop();
      await machine.start();
    }
    await load.start();
    for (const each of cases) {
      const failures: string[] = [];
      const repair = await runCase(site, load, each, each === cases.at(-1)).catch((error: unknown) => {
        failures.push(messageOf(error));
        return null;
      });
      if (repair !== null && repair.repairMs > REPAIR_LIMIT_MS) failures.push('the repair took more than a minute');
      const figures = load.take();
      const result = { ...figures, name: each.name, repair, problems: [...failures, ...figures.problems] };
      finished(result);
      problems.push(...result.problems.map((problem) => `${each.name}: ${problem}`));
      if (repair === null) break;
    }
  } finally {
    await load?.stop();
    await site.close();
  }
  return [...problems, ...site.brokenPromises()];
}

/** Deep checks are slow on purpose, so only the last case has them on all members. */
async function runCase(site: Site, load: CheckedLoad, each: DamageCase, isLast: boolean): Promise<Repair> {
  const leader = await until(async () => await leaderOf(site), { what: 'a member leads' });
  const { machines } = site;
  const victim = each.role === 'leader' ? leader : machines[(machines.indexOf(leader) + 1) % machines.length]!;
  const intact = machines.filter((machine) => machine !== victim);
  const marksBefore = intact.map((machine) => marksOf(machine).length);
  // The intact members check their files while they take over, and while one of them donates.
  const [repair] = await Promise.all([
    damageAndWait(site, load, victim, each),
    ...(isLast ? intact : []).map(async (machine) => await expectIntact(site, machine)),
  ]);
  await Promise.all([readAll(site, load, victim), isLast && expectIntact(site, victim)]);
  const alarmed = intact.find((machine, at) => marksOf(machine).length !== marksBefore[at]);
  if (alarmed !== undefined) throw new Error(`${alarmed.name} is intact, but was marked\n${alarmed.process.logTail()}`);
  return repair;
}

async function damageAndWait(site: Site, load: CheckedLoad, victim: Machine, each: DamageCase): Promise<Repair> {
  const { damage, when } = each;
  const [marks, repairs] = [marksOf(victim).length, await site.metric(victim, REPAIRS)];
  const isMarked = (): boolean => marksOf(victim).length > marks;
  const waiting = { timeoutMs: GIVE_UP_MS, explain: () => victim.process.logTail() };
  let foundBy: Repair['foundBy'] = 'start';
  const find = async (): Promise<void> => {
    // A deleted file stays readable while it is open, and a cache may hide a flipped bit.
    if (!isMarked() && damage.startsWith('flip')) {
      foundBy = 'read';
      await readAll(site, load, victim);
    }
    if (isMarked()) return;
    foundBy = 'check';
    const found = await deepCheck(site, victim).catch((error: unknown) => {
      // A repair, or the kill during it, may end the check.
      if (!isMarked()) throw error;
    });
    if (!isMarked()) throw new Error(`the deep check has not marked ${victim.name}: ${JSON.stringify(found)}`);
  };
  const heal = async (): Promise<number> => {
    if (when === 'killed') await killInRepair(victim);
    const isHealthy = async (): Promise<boolean> =>
      isMarked() &&
      (await site.metric(victim, REPAIRS)) > repairs &&
      (await site.metric(victim, 'kvorum_replica_untrusted')) === 0 &&
      (await isReady(victim));
    await until(isHealthy, { ...waiting, what: `${victim.name} is healthy`, pollMs: 100 });
    return Date.now();
  };
  if (when === 'stopped') await victim.stop();
  await STATE_DAMAGE[damage](victim.dataDir);
  if (when === 'stopped') await victim.start();
  else foundBy = 'read';
  const [healthyAtMs] = await Promise.all([heal(), find()]);
  return { foundBy, repairMs: healthyAtMs - marksOf(victim)[marks]! };
}

async function killInRepair(victim: Machine): Promise<void> {
  const hasSpare = (): boolean =>
    readdirSync(path.join(victim.dataDir, 'db')).some((name) => name.startsWith('repair-'));
  await until(hasSpare, { what: `${victim.name} receives a repair`, timeoutMs: GIVE_UP_MS, pollMs: 2 });
  await victim.process.kill('SIGKILL');
  if (!hasSpare()) throw new Error('the repair had ended before the kill: use more keys');
  await victim.start();
}

/** Returns the times at which the log of the member reports a mark. */
function marksOf({ process }: Machine): number[] {
  const lines = process.logs().split('\n').slice(0, -1);
  return lines
    .filter((line) => line.includes('the state was marked as'))
    .map((line) => new Date((JSON.parse(line) as { time: string | number }).time).getTime());
}

async function leaderOf(site: Site): Promise<Machine | null> {
  const response = await request(site, site.machines[0]!, '/v1/cluster');
  const { leader } = (await response.json()) as { leader: string | null };
  return site.machines.find(({ name }) => name === leader) ?? null;
}

async function isReady({ http }: Machine): Promise<boolean> {
  return (await (await fetch(`${http}/readyz`)).text()) === 'ok\n';
}

/** Reads all keys at this member alone. If it finds damage, the reads wait for its repair. */
async function readAll(site: Site, load: CheckedLoad, { http }: Machine): Promise<void> {
  await using client = connect(http, { token: site.token, discover: false, timeout: GIVE_UP_MS });
  await load.verify(client);
}

async function expectIntact(site: Site, machine: Machine): Promise<void> {
  const damage = await deepCheck(site, machine);
  if (damage.length > 0) throw new Error(`the deep check of ${machine.name} raised a false alarm: ${damage[0]}`);
}

/** Runs the check of `kvorum doctor --deep` at one member, and returns its findings. */
async function deepCheck(site: Site, machine: Machine): Promise<readonly string[]> {
  const lines = (await (await request(site, machine, '/v1/disk-check')).text()).trimEnd().split('\n');
  const { damage, done } = JSON.parse(lines.at(-1)!) as DiskCheckReport;
  if (!done) throw new Error(`${machine.name} ended its deep check early`);
  return damage;
}

async function request(site: Site, { name, http }: Machine, route: string): Promise<Response> {
  const response = await fetch(http + route, { headers: { authorization: `Bearer ${site.token}` } });
  if (!response.ok) throw new Error(`${name} answered ${route} with ${response.status}: ${await response.text()}`);
  return response;
}
