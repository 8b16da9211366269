/** Steps that replace a member, save snapshots and restore one. */
import path from 'node:path';

import type { Client, Entry } from '../../../src/client/index.ts';
import { until } from '../../../src/lab/until.ts';
import type { Machine } from './site.ts';
import type { Step, Week } from './week.ts';

const REMOVED_TIMEOUT_MS = 30_000;
const PAGE = 500;

interface Saved {
  readonly revision: number;
}

export const snapshot: Step = {
  name: 'snapshot',
  about: 'a snapshot is saved and verified',
  needs: [],
  run: async (week) => void (await save(week, 'early.kvorum')),
};

export const replace: Step = {
  name: 'replace',
  about: 'a new node takes the place of a member',
  needs: [],
  run: async (week) => {
    const { site } = week;
    const [leaving, ...staying] = site.machines;
    const [joining] = await site.prepare(['n4']);
    if (leaving === undefined || joining === undefined) throw new Error('unreachable: there are machines');
    joining.joins(staying, leaving.name);
    await joining.start();
    const what = `${leaving.name} is removed and stops`;
    await until(() => !leaving.process.alive, { timeoutMs: REMOVED_TIMEOUT_MS, what });
    if (!leaving.process.logs().includes('ERR_MEMBER_REMOVED')) throw new Error(leaving.process.logTail());
    site.machines = [...staying, joining];
    const { members } = JSON.parse(await site.command('member', 'list', '-o', 'json')) as {
      readonly members: readonly { readonly name: string; readonly role: string }[];
    };
    const voters = members.filter(({ role }) => role === 'voter').map(({ name }) => name);
    const expected = site.machines.map(({ name }) => name);
    if (voters.toSorted().join() !== expected.toSorted().join()) throw new Error(`the voters are ${voters.join()}`);
    // The services work on with the address of the removed node, until they are deployed again.
    await week.operationsMore(100);
    await week.deploy();
  },
};

export const restore: Step = {
  name: 'restore',
  about: 'a snapshot is restored into a second cluster, which must have the same state',
  needs: [],
  run: async (week) => {
    const { site, load } = week;
    const endpoints = site.machines.map(({ http }) => http);
    const names = load.counters();
    const before = await week.asOperator(endpoints, async (client) => await sums(client, names));
    const { revision } = await save(week, 'late.kvorum');
    const after = await week.asOperator(endpoints, async (client) => await sums(client, names));
    const expected = await week.asOperator(endpoints, async (client) => await entriesOf(client, revision));

    const machines = await site.prepare(['r1', 'r2', 'r3']);
    const [first, ...others] = machines as [Machine, ...Machine[]];
    const file = path.join(site.directory, 'late.kvorum');
    const target = ['--name', first.name, '--data-dir', first.dataDir, '--listen', first.peer];
    await site.command('snapshot', 'restore', file, ...target);
    first.continues();
    await first.start();
    for (const machine of others) {
      machine.joins([first]);
      await machine.start();
    }
    for (const { name, http } of machines) {
      const [entries, counters] = await week.asOperator([http], async (client) => {
        return [await entriesOf(client), await sums(client, names)] as const;
      });
      compare(name, expected, entries);
      // The load adds while the snapshot is saved.
      const wrong = names.findIndex((_, at) => counters[at]! < before[at]! || counters[at]! > after[at]!);
      if (wrong >= 0) {
        throw new Error(`${name}: ${names[wrong]} is ${counters[wrong]}, not ${before[wrong]} to ${after[wrong]}`);
      }
    }
    await keepsTokens(week, first);
    await Promise.all(machines.map(async (machine) => await machine.stop()));
  },
};

/** The new cluster accepts the access tokens of the old one, and its own. */
async function keepsTokens({ site, accessTokens }: Week, machine: Machine): Promise<void> {
  for (const [name, old] of accessTokens) {
    const token = (await site.commandAt([machine], 'access', 'token', name)).trim();
    const statuses = [await site.statusWith(machine, old), await site.statusWith(machine, token)];
    if (statuses.join() !== '200,200') {
      throw new Error(`the old and the new token of ${name} are answered with ${statuses.join(' and ')}`);
    }
  }
}

async function save({ site }: Week, name: string): Promise<Saved> {
  const file = path.join(site.directory, name);
  const saved = JSON.parse(await site.command('snapshot', 'save', file, '-o', 'json')) as Saved;
  const verified = JSON.parse(await site.command('snapshot', 'verify', file, '-o', 'json')) as Saved;
  if (saved.revision !== verified.revision) throw new Error(`saved ${saved.revision}, verified ${verified.revision}`);
  return saved;
}

async function sums(client: Client, names: readonly string[]): Promise<number[]> {
  return await Promise.all(names.map(async (name) => await client.counter(name).get()));
}

/** All keys, at a revision or now. */
async function entriesOf(client: Client, revision?: number): Promise<Entry[]> {
  const found: Entry[] = [];
  let cursor: string | undefined;
  do {
    const page = await client.list({ limit: PAGE, ...(cursor === undefined ? { revision } : { cursor }) });
    found.push(...page.entries);
    cursor = page.nextCursor ?? undefined;
  } while (cursor !== undefined);
  return found;
}

function compare(name: string, expected: readonly Entry[], found: readonly Entry[]): void {
  const shown = (entry: Entry | undefined): string => JSON.stringify(entry) ?? 'missing';
  if (expected.length === 0) throw new Error('there is nothing to compare');
  for (let at = 0; at < Math.max(expected.length, found.length); at++) {
    if (shown(expected[at]) !== shown(found[at])) {
      throw new Error(`${name} differs: ${shown(found[at])} instead of ${shown(expected[at])}`);
    }
  }
}
