/** `kvorum lease grant | renew | revoke | get | list | keep` */
import { setTimeout as delay } from 'node:timers/promises';

import { showDuration } from '../../src/base/duration-text.ts';
import type { Connection, Request } from '../requests/client.ts';
import type { CommandDeclaration, CommandGroup } from '../command.ts';
import { CLIENT_OPTIONS, connectionOf, ONCE_OPTION } from '../requests/connection.ts';
import { EXIT, exitCodeOf, UsageError } from '../exit.ts';
import { HOLDING_OPTIONS } from '../hold/hold-while.ts';
import { showOwner, tableOfHolders } from '../output/lock-output.ts';
import { option, type Options } from '../parsing/options.ts';
import { printable, printAnswer, writeJson } from '../output/output.ts';
import { allPages } from '../output/pages.ts';
import { flag, leaseId } from '../parsing/parse.ts';
import { Signals } from '../process/signals.ts';

interface JsonLease {
  readonly id: string;
  readonly ttlMs: number;
  readonly remainingMs: number;
  readonly owner: unknown;
  readonly principal?: string;
  readonly keys: readonly string[];
  readonly locks: readonly string[];
}

type Granted = Pick<JsonLease, 'id' | 'ttlMs'>;

const ID: readonly [string, string] = ['<ID>', 'of the lease'];

const GRANT_OPTIONS = { ...HOLDING_OPTIONS, ...ONCE_OPTION, ...CLIENT_OPTIONS } satisfies Options;

const grant: CommandDeclaration<typeof GRANT_OPTIONS> = {
  name: 'grant',
  summary: 'create a lease',
  description:
    'Create a lease, and print its id. It expires unless it is renewed, and the keys attached to it are deleted then.',
  args: [],
  options: {
    ...GRANT_OPTIONS,
    ttl: { ...GRANT_OPTIONS.ttl, description: 'time to live without a renewal: 1s to 24h' },
    owner: {
      ...GRANT_OPTIONS.owner,
      description: 'JSON that describes the owner, shown with the lease (default: none)',
    },
  },
  examples: [
    ['kvorum lease grant --ttl 1m', ''],
    ['kvorum put workers/7 up --lease "$(kvorum lease grant)"', 'a key that is deleted after 15 seconds'],
  ],
  run: async ({ values }) => {
    const { ttl, owner, once } = values;
    const json = { ttl, ...(owner !== undefined && { owner }) };
    const request = { method: 'POST', path: '/v1/leases', json, once } as const;
    const granted = (await ask(connectionOf(values), request)) as Granted;
    await printAnswer(values, granted, `${granted.id}\n`);
    return EXIT.ok;
  },
};

const renew: CommandDeclaration<typeof CLIENT_OPTIONS> = {
  name: 'renew',
  summary: 'renew a lease',
  description: 'Renew a lease for its full time to live. Exit code 3 if it has ended.',
  args: [ID],
  options: CLIENT_OPTIONS,
  examples: [['kvorum lease renew 41', '']],
  run: async ({ args: [written = ''], values }) => {
    const renewed = await renewLease(connectionOf(values), idOf(written));
    await printAnswer(values, renewed, `lease ${renewed.id} renewed for ${showDuration(renewed.ttlMs)}\n`);
    return EXIT.ok;
  },
};

const revoke: CommandDeclaration<typeof CLIENT_OPTIONS> = {
  name: 'revoke',
  summary: 'end a lease',
  description: 'End a lease: its keys are deleted and its locks are released. Exit code 3 if it has ended already.',
  args: [ID],
  options: CLIENT_OPTIONS,
  examples: [['kvorum lease revoke 41', '']],
  run: async ({ args: [written = ''], values }) => {
    const result = await revokeLease(connectionOf(values), idOf(written));
    await printAnswer(values, result, `revoked; keys deleted: ${result.deleted}\n`);
    return EXIT.ok;
  },
};

const get: CommandDeclaration<typeof CLIENT_OPTIONS> = {
  name: 'get',
  summary: 'show a lease',
  description: 'Show a lease: its time to live, principal, owner and keys, and the locks that it holds or waits for.',
  args: [ID],
  options: CLIENT_OPTIONS,
  examples: [['kvorum lease get 41', '']],
  run: async ({ args: [written = ''], values }) => {
    const request = { method: 'GET', path: `/v1/leases/${idOf(written)}` } as const;
    const found = (await ask(connectionOf(values), request)) as JsonLease;
    const { id, ttlMs, remainingMs, owner, principal, keys, locks } = found;
    const by = principal === undefined ? '' : `, principal ${principal}`;
    const rows = [
      `lease ${id}: ${seconds(remainingMs)} of ${showDuration(ttlMs)} left${by}, owner ${showOwner(owner)}`,
      ...keys.map((key) => `key ${printable(key)}`),
      ...locks.map((name) => `lock ${printable(name)}`),
    ];
    await printAnswer(values, found, `${rows.join('\n')}\n`);
    return EXIT.ok;
  },
};

