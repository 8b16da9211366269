/** Tests lists of secrets, and what a node does if they change. */
import { describe, expect, test } from 'vitest';
import { Credentials } from '../../../src/node/identity/credentials.ts';
import { stageSecret } from '../../../src/node/records/join-records.ts';
import {
  checkSecrets,
  secretCredential,
  secretFingerprint,
  secretsIn,
  textOf,
} from '../../../src/node/options/secrets.ts';
import { agentKeyOf } from '../../../src/transport/handshake/proof.ts';
import { openMemoryStore } from '../../../src/storage/memory/memory-store.ts';

const ONE = 'the first secret of all';
const TWO = 'the second secret of all';

const list = (...secrets: readonly string[]): string => ['# kvorum secrets', ...secrets, ''].join('\n');
const PEM = `-----BEGIN PRIVATE KEY-----\n${'M'.repeat(64)}\n-----END PRIVATE KEY-----`;

describe('secretsIn', () => {
  test('returns the lines after the mark, without empty lines and white space', () => {
    expect(secretsIn(`${ONE}\n`)).toEqual([ONE]);
    expect(secretsIn(`\uFEFF# Kvorum secrets\r\n${ONE}\r\n\n  "${TWO}" \n`)).toEqual([ONE, TWO]);
  });

  test('never takes a comment in a list for a secret, or a second copy of the first line', () => {
    expect(secretsIn(list('# kvorum secrets', ONE, TWO))).toEqual([ONE, TWO]);
    expect(secretsIn(list(TWO, '"# Kvorum secrets"', ONE))).toEqual([TWO, ONE]);
    expect(secretsIn(list('# the old secret, until January', ONE, '#'))).toEqual([ONE]);
  });

  test('refuses a list with a secret that was commented out, and takes one in quotes', () => {
    expect(() => secretsIn(list(`#${ONE}`, TWO))).toThrow(/^line 2 of the list of secrets begins with "#"/u);
    expect(() => secretsIn(list(TWO, ` #${ONE}`))).toThrow(/^line 3 of the list/u);
    const secrets = ['#1 secret of all', TWO];
    expect(secretsIn(list('"#1 secret of all"', TWO))).toEqual(secrets);
    expect(secretsIn(textOf(secrets)!)).toEqual(secrets);
    // Without the first line of a list, this is the whole secret.
    expect(secretsIn('#1 secret of all\n')).toEqual(['#1 secret of all']);
  });

  test.each([
    ['lines of random text, as `openssl rand -base64 64` has', `${'a'.repeat(64)}\n${'b'.repeat(24)}`],
    ['a private key, whose first line everybody knows', PEM],
    ['a comment', `# the secret of production\n${ONE}`],
  ])('takes a text with %s as one secret', (_, text) => {
    expect(secretsIn(text)).toEqual([text]);
    expect(secretCredential(text)).toEqual({ secret: text });
  });

  test.each([
    ['no secret', list()],
    ['only a second copy of the first line', list('# kvorum secrets')],
    ['a short secret', list(ONE, 'short')],
    ['five secrets', list(...Array.from({ length: 5 }, (_, i) => ONE + i))],
  ])('refuses a list with %s', (_, text) => {
    expect(() => secretsIn(text)).toThrow(/expected 1 to 4 secrets/u);
  });
});

test('a node proves the first secret, and accepts each one', () => {
  expect(secretCredential(ONE)).toEqual({ secret: ONE });
  expect(secretCredential([ONE, TWO])).toEqual({ secret: ONE, others: [TWO] });
  expect(secretCredential(list(ONE, TWO))).toEqual({ secret: ONE, others: [TWO] });
  expect(secretCredential(` ${ONE}`)).toEqual({ secret: ONE });
});

test('the fingerprint of a secret is short, and the same on all nodes', () => {
  const numbers = Array.from({ length: 1000 }, (_, i) => secretFingerprint(ONE + i));
  expect(numbers.every((number) => number >= 0 && number < 65_536)).toBe(true);
  expect(new Set(numbers).size).toBeGreaterThan(950);
  expect(secretFingerprint(ONE)).toBe(secretFingerprint(secretsIn(` ${ONE}\n`)[0]!));
});

