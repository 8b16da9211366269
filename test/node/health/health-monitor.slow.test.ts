/** Findings of whole members on simulated time, against a model of what needs a person. */
import type { Registry } from 'prom-client';
import { expect, onTestFinished, test } from 'vitest';

import { hasFindings, type Finding } from '../../../src/api/findings.ts';
import { takesSnapshots } from '../../../src/api/snapshot.ts';
import { Metrics } from '../../../src/node/health/metrics-text.ts';
import { decodeVitals } from '../../../src/node/health/vitals-frames.ts';
import { FRAME, packFrame } from '../../../src/node/peers/frame-kinds.ts';
import { StateTrust } from '../../../src/node/replica/repair/state-trust.ts';
import { openMemoryStore } from '../../../src/storage/memory/memory-store.ts';
import { Random, simCluster, type SimCluster, type SimNode } from '../../../src/testing/index.ts';
import { IS_THOROUGH, TEST_SEED } from '../../support/seed.ts';
import { hostCluster } from '../hosts/host-cluster.ts';
import { SILENT } from '../trusted.ts';

const QUOTA = 100_000;

async function start(seed: number, nodes: number): Promise<SimCluster> {
  const cluster = await simCluster({ seed, nodes, store: { quotaBytes: QUOTA } });
  onTestFinished(() => cluster.close());
  return cluster;
}

function findingsAt(cluster: SimCluster, member: SimNode): Promise<readonly Finding[]> {
  return cluster.run(member.call(async (node) => (hasFindings(node) ? await node.findings() : [])));
}

/** Returns the series of `kvorum_finding` as `ALERT` or `ALERT SUBJECT`. */
async function seriesAt({ node }: SimNode): Promise<readonly string[]> {
  const text = await (node.registry as Registry).getSingleMetricAsString('kvorum_finding');
  const series = new Metrics(text).labels('kvorum_finding');
  return series.map(({ alert, subject }) => `${alert} ${subject}`.trim()).toSorted();
}

async function confirmAt(cluster: SimCluster, member: SimNode): Promise<void> {
  await cluster.run(member.call(async (node) => takesSnapshots(node) && (await node.confirmBackup())));
}

const SEEDS = (IS_THOROUGH ? [1, 2, 3] : [1]).map((at) => TEST_SEED * 3 + at);

test.each(SEEDS)(
  'each member names exactly the alerts that are due, in findings and metric (seed %i)',
  async (seed) => {
    const cluster = await start(seed, 5);
    const random = new Random(seed);
    const client = cluster.client();
    const model = { down: null as SimNode | null, members: [...cluster.nodes], hours: Infinity, bytes: 0 };
    const anyRunning = (): SimNode => random.pick(model.members.filter((member) => member !== model.down));
    const put = async (bytes: number): Promise<void> => {
      await cluster.run(client.put('state', 'x'.repeat(bytes)));
      model.bytes = bytes;
    };
    const steps: Readonly<Record<string, () => Promise<unknown>>> = {
      'a voter dies or returns': async () => {
        const { down } = model;
        model.down = down === null ? anyRunning() : null;
        if (down === null) model.down!.crash();
        else await cluster.run(down.start());
      },
      'a dead voter is removed': async () => {
        const { down } = model;
        if (down === null || model.members.length === 3) return;
        await cluster.run(anyRunning().call((node) => node.members.remove(down.name)));
        model.members = model.members.filter((member) => member !== down);
        model.down = null;
      },
      'a backup is confirmed': async () => {
        await confirmAt(cluster, anyRunning());
        model.hours = 0;
      },
      'a night passes': async () => {
        await cluster.skip('15h');
        model.hours += 15;
      },
      'history fills the quota': async () => {
        await cluster.run(client.delete('state'));
        for (let i = 0; i < 12; i++) await put(QUOTA / 10);
      },
      'values fill the quota': async () => {
        await cluster.run(client.delete('state'));
        await put(QUOTA * 0.85);
      },
    };
    const done: string[] = [];
    for (let i = 0; i < 14; i++) {
      done.push(random.pick(Object.keys(steps)));
      await steps[done.at(-1)!]!();
      await cluster.advance(done.at(-1)!.includes('dies') ? '15s' : '1s');
      const due = [
        ...(model.hours > 26 ? ['KvorumBackupTooOld'] : []),
        ...(model.bytes > QUOTA * 0.8 ? ['KvorumStoreFilling'] : []),
        ...(model.down === null ? [] : [`KvorumVoterUnreachable ${model.down.name}`]),
      ];
      for (const member of model.members.filter((each) => each !== model.down)) {
        const alerts = (await findingsAt(cluster, member)).flatMap(({ alert }) => alert ?? []).toSorted();
        const where = `${member.name} after: ${done.join(', ')}`;
        expect(alerts, where).toEqual(due.map((series) => series.split(' ')[0]));
        expect(await seriesAt(member), where).toEqual(due);
      }
    }
  },
);

