/**
 * Measures the memory for snapshots of a large store: of the sending node, and of `kvorum snapshot
 * save`, `verify` and `restore`. This memory must not grow with the size of the store.
 */
import { randomBytes } from 'node:crypto';
import { mkdirSync, rmSync, statSync } from 'node:fs';
import { join } from 'node:path';
import { askBytes } from './cluster.ts';
import { residentMiB } from './machine.ts';
import { freeAddresses, until, type ProcessSandbox } from './process-sandbox.ts';
import type { Figures } from './result.ts';

const COMMAND = join(import.meta.dirname, '..', 'dist', 'cmd', 'kvorum.js');
const MIB = 1024 * 1024;
const WRITERS = 4;
const START_TIMEOUT_MS = 60_000;
const WRITE_TIMEOUT_MS = 60_000;
const COMMAND_TIMEOUT_MS = 3600_000;
const LOOK_MS = 20;

/** Writes `sizeMiB` in values of 1 MiB to a node, saves them, and restores them elsewhere. */
export async function measureSnapshot(
  sandbox: ProcessSandbox,
  name: string,
  { sizeMiB, say }: { readonly sizeMiB: number; readonly say: (text: string) => void },
): Promise<Figures> {
  const folder = join(sandbox.folder, name);
  const file = join(folder, 'backup.kvorum');
  mkdirSync(folder);
  const [http = '', listen = ''] = await freeAddresses(2);
  const url = `http://${http}`;
  const node = sandbox.start(process.execPath, [
    COMMAND,
    'start',
    '--data-dir',
    join(folder, 'n1'),
    '--http',
    http,
    '--quota',
    '0',
  ]);
  await until('the node', START_TIMEOUT_MS, async () => ((await askBytes(`${url}/readyz`)) === null ? null : true));

  say(`writing ${sizeMiB} MiB`);
  let next = 0;
  const write = async (): Promise<void> => {
    while (next < sizeMiB) {
      const key = next++;
      const body = randomBytes(MIB);
      await until('a write', WRITE_TIMEOUT_MS, async () => {
        const response = await fetch(`${url}/v1/kv/big/${key}`, { method: 'PUT', body });
        await response.arrayBuffer();
        // 503: the disk is slower than the writers.
        if (response.status !== 200 && response.status !== 503) throw new Error(`a write got ${response.status}`);
        return response.status === 200 ? true : null;
      });
    }
  };
  await Promise.all(Array.from({ length: WRITERS }, write));

  say('saving');
  const ofNode = watchMemory(node.pid);
  const save = await run(sandbox, ['save', file, '--endpoints', url], 'saved revision');
  const nodeMiB = ofNode();
  await node.kill();
  rmSync(join(folder, 'n1'), { recursive: true });
  say('verifying');
  const verify = await run(sandbox, ['verify', file], 'is complete');
  say('restoring');
  const restore = await run(
    sandbox,
    ['restore', file, '--data-dir', join(folder, 'n2'), '--listen', listen],
    'restored revision',
  );
  const fileMiB = statSync(file).size / MIB;
  rmSync(folder, { recursive: true });
  return {
    fileMiB,
    nodeMiB,
    saveMiB: save.peakMiB,
    verifyMiB: verify.peakMiB,
    restoreMiB: restore.peakMiB,
    saveSeconds: save.seconds,
    verifySeconds: verify.seconds,
    restoreSeconds: restore.seconds,
  };
}

/**
 * Runs `kvorum snapshot …`, and returns its peak memory. `expected`: part of the output of a
 * successful run.
 */
async function run(
  sandbox: ProcessSandbox,
  args: readonly string[],
  expected: string,
): Promise<{ readonly peakMiB: number; readonly seconds: number }> {
  const began = performance.now();
  const command = sandbox.start(process.execPath, [COMMAND, 'snapshot', ...args]);
  const peak = watchMemory(command.pid);
  await until(`snapshot ${args[0]}`, COMMAND_TIMEOUT_MS, () => Promise.resolve(command.alive ? null : true), LOOK_MS);
  if (!command.logs().includes(expected)) throw new Error(`snapshot ${args[0]}: ${command.logTail()}`);
  return { peakMiB: peak(), seconds: (performance.now() - began) / 1000 };
}

/**
 * Begins to watch the memory of a process. The returned function ends this, and returns the
 * highest value. The pages of files that LevelDB maps do not count: the system takes them back when
 * it needs memory.
 */
function watchMemory(pid: number): () => number {
  let peakMiB = 0;
  const timer = setInterval(() => {
    peakMiB = Math.max(peakMiB, residentMiB(pid, 'RssAnon') ?? 0);
  }, LOOK_MS);
  return () => {
    clearInterval(timer);
    return peakMiB;
  };
}
