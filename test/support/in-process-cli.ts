/**
 * Runs the CLI in this process, which takes a twentieth of the time of a separate one. For tests
 * that do not depend on processes, one at a time.
 */
import { Readable } from 'node:stream';

import { CommanderError } from 'commander';
import { vi } from 'vitest';

import { EXIT } from '../../cmd/exit.ts';
import { buildProgram } from '../../cmd/program.ts';

export interface Ended {
  readonly code: number;
  readonly stdout: string;
  readonly stderr: string;
}

/**
 * Runs `kvorum ARGS` with no Kvorum variables but those in `environment`. `terminals`: streams that
 * count as terminals. `input`: standard input.
 */
export async function inProcess(
  args: readonly string[],
  environment: Readonly<Record<string, string>> = {},
  terminals: readonly ('stdin' | 'stdout' | 'stderr')[] = [],
  input: string | Uint8Array = '',
): Promise<Ended> {
  const printed = { stdout: '', stderr: '' };
  const into = (name: 'stdout' | 'stderr') =>
    vi.spyOn(process[name], 'write').mockImplementation((chunk: string | Uint8Array, ...rest: unknown[]) => {
      printed[name] += typeof chunk === 'string' ? chunk : Buffer.from(chunk).toString();
      const taken = rest.at(-1);
      if (typeof taken === 'function') (taken as () => void)();
      return true;
    });
  for (const name of Object.keys(process.env)) if (name.startsWith('KVORUM_')) vi.stubEnv(name, undefined);
  for (const [name, value] of Object.entries(environment)) vi.stubEnv(name, value);
  const stdin = Object.assign(Readable.from([Buffer.from(input)]), { isTTY: terminals.includes('stdin') });
  const spies = [
    into('stdout'),
    into('stderr'),
    vi.spyOn(console, 'error').mockImplementation((line: unknown) => {
      printed.stderr += `${String(line)}\n`;
    }),
    // Some commands end the process to close everything that is still open. Here nothing is.
    vi.spyOn(process, 'exit').mockImplementation(() => undefined as never),
    vi.spyOn(process, 'stdin', 'get').mockReturnValue(stdin as typeof process.stdin),
  ];
  const before = process.exitCode;
  const { stdout, stderr } = process;
  const wereTerminals = [stdout.isTTY, stderr.isTTY] as const;
  [stdout.isTTY, stderr.isTTY] = [terminals.includes('stdout'), terminals.includes('stderr')];
  process.exitCode = undefined;
  try {
    const context = { environment, workingDirectory: '/', knownKeys: new Set<string>(), rawArguments: () => args };
    await buildProgram(context).parseAsync(args, { from: 'user' });
    return { code: exitCodeNow(), ...printed };
  } catch (error) {
    if (!(error instanceof CommanderError)) throw error;
    return { code: error.exitCode === 0 ? EXIT.ok : EXIT.usage, ...printed };
  } finally {
    process.exitCode = before;
    [stdout.isTTY, stderr.isTTY] = wereTerminals;
    for (const spy of spies) spy.mockRestore();
    vi.unstubAllEnvs();
  }
}

function exitCodeNow(): number {
  return Number(process.exitCode ?? EXIT.ok);
}
