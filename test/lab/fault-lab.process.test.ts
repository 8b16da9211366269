/** The lab with real nodes and services. test/suites/package/lab.ts runs it with all faults. */
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { readdirSync, readFileSync } from 'node:fs';
import path from 'node:path';
import { describe, expect, onTestFinished, test, vi } from 'vitest';

import { faultLab, type FaultLab, type LabClient, type LabService } from '../../src/lab/index.ts';
import { until } from '../../src/lab/until.ts';
import { needs } from '../support/needs.ts';
import { testDirectory } from '../support/temporary-directory.ts';
import { processesWith } from './leftovers.ts';

const source = (file: string): string => new URL(`../../${file}`, import.meta.url).href;
/** The example imports the package, whose build may be missing. */
const HOOK = `import { registerHooks } from 'node:module';
registerHooks({ resolve: (name, context, next) => next(name === 'kvorum/client' ? '${source('src/client/index.ts')}' : name, context) });`;
const WALLET = [
  process.execPath,
  `--import=data:text/javascript,${encodeURIComponent(HOOK)}`,
  path.join(import.meta.dirname, '../../examples/wallet/wallet.js'),
];

const server = (handler: string, more = ''): string[] => [
  process.execPath,
  '-e',
  `require('http').createServer(${handler}).listen(process.env.PORT, process.env.HOST); ${more}`,
];

const deposit = (wallet: LabService) => (client: LabClient) =>
  client.record({ op: 'add', key: client.key, input: 1 }, () => wallet.call('POST', `/wallets/${client.key}/deposits`));

/** Starts a lab whose files and processes can be told from all others. */
async function start(nodes: number): Promise<{ lab: FaultLab; left: () => string[] }> {
  const directory = testDirectory();
  vi.stubEnv('TMPDIR', directory);
  const lab = await faultLab({ nodes, seed: 1 });
  onTestFinished(() => lab.close().catch(() => undefined));
  return { lab, left: () => [...processesWith(`TMPDIR=${directory}`), ...readdirSync(directory)] };
}

