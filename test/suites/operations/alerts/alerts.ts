/**
 * `npm run alerts -- [options]`: the alert drill. See
 * docs/internals/how-it-is-tested.md#alert-drill. The npm script gives it a mount namespace of its
 * own, for the disks of the members.
 */
import { mkdtempSync, rmSync } from 'node:fs';
import os from 'node:os';
import path from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { isDeepStrictEqual, parseArgs } from 'node:util';

import { messageOf } from '../../../../src/errors.ts';
import { until } from '../../../../src/lab/until.ts';
import { findProgram } from '../../../support/installed.ts';
import { CASES, FAILED_BACKUP, type AlertCase, type Incident } from './alert-cases.ts';
import { NAMES, WatchedSite, type Report } from './watched-site.ts';

/** Divides all durations of Prometheus. The members keep their own. */
const FACTOR = 10;
/** Limits the wait for an alert to begin or end. The slowest rule that is tried waits 10 min. */
const PATIENCE_MS = (20 * 60_000) / FACTOR + 60_000;
/** Time without a pending alert, after which none can follow. Members reload files each 10 s. */
const QUIET_MS = 12_000;

const USAGE = `npm run alerts -- [options]

  --case NAME     only this case; may be repeated
  --keep          keeps the logs, and a picture of the console in each incident
  --help

cases:
${CASES.map((each) => `  ${each.name.padEnd(21)} ${'alert' in each ? each.alert : 'no alert'}`).join('\n')}

Exit code 0: each incident has raised its alert, each remedy has ended it, and no other alert has fired. Else 1.
`;

function say(text: string): void {
  process.stdout.write(`${text}\n`);
}

function row([name = '', alerts = '', ...cells]: readonly string[]): string {
  return [name.padEnd(21), alerts.padEnd(40), ...cells.map((cell) => cell.padStart(12))].join(' ');
}

function secondsSince(ms: number): string {
  return `${Math.round((performance.now() - ms) / 1000)} s`;
}

/** Waits until doctor and the console name `alerts`, at most `also` besides, and fitting texts. */
async function expectReports(
  watched: WatchedSite,
  alerts: readonly string[],
  fits: (text: string) => boolean,
  also?: string,
): Promise<void> {
  for (const source of ['doctor', 'console'] as const) {
    let last: Report | null = null;
    const agrees = async (): Promise<boolean> => {
      last = await watched[source]();
      return (
        isDeepStrictEqual(
          last.alerts.filter((alert) => alert !== also),
          alerts,
        ) && fits(last.text)
      );
    };
    const what = `the ${source} agrees with Prometheus`;
    await until(agrees, { what, timeoutMs: 30_000, pollMs: 2000, explain: () => JSON.stringify(last) });
  }
}

/** Waits until no alert is even pending, and doctor and the console are content. */
async function expectQuiet(watched: WatchedSite): Promise<void> {
  await sleep(QUIET_MS);
  let active: readonly string[] = [];
  const isQuiet = async (): Promise<boolean> => {
    active = await watched.prometheus.activeSince(performance.now() - QUIET_MS);
    return active.length === 0;
  };
  await until(isQuiet, { what: 'all alerts end', timeoutMs: PATIENCE_MS, pollMs: 1000, explain: () => active.join() });
  await expectReports(watched, [], (text) => !/ERR_|No connection/u.test(text));
}

/** Returns the times until the alert has fired, and from the remedy until it has ended. */
async function runIncident(watched: WatchedSite, incident: Incident, directory: string): Promise<readonly string[]> {
  const { name, alert, says, isSilent } = incident;
  const waitUntilFiring = async (isFiring: boolean): Promise<void> => {
    await until(async () => (await watched.prometheus.firing()).includes(alert) === isFiring, {
      what: `${alert} ${isFiring ? 'fires' : 'ends'}`,
      timeoutMs: PATIENCE_MS,
      pollMs: 500,
    });
  };
  const causedMs = performance.now();
  const remedy = await incident.cause(watched);
  await waitUntilFiring(true);
  const firedAfter = secondsSince(causedMs);
  await expectReports(watched, isSilent ? [] : [alert], (text) => says.test(text), incident.also);
  await watched.page.screenshot({ path: path.join(directory, `${name}.png`) });
  if (!(await watched.prometheus.firing()).includes(alert)) throw new Error(`${alert} has ended without a remedy`);
  const remedyMs = performance.now();
  await remedy();
  await waitUntilFiring(false);
  return [firedAfter, secondsSince(remedyMs)];
}

