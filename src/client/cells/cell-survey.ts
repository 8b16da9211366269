/** Asks every configured endpoint of every cell, once and at the same time. */
import { durationMs } from '../../base/duration-option.ts';
import { REAL_ENVIRONMENT, type ClientEnvironment } from '../../base/environment.ts';
import { KvorumError } from '../../errors.ts';
import type { ConnectOptions } from '../options.ts';
import type { Attempt, ClientTransport } from '../transport/api.ts';
import type { EndpointReport } from './cell-checks.ts';
import type { CellOpener } from './cell-opener.ts';
import { CELL_KEY } from './cell-record.ts';
import { reportOf, withEndpoint } from './endpoint-report.ts';

/** Longest time limit that a node accepts. */
const MAX_ATTEMPT_MS = 60_000;

export interface ProbeOptions {
  readonly environment: ClientEnvironment;
  readonly timeoutMs: number;
  /** Aborted when the transport is closed. */
  readonly signal?: AbortSignal;
}

/** Results of the endpoints that were configured as one cell. */
export interface CellSurvey {
  readonly endpoints: readonly string[];
  readonly reports: readonly EndpointReport[];
  /** Errors of the other endpoints. Each message names its endpoint. */
  readonly failures: readonly KvorumError[];
}

export function probeOptionsOf(options: ConnectOptions): ProbeOptions {
  const { environment = REAL_ENVIRONMENT, timeout = '10s', attemptTimeout = '3s' } = options;
  const limits = [MAX_ATTEMPT_MS, durationMs('timeout', timeout), durationMs('attemptTimeout', attemptTimeout)];
  return { environment, timeoutMs: Math.max(1, Math.ceil(Math.min(...limits))) };
}

/** Uses transports of its own, and closes them. */
export async function surveyCells(openers: readonly CellOpener[], options: ProbeOptions): Promise<CellSurvey[]> {
  const cells = openers.map((opener) => opener.open().transports);
  try {
    return await Promise.all(cells.map((transports) => surveyCell(transports, options)));
  } finally {
    await Promise.all(cells.flat().map((transport) => transport.close()));
  }
}

export async function surveyCell(transports: readonly ClientTransport[], options: ProbeOptions): Promise<CellSurvey> {
  const reports: EndpointReport[] = [];
  const failures: KvorumError[] = [];
  for (const result of await Promise.allSettled(transports.map((transport) => probe(transport, options)))) {
    if (result.status === 'fulfilled') reports.push(result.value);
    else if (KvorumError.is(result.reason)) failures.push(result.reason);
    else throw result.reason;
  }
  return { endpoints: transports.map(({ endpoint }) => endpoint), reports, failures };
}

/** Asks one endpoint, with one attempt. */
export async function probe(transport: ClientTransport, options: ProbeOptions): Promise<EndpointReport> {
  const { environment, timeoutMs, signal } = options;
  const { endpoint } = transport;
  const closed = (): KvorumError => new KvorumError('ERR_CLOSED', `the client of ${endpoint} was closed`);
  if (signal?.aborted === true) throw closed();
  const controller = new AbortController();
  const attempt: Attempt = { timeoutMs, signal: controller.signal, once: null };
  const late = Promise.withResolvers<never>();
  const fail = (error: KvorumError): void => {
    late.reject(error);
    controller.abort(error);
  };
  const cancel = environment.after(timeoutMs, () => {
    fail(new KvorumError('ERR_TIMEOUT', `no answer from ${endpoint} within ${timeoutMs} ms`));
  });
  const onAbort = (): void => fail(closed());
  signal?.addEventListener('abort', onAbort);
  const report = reportOf(endpoint, {
    cluster: () => transport.cluster(attempt),
    record: async (consistency) => {
      const { entry } = await transport.get({ key: CELL_KEY, consistency }, attempt);
      return entry === null ? null : new TextDecoder().decode(entry.value);
    },
  });
  try {
    return await Promise.race([report, late.promise]);
  } catch (error) {
    throw withEndpoint(endpoint, error);
  } finally {
    cancel();
    signal?.removeEventListener('abort', onAbort);
  }
}