describe('the fault lab', { ...needs('linux'), timeout: 240_000 }, () => {
  test('a write without a fence is found by a pause of the holder, and explained', async () => {
    const { lab } = await start(1);
    const wallet = await lab.service(WALLET, { env: { MISTAKE: 'no-fence' } });
    const result = await lab.run({ model: 'counter', faults: ['pause-holder'] }, deposit(wallet));

    expect(result.verdict, result.summary).toBe('violation');
    const [sentence = '', cause] = result.summary.split('\n');
    expect(sentence).toMatch(/^An update was lost on "k\d": two calls of add 1 both returned \d+/u);
    expect(cause).toMatch(/wallet-\d was paused while it held lock "wallets\/k\d"/u);
    const page = readFileSync(result.report!, 'utf8');
    expect(page).toContain(`<h1>${sentence.replaceAll('"', '&#34;')}</h1>`);
    expect(page).toMatch(/wallets\/k\d&#34; has expired/u);
  });

  test('a correct service passes a story of faults, and nothing is left', async () => {
    const { lab, left } = await start(3);
    const wallet = await lab.service(WALLET);
    const [first, second] = wallet.instances;
    const faults = async (): Promise<void> => {
      await (await lab.loseAnswers()).heal();
      await lab.throttle(second!);
      await lab.slow(second!, '20ms');
      await lab.stop(first!);
      await lab.cut(await lab.leader(), 'out');
    };
    const result = await lab.run({ model: 'counter', faults }, deposit(wallet));

    expect(result, result.summary).toMatchObject({ verdict: 'ok', report: null });
    expect(result.faults.map(({ nemesis }) => nemesis)).toEqual(['lose-answers', 'throttle', 'slow', 'stop', 'cut']);
    await lab.close();
    await expect.poll(left).toEqual([]);
  });

  test('bad options, and services that do not start, answer or stop, are never ok', async () => {
    const { lab, left } = await start(1);
    const act = async (): Promise<void> => {};
    for (const [call, message] of [
      [() => lab.service('node wallet.js' as never), /a list of words/u],
      [() => lab.service(['x'], { instance: 2 } as never), /no option instance; there are instances/u],
      [() => lab.run({}, act), /needs a model or a check/u],
      [() => lab.run({ model: 'countr' as never }, act), /no model "countr"/u],
      [() => lab.run({ model: 'counter', faults: ['pause' as never] }, act), /no fault "pause"/u],
      [() => lab.run({ model: 'counter' }, (client) => client.record({ op: 'add' }, async () => 'x')), /not fit/u],
      [() => lab.service(['no-such-program']), /could not be started[^]*ENOENT/u],
      [() => lab.service(['sh', '-c', 'echo no database; exit 3']), /exited with code 3[^]*no database/u],
      [() => lab.service(['sh', '-c', 'exit 4'], { ready: false }), /exited with code 4 before it was ready/u],
      [() => lab.run({ model: 'counter', check: true as never }, act), /check must be a function/u],
      [() => lab.service(['sh', '-c', 'sleep 600 & wait'], { startTimeout: 100 }), /did not listen.*PORT/u],
    ] as const) {
      await expect(call()).rejects.toMatchObject({
        code: expect.stringMatching(/^ERR_/u),
        message: expect.stringMatching(message),
      });
    }

    const mute = await lab.service(server('() => {}', "process.on('SIGTERM', () => {})"), {
      instances: 1,
      stopTimeout: 100,
    });
    const result = await lab.run({ model: 'counter', timeout: 300 }, deposit(mute));
    expect(result).toMatchObject({
      verdict: 'void',
      summary: expect.stringMatching(/no successful operation[^]*no answer/u),
    });
    await expect(lab.close()).rejects.toThrow(/service-1 did not exit within .* of SIGTERM/u);
    await expect.poll(left).toEqual([]);
  });

  test('a failed check is a violation, a crash is named, and a run without a fault is void', async () => {
    const { lab } = await start(1);
    const shop = await lab.service(server("(q, a) => q.url === '/exit' ? process.exit(7) : a.end('{}')"), {
      instances: 1,
    });
    const pay = (client: LabClient): Promise<unknown> => client.record({ op: 'pay' }, () => shop.call('POST', '/', {}));
    const check = (): never => {
      throw new Error('payment 7 was booked twice');
    };
    const faults = async (): Promise<void> => {
      await expect(shop.call('POST', '/exit')).rejects.toThrow('fetch failed');
    };
    const { verdict, summary } = await lab.run({ check, faults }, pay);
    expect(verdict).toBe('violation');
    expect(summary).toMatch(
      /^The final check failed: payment 7 was booked twice.\nservice-1 exited with code 7 by itself/u,
    );

    expect(await lab.run({ check: () => undefined, faults: ['pause-holder'], rate: 100 }, pay)).toMatchObject({
      verdict: 'void',
      skipped: { 'pause-holder': 'nothing to aim at' },
    });
    const refused = await lab.run({ check: () => false, faults: async () => {}, rate: 100 }, pay);
    expect(refused).toMatchObject({ verdict: 'violation', summary: expect.stringContaining('returned false') });
  });

  test('an instance that has crashed stays down when it is killed, and close kills one that starts', async () => {
    const { lab, left } = await start(1);
    const shop = await lab.service(server('() => process.exit(7)'), { instances: 1 });
    const instance = shop.instances[0]!;
    await expect(shop.call('POST', '/')).rejects.toThrow('fetch failed');
    await until(() => !instance.alive, { what: 'the crash', pollMs: 1 });
    await lab.kill(instance);

    // The request for its readiness gets no answer, and takes longer than `close`.
    const mute = lab.service(server('() => console.log("asked")'), { name: 'mute', instances: 1, ready: '/' });
    const outcome = mute.catch((error: unknown) => error);
    await until(() => readFileSync(path.join(lab.directory, 'mute-1.log'), 'utf8').includes('asked'), {
      what: 'the request',
    });
    expect(instance.alive).toBe(false);
    await lab.close();
    expect(left().filter((each) => each.includes('createServer'))).toEqual([]);
    expect(await outcome).toMatchObject({ code: 'ERR_CLOSED' });
  });

  test.each(['SIGINT', 'SIGKILL'] as const)(
    '%s to the group of the test leaves nothing, even if all is paused',
    async (signal) => {
      const directory = testDirectory();
      const program = `const { faultLab } = await import('${source('src/lab/index.ts')}');
      const lab = await faultLab({ nodes: 1 });
      const worker = await lab.service(['sh', '-c', 'sleep 600 & wait'], { ready: false });
      for (const target of [lab.nodes[0], worker.instances[0]]) await lab.pause(target);
      console.log('paused');`;
      const child = spawn(process.execPath, ['--input-type=module', '-e', program], {
        env: { ...process.env, TMPDIR: directory },
        stdio: ['ignore', 'pipe', 'inherit'],
        detached: true,
      });
      onTestFinished(() => void child.kill('SIGKILL'));
      await once(child.stdout, 'data');
      const left = (): string[] => [...processesWith(`TMPDIR=${directory}`), ...readdirSync(directory)];
      expect(left().length).toBeGreaterThan(5);

      process.kill(-child.pid!, signal);
      await until(() => left().length === 0, { what: 'nothing is left', explain: () => left().join('\n') });
    },
  );
});
