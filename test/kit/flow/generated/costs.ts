/** Costs counts the requests of a service to its cluster: in all, and for the runs of each case. */
import type { Client, Operation } from '../../../../src/client/index.ts';

/** The keys of a case's runs and children contain its name. */
const CASE = /\/(case%20\d+)/u;

export class Costs {
  reads = 0;
  writes = 0;
  /** Name of a case → reads and writes that concern it. A shared commit counts for each case. */
  readonly ofCase = new Map<string, number>();

  watch(client: Client): void {
    const methods = client as unknown as Record<string, (...args: unknown[]) => unknown>;
    for (const name of ['get', 'list', 'keys', 'txn']) {
      const call = methods[name]!.bind(client);
      methods[name] = (request, ...rest) => {
        this[name === 'txn' ? 'writes' : 'reads']++;
        for (const each of new Set(keysOf(request).flatMap((key) => CASE.exec(key)?.[1] ?? []))) {
          const flow = decodeURIComponent(each);
          this.ofCase.set(flow, (this.ofCase.get(flow) ?? 0) + 1);
        }
        return call(request, ...rest);
      };
    }
  }
}

function keysOf(request: unknown): readonly string[] {
  if (typeof request === 'string') return [request];
  const { prefix, start, then = [] } = request as { prefix?: string; start?: string; then?: readonly Operation[] };
  return [prefix, start, ...then.map((each) => ('key' in each ? each.key : null))].filter(
    (key) => typeof key === 'string',
  );
}
