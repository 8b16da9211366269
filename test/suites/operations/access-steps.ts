/** Steps that introduce an access policy and revoke a token. */
import { writeFileSync } from 'node:fs';
import path from 'node:path';
import { setTimeout as delay } from 'node:timers/promises';

import type { AccessAnswer } from '../../../src/api/access.ts';
import { callNode } from '../jepsen/http-client.ts';
import type { Machine } from './site.ts';
import type { Step, Week } from './week.ts';

const CALL_DEADLINE_MS = 4000;
/** Refused calls of each writer after the revocation. */
const CALLS = 20;
const PAUSE_MS = 10;

interface NewToken {
  readonly id: string;
  readonly token: string;
}

type Rules = Readonly<Record<string, Readonly<Record<string, readonly string[]>>>>;

const INCOMPLETE: Rules = { orders: { write: ['keys/'] }, billing: { write: ['keys/'] } };
const COMPLETE: Rules = {
  orders: { write: ['keys/', 'totals/'] },
  billing: { write: ['keys/', 'totals/'] },
  intern: { write: ['intern/'] },
};

export const observe: Step = {
  name: 'observe',
  about: 'an access policy that only counts refusals, until it has none',
  needs: [],
  run: async (week) => {
    const { accessTokens } = week;
    await apply(week, { enforce: false, principals: INCOMPLETE });
    for (const name of ['orders', 'billing']) accessTokens.set(name, await newToken(week, name));
    await week.deploy();
    await week.operationsMore(100);
    const missing = await refusals(week);
    for (const name of ['orders', 'billing']) {
      const expected = new RegExp(`^${name} may not write totals/.*Add "write": \\["totals/`);
      if (![...missing.keys()].some((reason) => expected.test(reason))) {
        throw new Error(`the totals of ${name} are not among the refusals: ${[...missing.keys()].join('; ')}`);
      }
    }
    await apply(week, { enforce: false, principals: COMPLETE });
    const before = await refusals(week);
    await week.operationsMore(200);
    for (const [reason, count] of await refusals(week)) {
      if (count > (before.get(reason) ?? 0)) throw new Error(`the complete policy would refuse: ${reason}`);
    }
  },
};

export const enforce: Step = {
  name: 'enforce',
  about: 'the same policy enforced',
  needs: ['observe'],
  run: async (week) => {
    await apply(week, { enforce: true, principals: COMPLETE });
    const token = week.accessTokens.get('orders') ?? '';
    for (const machine of week.site.machines) {
      const status = await put(machine, 'other/1', token);
      if (status !== 403) throw new Error(`${machine.name}: orders writes other/1 with status ${status}`);
    }
    await week.operationsMore(100);
  },
};

export const revoke: Step = {
  name: 'revoke',
  about: 'a token is revoked while it writes at every node',
  needs: ['enforce'],
  run: async (week) => {
    const { site } = week;
    const { id, token } = JSON.parse(await site.command('access', 'token', 'intern', '-o', 'json')) as NewToken;
    let [written, isRevoked, isOver] = [0, false, false];
    const write = async (machine: Machine, key: string): Promise<void> => {
      for (let refused = 0; refused < CALLS && !isOver;) {
        const isLate = isRevoked;
        const status = await put(machine, key, token);
        if (status === 200 && isLate) throw new Error(`${machine.name} wrote ${key} with a revoked token`);
        if (status !== 200 && status !== 403) throw new Error(`${machine.name}: ${key} was answered with ${status}`);
        if (status === 200) written++;
        if (isLate) refused++;
        await delay(PAUSE_MS);
      }
    };
    const writers = Promise.all(
      site.machines.flatMap((machine) =>
        ['a', 'b'].map(async (letter) => await write(machine, `intern/${machine.name}/${letter}`)),
      ),
    );
    writers.catch(() => undefined);
    try {
      await week.operationsMore(100);
      if (written === 0) throw new Error('nothing was written with the token');
      await site.command('access', 'revoke', id);
      isRevoked = true;
      await writers;
    } finally {
      isOver = true;
    }
    const { revision } = JSON.parse(await site.command('access', 'show', '-o', 'json')) as AccessAnswer;
    // Writes that were under way count too: none is later than the revocation.
    const { entries } = await week.asOperator([site.machines[0]!.http], async (client) => {
      return await client.list({ prefix: 'intern/' });
    });
    const late = entries.find(({ modRevision }) => modRevision > revision);
    if (late !== undefined) throw new Error(`${late.key} was written at ${late.modRevision}, revoked at ${revision}`);
  },
};

async function apply(week: Week, policy: { readonly enforce: boolean; readonly principals: Rules }): Promise<void> {
  const file = path.join(week.site.directory, 'access.json');
  writeFileSync(file, JSON.stringify(policy));
  await week.site.command('access', 'apply', file);
}

/** Access token for a principal of the policy. */
export async function newToken({ site }: Week, name: string): Promise<string> {
  return (await site.command('access', 'token', name)).trim();
}

/** Reasons with their counts. Each node counts the calls that it has received. */
async function refusals({ site }: Week): Promise<Map<string, number>> {
  const found = new Map<string, number>();
  const answers = await Promise.all(
    site.machines.map(async (machine) => await site.commandAt([machine], 'access', 'show', '-o', 'json')),
  );
  for (const { reason, count } of answers.flatMap((text) => (JSON.parse(text) as AccessAnswer).refusals)) {
    found.set(reason, (found.get(reason) ?? 0) + count);
  }
  return found;
}

async function put({ name, http }: Machine, key: string, token: string): Promise<number> {
  const headers = { authorization: `Bearer ${token}`, 'content-type': 'text/plain' };
  const call = { method: 'PUT', path: `/v1/kv/${key}`, headers, body: 'x', deadlineMs: CALL_DEADLINE_MS } as const;
  const answer = await callNode(http, call);
  if (answer.type !== 'answer') throw new Error(`${name}: ${answer.error}`);
  return answer.status;
}