const list: CommandDeclaration<typeof CLIENT_OPTIONS> = {
  name: 'list',
  summary: 'show all leases',
  description: 'Show all leases, in the order of their ids.',
  args: [],
  options: CLIENT_OPTIONS,
  examples: [['kvorum lease list', '']],
  run: async ({ values }) => {
    const leases = await allPages<JsonLease>(connectionOf(values), '/v1/leases', 'leases');
    const shown = tableOfHolders(
      ['ID', 'TTL', 'LEFT', 'KEYS', 'LOCKS', 'PRINCIPAL', 'OWNER'],
      leases.map(({ id, ttlMs, remainingMs, keys, locks, owner, principal = '-' }) => [
        id,
        showDuration(ttlMs),
        seconds(remainingMs),
        String(keys.length),
        String(locks.length),
        principal,
        showOwner(owner),
      ]),
    );
    await printAnswer(values, { leases }, shown);
    return EXIT.ok;
  },
};

const KEEP_OPTIONS = {
  revoke: option({
    flags: '--revoke',
    description: 'revoke the lease on exit, instead of letting it expire',
    parse: flag,
    fallback: false,
    callOnly: true,
  }),
  ...CLIENT_OPTIONS,
} satisfies Options;

const keep: CommandDeclaration<typeof KEEP_OPTIONS> = {
  name: 'keep',
  summary: 'keep a lease alive until Ctrl-C',
  description:
    'Keep a lease alive until Ctrl-C, by renewing it after each third of its time to live.\n' +
    'Exit code 3 if it has ended, 5 if no node could be reached for its whole time to live.',
  args: [ID],
  options: KEEP_OPTIONS,
  examples: [['kvorum lease keep 41', '']],
  endsAtOnce: true,
  run: async ({ args: [written = ''], values }) => {
    const id = idOf(written);
    const connection = connectionOf(values);
    const json = values.output === 'json';
    const ended = new AbortController();
    const signals = new Signals();
    signals.setHandler(() => ended.abort());
    let ttlMs: number | null = null;
    let renewedAt = performance.now();
    while (!ended.signal.aborted) {
      const sentAt = performance.now();
      let pauseMs: number;
      try {
        // Ctrl-C ends the command without waiting for a renewal in flight.
        const renewed = await untilEnded(renewLease(connection, id), ended.signal);
        if (renewed === null) break;
        if (json) await writeJson(renewed);
        else if (ttlMs === null) console.error(`kvorum: keeping lease ${id} alive until Ctrl-C`);
        ({ ttlMs } = renewed);
        renewedAt = sentAt;
        pauseMs = ttlMs / 3 - (performance.now() - sentAt);
      } catch (error) {
        const mayBeThere = exitCodeOf(error) === EXIT.unavailable && ttlMs !== null;
        if (!mayBeThere || performance.now() - renewedAt > ttlMs!) throw error;
        pauseMs = Math.min(1000, ttlMs! / 10);
      }
      await delay(Math.max(0, pauseMs), undefined, { signal: ended.signal }).catch(() => undefined);
    }
    if (values.revoke) await revokeLease(connection, id);
    return EXIT.ok;
  },
};

export const lease: CommandGroup = {
  name: 'lease',
  summary: 'leases: they expire unless they are renewed',
  description: 'A lease lives as long as it is renewed. When it ends, its keys are deleted and its locks are released.',
  commands: [grant, renew, revoke, get, list, keep],
};

async function renewLease(connection: Connection, id: string): Promise<Granted> {
  const request = { method: 'POST', path: `/v1/leases/${id}/renew`, repeatable: true } as const;
  return (await ask(connection, request)) as Granted;
}

async function revokeLease(connection: Connection, id: string): Promise<{ readonly deleted: number }> {
  const request = { method: 'DELETE', path: `/v1/leases/${id}` } as const;
  return (await ask(connection, request)) as { readonly deleted: number };
}

function idOf(written: string): string {
  try {
    return leaseId(written, { base: '.' });
  } catch (error) {
    throw new UsageError(`ID: "${written}" ${(error as Error).message}`);
  }
}

/** Resolves with null if `ended` aborts first. */
async function untilEnded<T>(pending: Promise<T>, ended: AbortSignal): Promise<T | null> {
  const asked = new Promise<null>((resolve) => {
    ended.addEventListener('abort', () => resolve(null), { once: true });
  });
  return await Promise.race([pending, asked]);
}

function seconds(ms: number): string {
  return `${(ms / 1000).toFixed(1)}s`;
}

async function ask(
  connection: Connection,
  request: Omit<Request, 'body' | 'headers'> & { readonly json?: unknown },
): Promise<unknown> {
  const { callJson } = await import('../requests/client.ts');
  return await callJson(connection, request);
}
