/** Runs the system programs that create the networks. */
import { execFile, spawnSync } from 'node:child_process';
import { promisify } from 'node:util';

const run = promisify(execFile);
const TIMEOUT_MS = 20_000;

/** Returns the standard output. If the program fails, rejects with its error output. */
export async function command(program: string, args: readonly string[]): Promise<string> {
  try {
    const { stdout } = await run(program, args, { timeout: TIMEOUT_MS, encoding: 'utf8' });
    return stdout;
  } catch (error) {
    const said = (error as { stderr?: string }).stderr?.trim() ?? '';
    throw new Error(`${program} ${args.join(' ')}: ${said === '' ? (error as Error).message : said}`, { cause: error });
  }
}

/** Synchronous, for the exit of the process. Returns whether the program succeeded. */
export function commandNow(program: string, args: readonly string[]): boolean {
  return spawnSync(program, args, { timeout: TIMEOUT_MS, stdio: 'ignore' }).status === 0;
}

/** Reason in one line why the work fails here; null if it succeeds. */
export async function reasonWhyNot(work: () => Promise<unknown>): Promise<string | null> {
  try {
    await work();
    return null;
  } catch (error) {
    const text = error instanceof Error ? error.message : String(error);
    return text.split('\n', 1)[0] ?? text;
  }
}
