/** Measures the quota and memory of the records of `transact`, and waits for their expiry. */
import { join } from 'node:path';
import { connect } from '../src/client/index.ts';
import { askBytes } from './cluster.ts';
import { residentMiB } from './machine.ts';
import { freeAddresses, until, type ProcessSandbox } from './process-sandbox.ts';
import type { Figures } from './result.ts';

const COMMAND = join(import.meta.dirname, '..', 'dist', 'cmd', 'kvorum.js');
const MIB = 1024 * 1024;
const CALLERS = 500;
const START_TIMEOUT_MS = 60_000;
/** Slowest rate at which all records are written before the first one expires. */
const RECORDS_PER_MS = 2;

/** Writes `count` records to one node. Each has a key of 54 bytes, and an id as its result. */
export async function measureRecords(
  sandbox: ProcessSandbox,
  name: string,
  { count, say }: { readonly count: number; readonly say: (text: string) => void },
): Promise<Figures> {
  const [http = ''] = await freeAddresses(1);
  const url = `http://${http}`;
  const node = sandbox.start(process.execPath, [
    COMMAND,
    'start',
    '--data-dir',
    join(sandbox.folder, name),
    '--http',
    http,
  ]);
  await until('the node', START_TIMEOUT_MS, async () => ((await askBytes(`${url}/readyz`)) === null ? null : true));
  const metric = async (metricName: string): Promise<number> => {
    const text = await (await fetch(`${url}/metrics`)).text();
    return Number(new RegExp(`^${metricName}\\S* (\\S+)`, 'mu').exec(text)?.[1]);
  };
  const client = connect(url, { timeout: '60s' });
  const ttl = Math.max(20_000, count / RECORDS_PER_MS);
  const emptyMiB = residentMiB(node.pid, 'RssAnon') ?? 0;

  say(`writing ${count} records that last ${ttl / 1000} s`);
  let written = 0;
  const write = async (): Promise<void> => {
    while (written++ < count) {
      const once = { key: `customer-${100 + (written % 900)}/${crypto.randomUUID()}`, ttl };
      // The common key lets the transactions share commits.
      await client.transact(async (tx) => (tx.put('n', Number(await tx.get('n')) + 1), { id: crypto.randomUUID() }), {
        once,
      });
    }
  };
  await Promise.all(Array.from({ length: CALLERS }, write));
  const endedAt = performance.now();
  const records = await client.count({ prefix: 'once/' });
  if (records !== count) throw new Error(`${records} of ${count} records exist: this machine is too slow`);
  const quotaMiB = (await metric('kvorum_kv_live_bytes')) / MIB;
  const memoryMiB = (residentMiB(node.pid, 'RssAnon') ?? 0) - emptyMiB;

  say('waiting for their expiry');
  await until('the expiry', 2 * ttl, async () => ((await client.count({ prefix: 'once/' })) === 0 ? true : null), 1000);
  const lifeRatio = (performance.now() - endedAt) / ttl;
  const leftMiB = (await metric('kvorum_kv_live_bytes')) / MIB;
  await client.close();
  await node.kill();
  return { quotaMiB, memoryMiB, lifeRatio, leftMiB };
}
