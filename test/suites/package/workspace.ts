/** Temporary projects of the package test, and the programs that run in them. */
import { execFileSync } from 'node:child_process';
import { lstatSync, mkdirSync, mkdtempSync, readdirSync, readFileSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';

export const TIMEOUT_MS = 300_000;
export const INSTALL = ['install', '--no-audit', '--no-fund', '--ignore-scripts'];
export const root = join(import.meta.dirname, '../../..');
/** Folder of all projects, which check.ts removes. */
export const folder = mkdtempSync(join(tmpdir(), 'kvorum-package-'));

export function makeProject(name: string, more: object = {}): string {
  const project = join(folder, name);
  mkdirSync(project);
  writeFileSync(join(project, 'package.json'), JSON.stringify({ name, version: '1.0.0', private: true, ...more }));
  return project;
}

export function step(name: string): void {
  console.log(`• ${name}`);
}

/**
 * Returns the standard output of a program. Throws if the program fails, or if a Node program
 * writes to standard error.
 */
export function run(
  command: string,
  args: readonly string[],
  cwd: string,
  env: NodeJS.ProcessEnv = process.env,
): string {
  const quiet = /[/\\]node$/.test(command);
  const errors = join(folder, 'stderr');
  writeFileSync(errors, '');
  try {
    const output = execFileSync('sh', ['-c', 'exec "$@" 2> "$0"', errors, command, ...args], {
      cwd,
      env,
      encoding: 'utf8',
      timeout: TIMEOUT_MS,
      killSignal: 'SIGKILL',
      stdio: ['ignore', 'pipe', 'inherit'],
    });
    const said = readFileSync(errors, 'utf8');
    if (quiet && said !== '') throw new Error(`${command} ${args.join(' ')} is not silent: ${said}`);
    return output;
  } catch (error) {
    console.error((error as { stdout?: string }).stdout ?? '', readFileSync(errors, 'utf8'));
    throw error;
  }
}

/** Returns the bytes on disk, and the number of the packages that a project has installed. */
export function weigh(project: string): { bytes: number; packages: number } {
  const modules = join(project, 'node_modules');
  const bytes = readdirSync(modules, { recursive: true, encoding: 'utf8' }).reduce(
    (sum, name) => sum + lstatSync(join(modules, name)).blocks * 512,
    0,
  );
  // The first line is the project itself.
  return { bytes, packages: run('npm', ['ls', '--all', '--parseable'], project).trim().split('\n').length - 1 };
}
