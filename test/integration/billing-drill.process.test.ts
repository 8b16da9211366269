/**
 * The nightly payout of examples/billing, with three members, three workers and PostgreSQL. Two
 * workers and the leader are killed, and a rolling deploy changes the shape of the input. The mock
 * bank judges the money and the limits.
 *
 * The test prints how soon the rate is full again after each takeover. On an idle machine,
 * KVORUM_TEST_TIMES=1 also demands that this takes at most a second.
 */
import type { ChildProcess } from 'node:child_process';
import { once } from 'node:events';
import path from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import pg from 'pg';
import { expect, onTestFinished, test } from 'vitest';

import { nightly, payout } from '../../examples/billing/billing.ts';
import { listen } from '../../examples/billing/listen.ts';
import { Bank, Office } from '../../examples/billing/mocks.ts';
import { connect } from '../../src/client/index.ts';
import { postgres, service } from '../../src/kit/index.ts';
import { ServiceKeys } from '../../src/kit/keys.ts';
import { until } from '../../src/lab/until.ts';
import { needs } from '../support/needs.ts';
import { spawnBound } from '../support/processes/bound-child.ts';
import { Cluster } from '../support/processes/node-cluster.ts';
import { PostgresServer } from '../support/processes/postgres.ts';
import { report } from '../support/processes/report.ts';
import { machineNow } from './billing/machine-clock.ts';

const V1 = path.join(import.meta.dirname, '../../examples/billing/worker.ts');
const V2 = path.join(import.meta.dirname, 'billing/worker-v2.ts');
const STAMPS = new URL('billing/stamped-fetch.ts', import.meta.url).href;

const NIGHT = '2020-01-01';
const SELLERS = 2000;
const CLOSED = ['seller-7', 'seller-555', 'seller-1200', 'seller-1999'];
const [TOTAL, LIMIT] = [20, 50];
/** The manual promises about 95 % of a rate limit. */
const FULL_RATE = 0.9 * LIMIT;
/** With this latency, the 14 places of two workers allow only 42 requests in a second. */
const LATENCY_MS = 340;
/** Latency while the payout is ahead of the faults, because processes start slowly. */
const BRAKE_MS = 3000;
const WAIT = { timeoutMs: 180_000 };

