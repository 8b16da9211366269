/** Runs the first worker of docs/coordinate/sharding.md as printed. */
import { spawn, type ChildProcess } from 'node:child_process';
import { once } from 'node:events';
import { writeFile } from 'node:fs/promises';
import path from 'node:path';
import { expect, onTestFinished, test } from 'vitest';

import { Cluster } from '../support/processes/node-cluster.ts';
import { blocks, exampleDirectory, ported } from './doc-examples.ts';
import { until } from '../../src/lab/until.ts';

class Worker {
  readonly process: ChildProcess;
  readonly #owned = new Set<number>();
  output = '';

  constructor(directory: string) {
    this.process = spawn(process.execPath, ['--import', './resolve.mjs', './worker.mjs'], { cwd: directory });
    const take = (chunk: Buffer): void => {
      this.output += chunk.toString();
    };
    this.process.stdout?.on('data', take);
    this.process.stderr?.on('data', take);
  }

  /** Number of acquired shards that are not finished. */
  get owned(): number {
    this.#owned.clear();
    for (const [, what, shard] of this.output.matchAll(/^(acquired|finished) shard (\d+)/gm)) {
      if (what === 'acquired') this.#owned.add(Number(shard));
      else this.#owned.delete(Number(shard));
    }
    return this.#owned.size;
  }
}

test('the first worker of the guide shares its shards with a second one, and takes over when that one is killed', async () => {
  const cluster = await Cluster.start();
  const { directory, remove } = await exampleDirectory();
  onTestFinished(remove);
  const example = blocks('docs/coordinate/sharding.md', 'js').find(({ code }) => code.includes('acquired shard'));
  await writeFile(path.join(directory, 'worker.mjs'), ported(example?.code ?? '', cluster));
  const start = (): Worker => {
    const worker = new Worker(directory);
    onTestFinished(() => void worker.process.kill('SIGKILL'));
    return worker;
  };
  const owns = (worker: Worker, shards: number): Promise<boolean> =>
    until(() => worker.owned === shards, {
      what: `a worker owns ${shards} shards`,
      explain: () => `${worker.owned} shards\n${worker.output.slice(-500)}`,
    });

  const first = start();
  await owns(first, 256);
  const second = start();
  await owns(second, 128);
  await owns(first, 128);
  second.process.kill('SIGKILL');
  await owns(first, 256);
  const third = start();
  await owns(third, 128);
  first.process.kill('SIGINT');
  const [code] = (await once(first.process, 'close')) as [number | null];
  expect(code, first.output.slice(-500)).toBe(0);
  expect(first.owned).toBe(0);
  await owns(third, 256);
});
