/**
 * Asks the nodes of all cells whether they are ready, for dashboards. The addresses come only from
 * the option `cells` of this node, never from stored data. No request carries a token.
 */
import { performance } from 'node:perf_hooks';
import type { CellState } from '../../api/inspect.ts';
import type { CellRecord } from '../../client/cells/cell-record.ts';
import { http1Fetch } from '../../client/transport/http1-fetch.ts';

/** Answer of `GET /cellz`. */
export interface CellProbe extends Pick<CellRecord, 'set' | 'index' | 'count'> {
  readonly isReady: boolean;
}

/** Time for a node to answer. A dashboard waits this long for a machine that is off. */
const PROBE_MS = 2000;
/** Time for which all callers share a survey, so that callers cannot multiply the requests. */
const SHARED_MS = 2000;
/** Limit on an answer, which has about 100 bytes. */
const MAX_ANSWER_BYTES = 4096;

interface NodeAnswer {
  readonly url: string;
  /** Null if the node has not answered as a cell. */
  readonly probe: CellProbe | null;
}

export class CellSurvey {
  readonly #cells: readonly (readonly string[])[];
  #answers: Promise<NodeAnswer[][]> | null = null;
  #validUntil = 0;

  /** `cells`: endpoints of each cell, in any order. Only HTTP and HTTPS endpoints are used. */
  constructor(cells: readonly (readonly string[])[]) {
    this.#cells = cells.map((endpoints) => endpoints.flatMap(baseUrlOf)).filter((urls) => urls.length > 0);
  }

  /** Returns the state of each cell in the set of `own`, by index. */
  async states(own: CellProbe): Promise<CellState[]> {
    if (this.#answers === null || performance.now() > this.#validUntil) {
      this.#validUntil = Infinity;
      this.#answers = Promise.all(this.#cells.map((urls) => Promise.all(urls.map(ask)))).finally(() => {
        this.#validUntil = performance.now() + SHARED_MS;
      });
    }
    return statesOf(own, await this.#answers);
  }
}

function statesOf({ set, count }: CellProbe, groups: readonly (readonly NodeAnswer[])[]): CellState[] {
  const indexOf = ({ probe }: NodeAnswer): number => (probe?.set === set ? probe.index : -1);
  const found = Array.from({ length: count }, (_, index) =>
    groups.find((group) => group.some((answer) => indexOf(answer) === index)),
  );
  const silent = groups.filter((group) => group.every(({ probe }) => probe === null));
  // A silent cell does not say its index. It is down only if the silent addresses can be its own.
  const areDown = silent.length >= found.filter((group) => group === undefined).length;
  return found.map((group, index): CellState => {
    if (group === undefined) return { index, state: areDown ? 'down' : 'unknown', nodes: null, ready: 0, url: null };
    const answering = group.filter((answer) => indexOf(answer) === index);
    const ready = answering.filter(({ probe }) => probe!.isReady);
    const state = ready.length === 0 ? 'down' : ready.length < group.length ? 'degraded' : 'healthy';
    return { index, state, nodes: group.length, ready: ready.length, url: (ready[0] ?? answering[0]!).url };
  });
}

function baseUrlOf(endpoint: string): string[] {
  const url = URL.parse(endpoint);
  if (url === null || !/^https?:$/u.test(url.protocol)) return [];
  // Without a user and a password, which callers must not see.
  return [url.origin + url.pathname.replace(/\/?$/u, '/')];
}

async function ask(url: string): Promise<NodeAnswer> {
  try {
    const response = await http1Fetch(`${url}cellz`, { redirect: 'error', signal: AbortSignal.timeout(PROBE_MS) });
    const chunks: Uint8Array[] = [];
    let bytes = 0;
    for await (const chunk of (response.body ?? []) as AsyncIterable<Uint8Array>) {
      bytes += chunk.length;
      if (bytes > MAX_ANSWER_BYTES) return { url, probe: null };
      chunks.push(chunk);
    }
    const probe = JSON.parse(Buffer.concat(chunks).toString()) as CellProbe;
    return { url, probe: response.ok && typeof probe.set === 'string' ? probe : null };
  } catch {
    // The node is down, or the address has another server. The state of its cell reports that.
    return { url, probe: null };
  }
}
