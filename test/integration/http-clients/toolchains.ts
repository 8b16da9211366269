/** Needs and builds of the programs in other languages that use the HTTP API. */
import { execFile } from 'node:child_process';
import path from 'node:path';
import { promisify } from 'node:util';

import { PYTHON, whyMissing } from '../../etcd/clients/client-process.ts';
import type { Probed } from '../../support/needs.ts';

export const EXAMPLES = path.join(import.meta.dirname, '../../../examples');

/** Variables with which Python finds kvorum.py, and writes no `__pycache__` alongside it. */
export const PYTHON_VARIABLES = [`PYTHONPATH=${path.join(EXAMPLES, 'python')}`, 'PYTHONDONTWRITEBYTECODE=1'];

/** Need of Debian's Python with these modules. */
export function python(...modules: readonly string[]): Probed {
  const names = ['sys', ...modules].join(', ');
  return { name: 'python', obstacle: whyMissing(`Python with ${names}`, PYTHON, '-c', `import ${names}`) };
}

/** Runs a tool in the module of examples/go. Resolves with its output, or rejects with it. */
export async function runTool(program: string, ...args: readonly string[]): Promise<string> {
  const options = { cwd: path.join(EXAMPLES, 'go'), env: { ...process.env, CGO_ENABLED: '0', GOPROXY: 'off' } };
  const { stdout } = await promisify(execFile)(program, args, options).catch((error: Error & { stdout: string }) => {
    throw new Error(`${error.message}${error.stdout}`, { cause: error });
  });
  return stdout;
}

/** Builds a Go program from files of one folder, which may import `worker/kvorum`. */
export async function buildGo(output: string, ...files: readonly string[]): Promise<string> {
  await runTool('go', 'build', '-o', output, ...files);
  return output;
}
