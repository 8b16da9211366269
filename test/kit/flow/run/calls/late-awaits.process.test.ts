/** Only the errors that the kit gives to a flow are exempt from Node's rule for rejections. */
import { spawnSync } from 'node:child_process';
import { expect, test } from 'vitest';

const SOURCE = new URL('../../../../../src/', import.meta.url).href;

/** Runs a flow that awaits a failed step late. `before` and `after` are further statements. */
function runProgram(before: string, after: string): { status: number | null; stdout: string; stderr: string } {
  const program = `
    import { NonRetryableError, service } from '${SOURCE}kit/index.ts';
    import { simCluster } from '${SOURCE}testing/index.ts';
    ${before}
    const cluster = await simCluster({ seed: 1, nodes: 1 });
    const app = await cluster.startProcess(async (options) => {
      const shop = service('shop', { ...options, onError: (error) => console.log('reported', error.message) });
      shop.flow('order', async (run) => {
        const reserved = (async () => await run.step('reserve', () => Promise.reject(new NonRetryableError('sold out'))))();
        await run.sleep('5s');
        return await reserved.catch(() => 'backorder');
      });
      await shop.start();
      return shop;
    });
    console.log(await app.run((shop) => shop.execute({ name: 'order' }, '1')));
    cluster.close();
    ${after}`;
  return spawnSync(process.execPath, ['--input-type=module', '--eval', program], { encoding: 'utf8' });
}

const OUTPUT = 'reported sold out\nbackorder\n';
const OWN = "Promise.reject(new Error('own'));";

test('the process survives a late await, and still ends at a rejection of its own', () => {
  const { status, stdout, stderr } = runProgram('', OWN);
  expect([status, stdout]).toEqual([1, OUTPUT]);
  expect(stderr).toContain('Error: own');
  expect(stderr).not.toContain('PromiseRejectionHandledWarning');
});

test('a listener of the program gets only its own rejections', () => {
  const listener = "process.on('unhandledRejection', (error) => console.log('unhandled', error.message));";
  expect(runProgram(listener, OWN)).toMatchObject({ status: 0, stdout: `${OUTPUT}unhandled own\n` });
});
