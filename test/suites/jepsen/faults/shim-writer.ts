/**
 * Process that shim.process.test.ts runs under the shim. It executes each line of its standard
 * input, and answers with a line.
 */
import {
  appendFileSync,
  closeSync,
  constants,
  fsyncSync,
  mkdirSync,
  openSync,
  renameSync,
  unlinkSync,
  writeFileSync,
  writeSync,
  writevSync,
} from 'node:fs';
import path from 'node:path';
import { createInterface } from 'node:readline';
import { ClassicLevel } from 'classic-level';

const [root = ''] = process.argv.slice(2);
mkdirSync(root, { recursive: true });
const db = new ClassicLevel(path.join(root, 'db'));
await db.open();

const VALUE = 'x'.repeat(200);

const COMMANDS: Record<string, (one: string, two: string) => unknown> = {
  sync: async (key) => await db.put(key, VALUE, { sync: true }),
  put: async (key) => await db.put(key, VALUE),
  file: (name) => writeFileSync(name, 'text'),
  append: (name) => appendFileSync(name, 'text'),
  'sync-file': (name, text) => {
    const file = openSync(name, 'w');
    writeSync(file, text);
    fsyncSync(file);
    closeSync(file);
  },
  'dsync-file': (name, text) => {
    const file = openSync(name, constants.O_CREAT | constants.O_RDWR | constants.O_DSYNC);
    writevSync(file, [Buffer.from(text), Buffer.from(text)], 0);
    closeSync(file);
  },
  rename: (from, to) => renameSync(from, to),
  unlink: (name) => unlinkSync(name),
  clock: () => ({ wall: Date.now(), monotonic: performance.now() }),
};

for await (const line of createInterface({ input: process.stdin })) {
  const [command = '', one = '', two = ''] = line.split(' ');
  let answer: unknown;
  try {
    answer = (await COMMANDS[command]?.(one, two)) ?? { ok: true };
  } catch (error) {
    const { message, cause } = error as Error;
    answer = { ok: false, error: `${message} ${cause instanceof Error ? cause.message : ''}` };
  }
  process.stdout.write(`${JSON.stringify(answer)}\n`);
}
