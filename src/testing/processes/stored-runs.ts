/**
 * StoredRuns reads the timers and open runs of all services from the memory of a simulated node.
 * It sends no message, so faults of the network do not affect it.
 */
import type { KvorumNode, ListOptions } from '../../api/kvorum-node.ts';
import { readRun, type ServiceRun } from '../../kit/flow/record/read-run.ts';
import { RunScan } from '../../kit/flow/record/run-scan.ts';
import type { RunDescription, StepDescription } from '../../kit/flow/stored/run-description.ts';
import { ServiceKeys } from '../../kit/keys.ts';
import { foldersOf } from '../../kit/names/known-names.ts';

const decoder = new TextDecoder();

export class StoredRuns {
  readonly #node: KvorumNode;

  constructor(node: KvorumNode) {
    this.#node = node;
  }

  /** Returns the due times of all timers, in milliseconds since 1970. */
  async dueTimes(): Promise<number[]> {
    const times: number[] = [];
    for (const service of await foldersOf(this, 'kit/s/')) {
      const prefix = new ServiceKeys(service).allTimers;
      let cursor: string | undefined;
      do {
        const page = await this.keys({ prefix, cursor });
        for (const { key } of page.entries) times.push(Number(key.slice(prefix.length).split('/')[1]));
        cursor = page.nextCursor ?? undefined;
      } while (cursor !== undefined);
    }
    return times;
  }

  /** Returns a line for each of the first `limit` open runs, and null for each further run. */
  async open(wallNow: number, limit: number): Promise<(string | null)[]> {
    const runs: ServiceRun[] = [];
    for (const service of await foldersOf(this, 'kit/s/')) {
      await new RunScan(this, service, undefined).names((_, name) => runs.push({ service, ...name }));
    }
    const lines = runs.map(async (name, index) => {
      const run = index < limit ? await readRun(this, name) : null;
      return run && `${name.service}: ${name.flow} ${JSON.stringify(name.id)} ${stateOf(run, wallNow)}`;
    });
    return await Promise.all(lines);
  }

  async list(
    options: ListOptions,
  ): Promise<{ entries: { key: string; value: string }[]; count: number; nextCursor: string | null }> {
    const { entries, count, nextCursor } = await this.#node.list({ ...options, consistency: 'stale' });
    const texts = entries.map((entry) => ({
      key: entry.key,
      value: 'value' in entry ? decoder.decode(entry.value) : '',
    }));
    return { entries: texts, count, nextCursor };
  }

  keys(options: ListOptions): ReturnType<StoredRuns['list']> {
    return this.list({ ...options, keysOnly: true });
  }

  async count(options: ListOptions): Promise<number> {
    return (await this.#node.list({ ...options, consistency: 'stale', countOnly: true })).count;
  }

  async get(key: string): Promise<{ value: string } | null> {
    const { entry } = await this.#node.get(key, { consistency: 'stale' });
    return entry && { value: decoder.decode(entry.value) };
  }
}

function stateOf({ state, reason, steps }: RunDescription, wallNow: number): string {
  if (reason !== null) return `is ${state}: ${reason}`;
  const open = steps.filter((step) => step.state === 'open').map((step) => awaited(step, wallNow));
  if (open.length === 0) return `is ${state}`;
  return `waits for ${open.slice(0, 3).join(', and ')}${open.length > 3 ? `, and ${open.length - 3} more` : ''}`;
}

function awaited({ type, name, due, children }: StepDescription, wallNow: number): string {
  if (children !== undefined) return `its children of the flow ${children.flow}`;
  const what = type === 'message' ? `the message ${name.split('/')[1]}` : type === 'sleep' ? name : `the step ${name}`;
  if (due === null) return what;
  return `${what} until ${new Date(due).toISOString()} (in ${roundedUp(due - wallNow)})`;
}

/** Returns a duration that `skip` accepts. */
function roundedUp(ms: number): string {
  const units = Object.entries({ d: 86_400_000, h: 3_600_000, m: 60_000 });
  const [unit, size] = units.find(([, each]) => ms >= 2 * each) ?? ['s', 1000];
  return `${Math.max(0, Math.ceil(ms / size))}${unit}`;
}