/** Returns the cells of the case's row. Throws if it has failed. */
async function runCase(watched: WatchedSite, each: AlertCase, directory: string): Promise<readonly string[]> {
  const beganMs = performance.now();
  const isIncident = 'alert' in each;
  const times = isIncident ? await runIncident(watched, each, directory) : await each.perform(watched).then(() => []);
  await expectQuiet(watched);
  // The service can write at each member.
  for (const _ of NAMES) await watched.put('orders/1', 'paid');
  const fired = await watched.prometheus.firedSince(beganMs);
  const wrong = fired.filter((alert) => !isIncident || (alert !== each.alert && alert !== each.also));
  if (wrong.length > 0) throw new Error(`false alarm: ${wrong.join(', ')}`);
  return [fired.join(', ') || 'none', ...times];
}

/** A failed case ends the drill, because the next one needs a healthy cluster. */
async function runDrill(cases: readonly AlertCase[], directory: string): Promise<boolean> {
  await using cleanup = new AsyncDisposableStack();
  const watched = await WatchedSite.start(directory, FACTOR, cleanup);
  if (!cases.includes(FAILED_BACKUP)) {
    await watched.site.run('kvorum snapshot save backup.kvorum');
    await expectQuiet(watched);
  }
  say(
    `the durations of Prometheus are divided by ${FACTOR}\n\n${row(['CASE', 'ALERTS', 'FIRED AFTER', 'ENDED AFTER'])}`,
  );
  for (const each of cases) {
    try {
      say(row([each.name, ...(await runCase(watched, each, directory))]).trimEnd());
    } catch (error) {
      say(`${each.name}: FAILED: ${messageOf(error)}`);
      return false;
    }
  }
  return true;
}

async function main(): Promise<number> {
  const { values } = parseArgs({
    options: {
      case: { type: 'string', multiple: true, default: [] },
      keep: { type: 'boolean', default: false },
      help: { type: 'boolean', default: false },
    },
  });
  if (values.help) {
    say(USAGE);
    return 0;
  }
  const unknown = values.case.find((name) => CASES.every((each) => each.name !== name));
  if (unknown !== undefined) throw new RangeError(`--case: there is no case "${unknown}"`);
  const missing = ['prometheus', 'openssl', 'cc'].find((program) => findProgram(program) === null);
  if (missing !== undefined) throw new RangeError(`${missing} is not installed: run \`.ci/setup release\``);
  const cases = CASES.filter(({ name }) => values.case.length === 0 || values.case.includes(name));
  const directory = mkdtempSync(path.join(os.tmpdir(), 'kvorum-alerts-'));
  let hasPassed = false;
  try {
    hasPassed = await runDrill(cases, directory);
  } finally {
    if (hasPassed && !values.keep) rmSync(directory, { recursive: true, maxRetries: 3 });
    else say(`\nlogs and pictures: ${directory}`);
  }
  return hasPassed ? 0 : 1;
}

// The members and Prometheus end with this process.
process.on('SIGINT', () => process.exit(130)).on('SIGTERM', () => process.exit(143));

try {
  process.exit(await main());
} catch (error) {
  const isUsage =
    error instanceof RangeError || (error as { code?: string }).code?.startsWith('ERR_PARSE_ARGS') === true;
  process.stderr.write(`${isUsage ? `${(error as Error).message} (--help says more)` : (error as Error).stack}\n`);
  process.exit(1);
}
