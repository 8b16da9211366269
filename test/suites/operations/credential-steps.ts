/** Steps that replace secrets, tokens and certificates of running nodes. */
import { connect, KvorumError } from '../../../src/client/index.ts';
import { newToken } from './access-steps.ts';
import { servedSerial } from '../../support/authority.ts';
import { newSecret, replaceFile } from './site.ts';
import type { Step, Week } from './week.ts';

const REFUSED_TIMEOUT_MS = 5000;

export const secret: Step = {
  name: 'secret',
  about: 'another cluster secret, without a restart',
  needs: [],
  run: async (week) => {
    const { site, accessTokens } = week;
    const [old, next] = [site.secret, newSecret()];
    await writeSecrets(week, [next, old]);
    await site.everywhere('two secrets', async (machine) => (await site.metric(machine, 'kvorum_secrets')) === 2);
    site.secret = next;
    // Access tokens are made with the first secret, and end with it.
    for (const name of accessTokens.keys()) accessTokens.set(name, await newToken(week, name));
    await week.deploy();
    await writeSecrets(week, [next]);
    await site.everywhere('one secret', async (machine) => (await site.metric(machine, 'kvorum_secrets')) === 1);
    await refusesSecret(week, old);
    // Open connections stay as they are. A node that starts has to connect anew.
    const [first] = site.machines;
    await first?.stop();
    await first?.start();
  },
};

/** Replaces the secret file of each node in turn, as an operator does. */
async function writeSecrets(week: Week, secrets: readonly string[]): Promise<void> {
  for (const { secretFile } of week.site.machines) {
    replaceFile(secretFile, ['# kvorum secrets', ...secrets, ''].join('\n'));
    await week.operationsMore(20);
  }
}

async function refusesSecret({ site }: Week, old: string): Promise<void> {
  const endpoints = site.machines.map(({ peer }) => `kvorum://${peer}`);
  const client = connect(endpoints, { secret: old, name: 'outdated', timeout: REFUSED_TIMEOUT_MS });
  try {
    await client.get('keys/1');
  } catch (error) {
    if (KvorumError.is(error, 'ERR_WRONG_SECRET')) return;
    throw error;
  } finally {
    await client.close();
  }
  throw new Error('a client with the old secret was admitted');
}

export const httpToken: Step = {
  name: 'http-token',
  about: 'another HTTP token, without a restart',
  needs: [],
  run: async (week) => {
    const { site } = week;
    const [old, next] = [site.token, newSecret()];
    for (const { tokenFile } of site.machines) replaceFile(tokenFile, `${old}\n${next}\n`);
    await site.everywhere('accepts the new token', async (machine) => (await site.statusWith(machine, next)) === 200);
    site.token = next;
    await week.deploy();
    for (const { tokenFile } of site.machines) replaceFile(tokenFile, `${next}\n`);
    await site.everywhere('refuses the old token', async (machine) => (await site.statusWith(machine, old)) === 401);
  },
};

export const certificate: Step = {
  name: 'certificate',
  about: 'another TLS certificate for each node, while services use TLS',
  needs: [],
  run: async (week) => {
    const { site } = week;
    week.secure = true;
    await week.deploy();
    await week.operationsMore(50);
    const before = new Map<string, string>();
    for (const { name, https, certFile, keyFile } of site.machines) {
      before.set(name, await servedSerial(https));
      const { certificate: text, key } = site.authority.issue(name);
      replaceFile(certFile, text);
      await week.operationsMore(20);
      replaceFile(keyFile, key);
    }
    await site.everywhere('serves the new certificate', async ({ name, https }) => {
      return (await servedSerial(https)) !== before.get(name);
    });
    // New connections of the service check the new certificates.
    await week.deploy();
  },
};
