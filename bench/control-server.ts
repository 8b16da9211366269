/**
 * Control address of a load program that lasts for several runs. A POST starts a run. The answer
 * has lines of JSON: `{"event":"measuring"}` if the run has a warm-up, then the result.
 */
import { createServer } from 'node:http';
import { text } from 'node:stream/consumers';
import type { LabProcess } from '../src/lab/processes/lab-process.ts';
import { askJson } from './cluster.ts';
import { until } from './process-sandbox.ts';

type Run = (request: unknown, measuring: () => void) => Promise<object>;

const START_TIMEOUT_MS = 60_000;

export function addressOf(address: string): { host: string; port: number } {
  const colon = address.lastIndexOf(':');
  return { host: address.slice(0, colon), port: Number(address.slice(colon + 1)) };
}

/** Serves the runs by their path. A failed run ends the process. Other paths answer `{}`. */
export function serveControl(address: string, runs: Readonly<Record<string, Run>>): void {
  createServer((request, response) => {
    const measuring = (): void => void response.write(`${JSON.stringify({ event: 'measuring' })}\n`);
    void text(request).then(async (body) => {
      const result = await runs[request.url ?? '']?.(JSON.parse(body), measuring);
      response.end(`${JSON.stringify(result ?? {})}\n`);
    });
  }).listen(addressOf(address));
}

export interface ControlRequest {
  readonly path: string;
  readonly body: object;
  /** Called after the warm-up. */
  readonly measuring?: () => void;
  readonly signal?: AbortSignal;
}

/** Waits until `program` listens at `address`, starts a run there, and returns the result. */
export async function requestRun<R>(program: LabProcess, address: string, request: ControlRequest): Promise<R> {
  const { path, body, measuring, signal = null } = request;
  try {
    await until('start of the load program', START_TIMEOUT_MS, async () => {
      if (!program.alive) throw new Error('the load program has ended');
      return await askJson(`http://${address}/`);
    });
    const response = await fetch(`http://${address}${path}`, { method: 'POST', body: JSON.stringify(body), signal });
    let lines = '';
    for await (const chunk of response.body?.pipeThrough(new TextDecoderStream()) ?? []) {
      lines += chunk;
      if (lines.startsWith('{"event"') && lines.includes('\n')) {
        measuring?.();
        lines = lines.slice(lines.indexOf('\n') + 1);
      }
    }
    return JSON.parse(lines) as R;
  } catch (error) {
    throw new Error(`the load program gave no result (${String(error)}): ${program.logTail()}`, { cause: error });
  }
}