describe('a secret that changes while the node runs', () => {
  async function credentials(read: () => string): Promise<{ node: Credentials; lines: string[] }> {
    const lines: string[] = [];
    const log =
      (level: string) =>
      (_: object, message: string): void =>
        void lines.push(`${level}: ${message}`);
    const logger = { debug: log('debug'), info: log('info'), warn: log('warn'), error: log('error') };
    const store = await openMemoryStore({ schedule: (task) => setImmediate(task), now: () => 0 });
    return { node: new Credentials(store, { secret: read, joinToken: null, name: 'n1', logger }), lines };
  }

  test.each(['a'.repeat(16), 'test test test test', list(ONE, '1212121212121212')])(
    '%j is refused, because it can be guessed',
    (text) => expect(() => checkSecrets(text)).toThrow('can be guessed'),
  );

  test('is used from the next handshake on', async () => {
    let text = ONE;
    const { node, lines } = await credentials(() => text);
    expect([node.current(), node.secrets.length]).toEqual([{ secret: ONE }, 1]);
    text = list(TWO, ONE);
    expect(node.current()).toMatchObject({ secret: TWO });
    expect([node.secrets.length, node.tokenSecret]).toEqual([2, TWO]);
    text = TWO;
    expect([node.current(), node.secrets.length]).toEqual([{ secret: TWO }, 1]);
    expect(lines).toEqual(['info: secret read again', 'info: secret read again']);
  });

  test('stays as it was if the new one cannot be read, is too short or is no list', async () => {
    let text = ONE;
    const { node, lines } = await credentials(() => {
      if (text === '') throw new Error('ENOENT: no such file');
      return text;
    });
    for (text of ['', 'short', list(ONE, 'short'), list(`#${ONE}`, TWO), TWO, `${ONE}\n${TWO}`, ONE + TWO]) {
      expect(node.current()).toEqual({ secret: ONE });
      expect(node.current()).toEqual({ secret: ONE });
    }
    expect(lines).toEqual([
      expect.stringMatching(/^error: .*former one stays valid: ENOENT/u),
      expect.stringMatching(/^error: .*at least 16 bytes$/u),
      expect.stringMatching(/^error: .*expected 1 to 4 secrets/u),
      expect.stringMatching(/^error: .*line 2 of the list of secrets begins with "#"/u),
      expect.stringMatching(/^error: .*no former secret is left/u),
      expect.stringMatching(/^error: .*several secrets need the first line of a list/u),
      expect.stringMatching(/^error: .*no former secret is left/u),
    ]);
  });

  test('a received secret of several lines is stored only alone, so that none of its lines is a secret', async () => {
    const store = await openMemoryStore({ schedule: (task) => setImmediate(task), now: () => 0 });
    const logger = { debug: () => {}, info: () => {}, warn: () => {}, error: () => {} };
    const node = new Credentials(store, { secret: null, joinToken: null, name: 'n4', logger });
    stageSecret(store, ONE);
    expect(node.receive({ secrets: [ONE, PEM] })).toBe(false);
    expect(node.secrets).toEqual([ONE]);
    expect(node.receive({ secrets: [PEM] })).toBe(true);
    expect(node.secrets).toEqual([PEM]);
    expect(node.receive({ secrets: [ONE, TWO] })).toBe(true);
    expect(node.secrets).toEqual([ONE, TWO]);
  });

  test('a member that receives a secret with quotes of its own still shares it with the others', async () => {
    const store = await openMemoryStore({ schedule: (task) => setImmediate(task), now: () => 0 });
    const logger = { debug: () => {}, info: () => {}, warn: () => {}, error: () => {} };
    const joined = new Credentials(store, { secret: null, joinToken: null, name: 'n4', logger });
    stageSecret(store, ONE);
    const { node } = await credentials(() => `"'${TWO}'"`);
    expect(node.current()).toEqual({ secret: `'${TWO}'` });
    expect(joined.receive({ secrets: node.secrets })).toBe(true);
    expect(Object.values(joined.current()!).flat()).toContain(`'${TWO}'`);
  });

  test('an agent keeps its former keys, so that a wrong one does not lock it out', async () => {
    const store = await openMemoryStore({ schedule: (task) => setImmediate(task), now: () => 0 });
    const logger = { debug: () => {}, info: () => {}, warn: () => {}, error: () => {} };
    const agent = new Credentials(store, { secret: null, joinToken: null, name: 'a1', logger });
    stageSecret(store, ONE);
    expect(agent.forgetSecret()).toBe(true);
    expect(agent.current()).toEqual({ agentKey: agentKeyOf(ONE) });
    expect(agent.receive({ agentKeys: [agentKeyOf(ONE), agentKeyOf(TWO)] })).toBe(true);
    expect(agent.current()).toEqual({ agentKey: agentKeyOf(ONE), others: [agentKeyOf(TWO)] });
    expect(agent.receive({ agentKeys: ['made up by another agent'] })).toBe(true);
    expect(agent.current()).toMatchObject({ others: [agentKeyOf(ONE), agentKeyOf(TWO)] });
    expect(agent.receive({ agentKeys: [agentKeyOf(TWO)] })).toBe(false);
  });
});
