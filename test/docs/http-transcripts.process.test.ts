import { expect, test } from 'vitest';

import { until } from '../integration/until.ts';
import { needs, program } from '../support/needs.ts';
import { ADVICE, Terminal, type Stage } from './transcripts.ts';

/** Measurements and positions in the log, which a node may not know yet, and versions. */
const FIGURES = /(?<=":)(?:null|[\d.e-]+)|(?<="version":")[^"]+/gu;
/** The order of the nodes in the DHT depends on their random keys. */
const SEARCH = /(?<=":)[\d.]+|\bn\d\b|:72\d\d/gu;

function stagesOf({ cluster }: Terminal): Stage[] {
  const node = cluster.first;
  const { shards } = node;
  const leaseOf = async (name: string): Promise<string> =>
    (await shards.get('orders')).instances.find((instance) => instance.name === name)!.lease;
  return [
    { command: /^curl -i /u, varies: /(?<=X-Raft-Term: )\d+/gu },
    { command: /\/v1\/leases\/\d+$/u, varies: /(?<="remainingMs":)\d+/gu },
    {
      command: /sort=waiting/u,
      before: async () => {
        await node.locks.acquire('invoice', { ttlMs: 600_000, owner: 'billing-1' });
        const { id } = await node.leases.grant({ ttlMs: 600_000 });
        const queued = node.locks.acquire('invoice', { lease: id, owner: 'billing-2', keepPlace: true, waitMs: 1 });
        await expect(queued).rejects.toMatchObject({ code: 'ERR_LOCK_HELD' });
      },
      awaits: /"waiting":1/u,
    },
    { command: /\/orders\/owner/u, awaits: /"instance":"shop-1"/u },
    {
      command: /\/orders\/load/u,
      before: async () => {
        await shards.sync('orders', { lease: await leaseOf('shop-1'), seenVersion: 0, loads: { 0: 12.5, 7: 3 } });
      },
      awaits: /12\.5/u,
    },
    {
      command: /\/orders\/history/u,
      before: async () => {
        await shards.join('orders', { name: 'shop-2', ttlMs: 600_000 });
        await shards.leave('orders', await leaseOf('shop-1'), { abandon: true });
      },
      awaits: /shop-1/u,
    },
    { command: /\/v1\/cluster$/u, varies: FIGURES, awaits: /^(?!.*"incarnation":null)/u },
    { command: /\/v1\/cluster\/members$/u, varies: FIGURES, awaits: /^(?!.*"incarnation":null)/u },
    { command: /\/v1\/stats/u, varies: FIGURES, awaits: /(?:"now":\{.*){3}/u },
    { command: /\/v1\/events/u, varies: /\d+|null/gu, awaits: /"subject":"n2"/u },
    {
      command: /"peerId"/u,
      before: async (command) => {
        const { name } = await cluster.add('learner');
        const { peerId } = node.cluster().members.find((member) => member.name === name)!;
        return command.replace(/12D3KooW\w+/u, peerId);
      },
    },
    {
      command: /PUT .*\/v1\/dht\//u,
      before: async () => {
        await until(() => node.cluster().members.length === 3, { what: 'n1 knows that n4 is removed' });
      },
      varies: SEARCH,
      awaits: /"stored":3/u,
    },
    { command: /\/v1\/dht\//u, varies: SEARCH, awaits: /"hello"/u },
    { command: /\/readyz/u, varies: /\d+ of \d+/gu, awaits: /passed/u },
  ];
}

test(
  'real nodes give the answers of docs/http-api.md',
  { ...needs('posix', program('curl')), timeout: 240_000 },
  async () => {
    const terminal = await Terminal.open();
    expect(await terminal.follow('docs/http-api.md', stagesOf(terminal)), ADVICE).toEqual([]);
  },
);
