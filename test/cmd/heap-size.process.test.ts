import { execFileSync, spawn, type StdioOptions } from 'node:child_process';
import { once } from 'node:events';
import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { text } from 'node:stream/consumers';
import { describe, expect, test } from 'vitest';

import { MEMORY_LIMIT_BYTES } from '../../src/node/platform/machine/default-budget.ts';
import { cleanEnvironment, ENTRY, kvorum } from '../support/cli.ts';

const MIB = 2 ** 20;

/** Gives a process the memory limit and the default heap of a container, and reports its end. */
const container = (limitMib: number): string => `
  import { syncBuiltinESMExports } from 'node:module';
  import v8 from 'node:v8';
  process.constrainedMemory = () => ${limitMib * MIB};
  v8.getHeapStatistics = () => ({ heap_size_limit: ${Math.min(limitMib / 2 || 256, 1024) * MIB} });
  syncBuiltinESMExports();
  process.on('exit', () => console.log(JSON.stringify({ pid: process.pid, flags: process.execArgv })));
`;

/** Makes the limit that Node.js reports a reservation of cgroup v1, below this hard limit. */
const reservation = (hardMib: number): string => `
  import fs from 'node:fs';
  const { readFileSync } = fs;
  const files = {
    '/proc/self/cgroup': '4:memory:/box',
    '/sys/fs/cgroup/memory/box/memory.limit_in_bytes': '${hardMib * MIB}',
    '/sys/fs/cgroup/memory/box/memory.soft_limit_in_bytes': String(process.constrainedMemory()),
  };
  fs.readFileSync = (path, ...rest) => files[path] ?? readFileSync(path, ...rest);
  syncBuiltinESMExports();
`;

interface Setting {
  readonly limitMib?: number;
  readonly hardMib?: number;
  readonly args?: readonly string[];
  readonly flags?: readonly string[];
  readonly env?: Readonly<Record<string, string>>;
  readonly stdio?: StdioOptions;
}

/** Returns the flags of Node.js with which a command has run. */
async function flagsOf({
  limitMib = 2048,
  hardMib,
  args = ['start'],
  flags = [],
  env,
  stdio,
}: Setting): Promise<string[]> {
  const script = container(limitMib) + (hardMib === undefined ? '' : reservation(hardMib));
  const preload = `--import=data:text/javascript,${encodeURIComponent(script)}`;
  const child = spawn(process.execPath, [preload, ...flags, ENTRY, ...args, '--help'], {
    env: cleanEnvironment({ KVORUM_GROW_HEAP: 'true', NODE_OPTIONS: '', ...env }),
    stdio,
  });
  const [stdout, stderr, ended] = await Promise.all([text(child.stdout!), text(child.stderr!), once(child, 'exit')]);
  expect({ stderr, ended }).toEqual({ stderr: '', ended: [0, null] });
  expect(stdout).toContain(`Usage: kvorum ${args[0]}`);
  const report = JSON.parse(stdout.trim().split('\n').at(-1)!) as { pid: number; flags: string[] };
  expect(report.pid).toBe(child.pid);
  return report.flags.filter((flag) => flag !== preload);
}

describe.runIf(process.platform === 'linux' && MEMORY_LIMIT_BYTES >= 2048 * MIB)('KVORUM_GROW_HEAP', () => {
  test.for([['start'], ['found'], ['recover'], ['snapshot', 'verify']])('%s gets 1536 MiB of 2 GiB', async (args) => {
    expect(await flagsOf({ args })).toEqual(['--max-old-space-size=1536']);
  });

  test.for(['"true"', 'TRUE', ' 1\r'])('the variable may be written as %j, like every other', async (value) => {
    expect(await flagsOf({ env: { KVORUM_GROW_HEAP: value } })).toEqual(['--max-old-space-size=1536']);
  });

  test('another value is refused', async () => {
    const stderr = 'kvorum: ERR_CONFIG: KVORUM_GROW_HEAP: "off" is not true or false\n';
    expect(await kvorum(['start'], { env: { KVORUM_GROW_HEAP: 'off' } })).toMatchObject({ code: 1, stderr });
  });

  test('a small container keeps 384 MiB outside of the heap, and other flags stay', async () => {
    const flags = await flagsOf({ limitMib: 1024, flags: ['--no-deprecation'] });
    expect(flags).toEqual(['--max-old-space-size=640', '--no-deprecation']);
  });

  test('on cgroup v1, the hard limit decides, and a reservation only without one', async () => {
    expect(await flagsOf({ limitMib: 512, hardMib: 2048 })).toEqual(['--max-old-space-size=1536']);
    expect(await flagsOf({ limitMib: 1024, hardMib: 2 ** 43 })).toEqual(['--max-old-space-size=640']);
  });

  test.for<[string, Setting]>([
    ['the variable is false', { env: { KVORUM_GROW_HEAP: 'false' } }],
    ['the default is larger', { limitMib: 512 }],
    ['the process has no limit of its own', { limitMib: 2 ** 44 }],
    ['the limit is unknown', { limitMib: 0 }],
    ['a flag sets a size', { flags: ['--max_old_space_size=300'] }],
    ['a flag sets the size of the whole heap', { flags: ['--max-heap-size=300'] }],
    ['NODE_OPTIONS sets a size', { env: { NODE_OPTIONS: '--max-old-space-size=300' } }],
    ['the command builds no index', { args: ['get'] }],
    ['the process has an IPC channel', { stdio: ['ignore', 'pipe', 'pipe', 'ipc'] }],
    ['an argument names a descriptor', { args: ['start', '--secret-file=/dev/fd/3'] }],
    ['a variable names a descriptor', { env: { KVORUM_SECRET_FILE: '/proc/self/fd/3' } }],
  ])('the heap stays if %s', async ([, setting]) => {
    expect(await flagsOf(setting)).toEqual(setting.flags ?? []);
  });
});

test.runIf(process.platform === 'linux').for([
  { flags: ['--max-heap-size=259'], options: '', mib: 256 },
  {
    flags: ['--max-heap-size=259', '--env-file', join(import.meta.dirname, '../../LICENSE')],
    options: undefined,
    mib: 256,
  },
  { flags: ['--max-heap-size=259', '--env-file-if-exists=missing.env'], options: undefined, mib: 256 },
  // A device or pipe cannot be read again, so the present variable counts.
  { flags: ['--max-heap-size=259', '--env-file=/dev/null'], options: undefined, mib: 128 },
  { flags: [], options: '--max-old-space-size=200', mib: 200 },
])('NODE_OPTIONS that an application sets for its children leaves its heap of $mib MiB', ({ flags, options, mib }) => {
  const script = `
    process.env.NODE_OPTIONS = '--max-old-space-size=128';
    const { heapSizeBytes } = await import('${import.meta.resolve('../../src/node/platform/machine/heap-size.ts')}');
    console.log(String(heapSizeBytes() / ${MIB}));`;
  const args = [...flags, '--input-type=module'];
  const env = { ...cleanEnvironment(), NODE_OPTIONS: options };
  expect(execFileSync(process.execPath, args, { env, input: script, encoding: 'utf8' })).toBe(`${mib}\n`);
});

test.for(['container/Dockerfile', 'systemd/kvorum.service', 'systemd/kvorum@.service'])(
  '%s sets the variable',
  (file) => {
    expect(readFileSync(join(import.meta.dirname, '../../ops', file), 'utf8')).toMatch(
      /^(?:ENV |Environment=)KVORUM_GROW_HEAP=true$/mu,
    );
  },
);
