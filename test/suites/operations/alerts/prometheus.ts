/** A real Prometheus with the files of the production page, whose durations are shortened. */
import type { ChildProcess } from 'node:child_process';
import { closeSync, openSync, readFileSync, writeFileSync } from 'node:fs';
import path from 'node:path';

import { until } from '../../../../src/lab/until.ts';
import { spawnBound } from '../../../support/processes/bound-child.ts';
import { freePorts } from '../../../support/processes/ports.ts';

const UNIT_MS: Readonly<Record<string, number>> = { s: 1000, m: 60_000, h: 3_600_000 };

/** Divides the intervals of a configuration, and the waits, ranges and offsets of rules. */
export function shortened(text: string, factor: number): string {
  return text.replaceAll(
    /(?<=\bfor: |_interval: |\boffset |\[)(\d+)([smh])\b/gu,
    (_, count: string, unit: string) => `${Math.ceil((Number(count) * UNIT_MS[unit]!) / factor)}ms`,
  );
}

export interface Sample {
  readonly labels: Readonly<Record<string, string>>;
  readonly value: number;
}

export class Prometheus {
  readonly #child: ChildProcess;
  readonly #url: string;

  /** `directory` has prometheus.yml and alerts.yml, and gets the data and the log. */
  static async start(directory: string, factor: number): Promise<Prometheus> {
    const at = (file: string): string => path.join(directory, file);
    for (const file of [at('prometheus.yml'), at('alerts.yml')]) {
      writeFileSync(file, shortened(readFileSync(file, 'utf8'), factor));
    }
    const address = `127.0.0.1:${(await freePorts(1))[0]}`;
    const log = openSync(at('log'), 'a');
    const args = [`--config.file=${at('prometheus.yml')}`, `--storage.tsdb.path=${at('data')}`];
    const child = spawnBound(['prometheus', ...args, `--web.listen-address=${address}`], {
      stdio: ['ignore', log, log],
    });
    closeSync(log);
    const prometheus = new Prometheus(child, `http://${address}`);
    await until(async () => (await prometheus.query('up == 1')).length === 3, {
      what: 'Prometheus scrapes all members',
      pollMs: 500,
      explain: () => readFileSync(at('log'), 'utf8'),
    });
    return prometheus;
  }

  private constructor(child: ChildProcess, url: string) {
    this.#child = child;
    this.#url = url;
  }

  async query(query: string): Promise<readonly Sample[]> {
    const response = await fetch(`${this.#url}/api/v1/query?${new URLSearchParams({ query }).toString()}`);
    if (!response.ok) throw new Error(`${query}: ${await response.text()}`);
    const { data } = (await response.json()) as {
      data: { result: { metric: Record<string, string>; value: [number, string] }[] };
    };
    return data.result.map(({ metric, value }) => ({ labels: metric, value: Number(value[1]) }));
  }

  /** Returns the alerts that fire now. */
  firing(): Promise<readonly string[]> {
    return this.#alerts('ALERTS{alertstate="firing"}');
  }

  /** Returns the alerts that were pending or firing since this value of `performance.now()`. */
  activeSince(sinceMs: number): Promise<readonly string[]> {
    return this.#alerts(`max_over_time(ALERTS[${Math.ceil(performance.now() - sinceMs)}ms])`);
  }

  firedSince(sinceMs: number): Promise<readonly string[]> {
    return this.#alerts(`max_over_time(ALERTS{alertstate="firing"}[${Math.ceil(performance.now() - sinceMs)}ms])`);
  }

  async #alerts(query: string): Promise<readonly string[]> {
    return [...new Set((await this.query(query)).map(({ labels }) => labels['alertname']!))].toSorted();
  }

  close(): void {
    this.#child.kill('SIGKILL');
  }
}