test('a backup outlasts the member that got its confirmation, although nobody has looked', async () => {
  const cluster = await start(1, 3);
  await confirmAt(cluster, cluster.node('n1'));
  await cluster.advance(100);
  cluster.node('n1').crash();
  const findings = await findingsAt(cluster, cluster.node('n2'));
  expect(findings.find(({ check }) => check === 'backup')).toMatchObject({ level: 'ok' });
});

test('the problem of one member is in the findings of all, and in the metric of that member only', async () => {
  const cluster = await start(1, 3);
  await confirmAt(cluster, cluster.node('n1'));
  cluster.node('n3').disk.hold();
  await cluster.run(cluster.client().put('key', 'value'));
  await cluster.advance('20s');
  const findings = await findingsAt(cluster, cluster.node('n1'));
  expect(findings.find(({ alert }) => alert === 'KvorumSlowDisk')?.message).toMatch(/^n3: the disk has not finished/u);
  expect(await seriesAt(cluster.node('n1'))).toEqual([]);
  expect(await seriesAt(cluster.node('n3'))).toContain('KvorumSlowDisk');
});

test.each([
  ['disk', 'disk', 'its disk is slow'],
  ['starved', 'processor', 'its process gets too little processor time'],
  ['link', 'network', 'its links are slow, lose packets or are cut'],
] as const)('a sick member (%s) is named with its cause until it is cured', async (kind, cause, words) => {
  const { cluster, infect, write } = await hostCluster();
  const sick = cluster.leader!;
  const other = cluster.nodes.find((member) => member !== sick)!;
  const shown = async () => {
    const text = await (sick.node.registry as Registry).getSingleMetricAsString('kvorum_replica_sick');
    return {
      findings: (await findingsAt(cluster, other))
        .filter(({ check }) => check === 'hosts')
        .map(({ message }) => message),
      metric: new Metrics(text).max('kvorum_replica_sick', `cause="${cause}"`),
      alerts: [
        (await seriesAt(sick)).includes('KvorumMemberSick'),
        (await seriesAt(other)).includes('KvorumMemberSick'),
      ],
    };
  };
  const cure = infect(sick, kind, 0.5);
  await write(() => other, 12_000, 250);
  expect(await shown()).toEqual({ findings: [`${sick.name} is sick: ${words}`], metric: 1, alerts: [true, false] });
  cure();
  await write(() => other, 60_000, 1000);
  expect(await shown()).toEqual({ findings: [], metric: 0, alerts: [false, false] });
});

test('a member that does not answer is named, and does not keep the findings back', async () => {
  const cluster = await start(1, 3);
  const [asked, paused] = cluster.nodes.filter((member) => member !== cluster.leader) as [SimNode, SimNode];
  paused.pause();
  const findings = await findingsAt(cluster, asked);
  expect(findings.at(-1)).toMatchObject({ check: 'answers', message: `${paused.name}: not checked` });
});

test('the leader names the voters that have no link to each other', async () => {
  const cluster = await start(1, 3);
  const leader = cluster.leader!;
  const [one, other] = cluster.nodes.filter((member) => member !== leader) as [SimNode, SimNode];
  cluster.network.cut(one.address, other.address);
  await cluster.advance('40s');
  const findings = await findingsAt(cluster, leader);
  expect(findings.filter(({ check }) => check === 'voters')).toMatchObject([
    { level: 'warn', message: expect.stringContaining('not linked to enough other voters') },
  ]);
});

test('repairs count as recent for a day, also after a restart', async () => {
  let nowMs = 0;
  const { node: records } = await openMemoryStore();
  const open = () =>
    new StateTrust({ name: 'n1', logger: SILENT, records, wallTime: () => nowMs, staged: () => undefined });
  open().repaired();
  nowMs += 23 * 3_600_000;
  open().repaired();
  expect(open().recentRepairs).toBe(2);
  nowMs += 2 * 3_600_000;
  expect(open()).toMatchObject({ recentRepairs: 1, repairs: 2 });
});

test.each([[[]], [[0]], [[0, Number.NaN]], [[1, 5, 5, 5]], [[2, 5]]])('the frame %j is refused', (body) => {
  expect(() => decodeVitals(Buffer.concat(packFrame(FRAME.vitals, body)))).toThrow('malformed vitals frame');
});