test(
  'a payout survives kills and a deploy, within its limits',
  { ...needs('postgres'), timeout: 600_000 },
  async () => {
    const [cluster, database] = await Promise.all([Cluster.start(), PostgresServer.start()]);
    onTestFinished(database.stop);
    const endpoints = cluster.nodes.map(({ url }) => url);

    const [bank, office] = [new Bank({ now: machineNow, sleep }), new Office(SELLERS)];
    for (const seller of CLOSED) bank.refused.add(seller);
    /** Parallel to `bank.arrivals`. */
    const notBefore: number[] = [];
    let brakeAt = 0;
    const bankServer = await listen((request) => {
      notBefore.push(Number(request.headers.get('not-before') ?? NaN));
      bank.latencyMs = bank.transfers.length < brakeAt ? LATENCY_MS : BRAKE_MS;
      return bank.handle(request);
    });
    const officeServer = await listen(office.handle);
    for (const server of [bankServer, officeServer]) onTestFinished(() => server.close());

    const startWorker = async (file: string, variables = {}): Promise<ChildProcess> => {
      const urls = { BANK_URL: bankServer.url, OFFICE_URL: officeServer.url, DATABASE_URL: database.url };
      const env = { ...process.env, ...urls, ...variables, KVORUM_ENDPOINTS: endpoints.join() };
      const child = spawnBound([process.execPath, '--import', STAMPS, file], {
        env,
        stdio: ['ignore', 'pipe', 'inherit'],
        // Linux divides the CPU between sessions, so a worker gets its own, as a member does.
        detached: true,
      });
      onTestFinished(() => stop(child, 'SIGKILL'));
      await Promise.race([once(child.stdout!, 'data'), once(child, 'exit')]);
      expect(child.exitCode).toBeNull();
      return child;
    };
    const workers = await Promise.all([V1, V1, V1].map((file) => startWorker(file)));

    const client = connect(endpoints);
    const pool = new pg.Pool({ connectionString: database.url });
    const web = service('billing', { cluster: client, db: postgres(pool) });
    await web.start({ producer: true });
    onTestFinished(async () => {
      await web.close();
      await Promise.all([client.close(), pool.end()]);
    });

    /** The key of a worker's places is deleted in the commit that frees its shards. */
    const holders = async (): Promise<string[]> =>
      (await client.keys({ prefix: new ServiceKeys('billing').places('payout') })).entries.map(({ key }) => key);
    const killWorker = async (): Promise<void> => {
      const before = await until(async () => ((await holders()).length === 3 ? await holders() : null), {
        what: 'places for three workers',
        ...WAIT,
      });
      await stop(workers.shift()!, 'SIGKILL');
      await until(async () => (await holders()).filter((key) => before.includes(key)).length < 3, {
        what: 'the takeover',
        ...WAIT,
      });
    };
    const recoveries: { what: string; killedAt: number; takenOverAt: number }[] = [];
    /** `kill` resolves at the takeover. The next 3 s are measured, so no process starts in them. */
    const fault = async (what: string, after: number, kill: () => Promise<unknown>): Promise<void> => {
      brakeAt = Math.max(after, bank.transfers.length) + 450;
      await until(() => bank.transfers.length >= after, { what: `${after} transfers`, ...WAIT });
      const killedAt = machineNow();
      await kill();
      recoveries.push({ what, killedAt, takenOverAt: machineNow() });
      await sleep(3000);
    };

    await web.startRun(nightly, NIGHT, `${NIGHT}T03:00:00.000Z`);
    await fault('a worker', 200, killWorker);
    const urgent = new Set(office.earnings.filter(({ isUrgent }) => isUrgent).map(({ seller }) => seller));
    const lastUrgent = (): number => bank.transfers.findLastIndex(({ seller }) => urgent.has(seller!)) + 1;
    workers.push(await startWorker(V1));

    const leader = await cluster.leader();
    await fault('the leader', 600, async () => {
      await leader.kill('SIGKILL');
      await cluster.leader();
    });
    await leader.restart();

    // The second kill falls into the deploy, so that both versions take over runs.
    const deployOne = async (): Promise<void> => {
      const started = await startWorker(V2);
      const old = workers.shift()!;
      await stop(old, 'SIGTERM');
      expect(old.exitCode).toBe(0);
      workers.push(started);
    };
    await deployOne();
    await fault('a worker during the deploy', 1000, killWorker);
    brakeAt = 1800;
    workers.push(await startWorker(V2));
    await deployOne();
    const paidBeforeV2 = bank.transfers.length;
    brakeAt = Infinity;

    const result = await web.execute(nightly, NIGHT, `${NIGHT}T03:00:00.000Z`);
    await until(() => office.alerts.size >= CLOSED.length, { what: 'the alerts', ...WAIT });

    const { arrivals } = bank;
    // From the earliest possible start among LIMIT + 1 requests, until the last one arrives.
    const spans = arrivals.slice(LIMIT).map((last, i) => last - Math.min(...notBefore.slice(i, i + LIMIT + 1)));
    const shortest = Math.min(...arrivals.slice(LIMIT).map((last, i) => last - arrivals[i]!));
    const delays = recoveries.map(({ takenOverAt }) => fullRateAt(arrivals, takenOverAt) - takenOverAt);
    const ms = (time: number): string => `${Math.round(time)} ms`;
    report(
      [
        `billing: ${arrivals.length} requests in ${ms(arrivals.at(-1)! - arrivals[0]!)}, ${paidBeforeV2} paid before the end of the deploy`,
        `  at most ${bank.mostOpenTransfers} open, and ${bank.highestRate} in a second; ${LIMIT + 1} took at least ${ms(shortest)}`,
        `  the ${urgent.size} urgent payouts were among the first ${lastUrgent()}`,
        ...recoveries.map(
          ({ what, killedAt, takenOverAt }, i) =>
            `  kill of ${what}: takeover after ${ms(takenOverAt - killedAt)}, full rate ${ms(delays[i]!)} later;` +
            ` requests per second from 3 s before it: ${ratesAround(arrivals, takenOverAt).join(' ')}`,
        ),
      ].join('\n'),
    );

    const bySeller = (bookings: readonly { seller?: string; cents: number }[]): string[] =>
      bookings.map(({ seller, cents }) => `${seller} ${cents}`).toSorted();
    expect(bySeller(bank.transfers)).toEqual(
      bySeller(office.earnings.filter(({ seller }) => !CLOSED.includes(seller))),
    );
    expect(result).toEqual({ paid: SELLERS - CLOSED.length, failed: CLOSED.length });
    expect(paidBeforeV2).toBeLessThan(result.paid);
    expect(bank.mostOpenTransfers).toBe(TOTAL);
    expect(Math.min(...spans)).toBeGreaterThanOrEqual(1000);
    expect(lastUrgent()).toBeLessThan(SELLERS / 2);
    const failedIds = CLOSED.map((seller) => `${NIGHT}/${seller}`).toSorted();
    const alerts = [...office.alerts.values()].map(({ id, state }) => `${id} ${state}`);
    expect(alerts.toSorted()).toEqual(failedIds.map((id) => `${id} failed`));
    const { runs } = await web.runs({ state: 'failed', tags: { night: NIGHT } });
    expect(runs.map(({ id }) => id).toSorted()).toEqual(failedIds);
    if (process.env['KVORUM_TEST_TIMES'] === '1') expect(Math.max(...delays)).toBeLessThanOrEqual(1000);

    // Version 1 has no open run, so its function goes. Old starts then get the converted input.
    await Promise.all(workers.map((worker) => stop(worker, 'SIGTERM')));
    await startWorker(V2, { WITHOUT_EARLIER: '1' });
    bank.refused.clear();
    await web.execute(payout, 'late', { night: NIGHT, seller: 'late', cents: 5, isUrgent: false });
    for (const id of failedIds) await web.restart(payout, id);
    await until(() => bank.transfers.length > SELLERS, { what: 'the restarted payouts', ...WAIT });
    expect(bySeller(bank.transfers)).toEqual(bySeller([...office.earnings, { seller: 'late', cents: 5 }]));
    expect(bank.transfers.slice(result.paid)).toMatchObject(['late', ...CLOSED].map(() => ({ currency: 'EUR' })));
  },
);

/** Returns the first arrival since `time` with which a second at the full rate begins. */
function fullRateAt(arrivals: readonly number[], time: number): number {
  return arrivals.find((at, i) => at >= time && (arrivals[i + FULL_RATE - 1] ?? Infinity) < at + 1000) ?? Infinity;
}

function ratesAround(arrivals: readonly number[], time: number): number[] {
  return [-3, -2, -1, 0, 1, 2].map(
    (second) => arrivals.filter((at) => Math.floor((at - time) / 1000) === second).length,
  );
}

async function stop(child: ChildProcess, signal: NodeJS.Signals): Promise<void> {
  if (child.kill(signal)) await once(child, 'exit');
}
