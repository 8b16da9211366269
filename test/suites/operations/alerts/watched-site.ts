/** The production site with a service that writes, a Prometheus, and an open console. */
import { execFileSync } from 'node:child_process';
import { readFileSync } from 'node:fs';
import { request } from 'node:https';
import path from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import type { Page } from 'playwright-core';

import { startBrowser } from '../../../../bench/browser.ts';
import type { Finding } from '../../../../src/api/findings.ts';
import { ROOT } from '../../../support/pages.ts';
import { ProductionSite } from '../production-site.ts';
import { Prometheus } from './prometheus.ts';

export const NAMES = ['n1', 'n2', 'n3'] as const;
export const QUOTA_BYTES = 8 * 2 ** 20;
/** File of n3 with the milliseconds that are added to each of its syncs. */
export const DELAY_FILE = 'disk-delay';
const WRITE_EVERY_MS = 300;

/** Problems as doctor or the console shows them. */
export interface Report {
  readonly alerts: readonly string[];
  readonly text: string;
}

export class WatchedSite {
  readonly site: ProductionSite;
  readonly prometheus: Prometheus;
  /** The overview of the console at n1. */
  readonly page: Page;
  #writes = 0;

  /** `cleanup` ends all that is started, also after a failure. */
  static async start(directory: string, factor: number, cleanup: AsyncDisposableStack): Promise<WatchedSite> {
    const slowDisk = path.join(directory, 'slow-disk');
    execFileSync('cc', ['-O2', '-pthread', '-o', slowDisk, path.join(ROOT, 'bench/hosts/slow-disk.c')]);
    const wraps = { n3: [slowDisk, path.join(directory, 'n3', DELAY_FILE)] };
    const site = await ProductionSite.in(directory, { config: { quota: `${QUOTA_BYTES}` }, wraps });
    // A disk of its own can be filled, and the state of the machine's disk raises no alert.
    for (const name of NAMES) {
      const disk = site.fileOf(name, '/var/lib');
      execFileSync('mount', ['-t', 'tmpfs', '-o', 'size=256m', 'kvorum', disk]);
      cleanup.defer(() => void execFileSync('umount', [disk]));
    }
    cleanup.defer(() => site.close());
    await site.start();
    const prometheus = await Prometheus.start(site.fileOf('prometheus', '/etc/prometheus'), factor);
    cleanup.defer(() => prometheus.close());
    const browser = await startBrowser();
    cleanup.defer(() => browser.close());
    const viewport = { width: 1360, height: 900 };
    // The browser does not know the authority of the site.
    const page = await browser.newPage({ viewport, ignoreHTTPSErrors: true, reducedMotion: 'reduce' });
    const watched = new WatchedSite(site, prometheus, page);
    await watched.logIn();
    const writer = setInterval(() => {
      // Writes fail while members are down.
      watched.put('orders/1', 'paid').catch(() => undefined);
    }, WRITE_EVERY_MS);
    cleanup.defer(() => clearInterval(writer));
    return watched;
  }

  private constructor(site: ProductionSite, prometheus: Prometheus, page: Page) {
    this.site = site;
    this.prometheus = prometheus;
    this.page = page;
  }

  /** Opens the console with the operator's present token. */
  async logIn(): Promise<void> {
    const token = readFileSync(path.join(this.site.home, 'root.token'), 'utf8').trim();
    await this.page.goto('about:blank');
    await this.page.goto(`${this.site.urls[0]}/#token=${token}`);
  }

  /** Writes as the service `orders`, with its present files, at each member in turn. */
  put(key: string, value: string): Promise<void> {
    const read = (file: string): string => readFileSync(this.site.fileOf('orders', `/etc/orders/${file}`), 'utf8');
    const url = `${this.site.urls[this.#writes++ % NAMES.length]}/v1/kv/${key}`;
    return new Promise((resolve, reject) => {
      const headers = { authorization: `Bearer ${read('orders.token').trim()}` };
      const sent = request(url, { method: 'PUT', ca: read('ca.crt'), headers }, (response) => {
        response.resume();
        if (response.statusCode! < 300) resolve();
        else reject(new Error(`PUT ${url}: ${response.statusCode}`));
      });
      sent.on('error', reject).end(value);
    });
  }

  /** Runs `kvorum doctor` as the operator. */
  async doctor(): Promise<Report> {
    const { stdout, stderr } = await this.site.kvorum('doctor', '-o', 'json');
    const { findings } = JSON.parse(stdout || '{}') as { findings?: readonly Finding[] };
    if (findings === undefined) return { alerts: [], text: stdout + stderr };
    const problems = findings.filter(({ level }) => level !== 'ok');
    return {
      alerts: distinct(problems.flatMap(({ alert }) => alert ?? [])),
      text: problems.map(({ message }) => message).join('\n'),
    };
  }

  async console(): Promise<Report> {
    const alerts = await this.page.locator('.findings .end').allInnerTexts();
    const texts = await this.page.locator('h1, .findings p:not(.soft)').allInnerTexts();
    return { alerts: distinct(alerts), text: texts.join('\n') };
  }

  /** Stops a member, calls `meanwhile`, and starts it again. */
  async restart(name: string, meanwhile: () => unknown = () => undefined): Promise<void> {
    const member = this.site.members.find((each) => each.name === name)!;
    await member.stop();
    await meanwhile();
    await member.restart();
    // Prometheus sees each state.
    await sleep(2000);
  }
}

function distinct(names: readonly string[]): readonly string[] {
  return [...new Set(names)].toSorted();
}
