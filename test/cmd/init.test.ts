/** Tests the files of `kvorum init`. test/docs/install.process.test.ts runs members with them. */
import { createPrivateKey, X509Certificate } from 'node:crypto';
import { mkdirSync, readdirSync, readFileSync, rmSync, statSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { beforeEach, expect, test, vi } from 'vitest';

import { parseJsonText } from '../../cmd/parsing/json-reader.ts';
import { tokenWarning } from '../../cmd/init/token-warning.ts';
import { noNode } from '../../cmd/requests/unreachable.ts';
import { secretsIn } from '../../src/node/options/secrets.ts';
import { verifyAccessToken } from '../../src/transport/handshake/access-token.ts';
import { needs } from '../support/needs.ts';
import { testDirectory } from '../support/temporary-directory.ts';
import { inProcess, type Ended } from '../support/in-process-cli.ts';

const THREE = 'n1=10.0.0.1,n2=10.0.0.2,n3=10.0.0.3';
const DAY_MS = 86_400_000;

let parent: string;
beforeEach(() => {
  parent = testDirectory();
});

const at = (file = ''): string => path.join(parent, 'cluster', file);
const read = (file: string): string => readFileSync(at(file), 'utf8');
const configOf = (name: string) => parseJsonText(read(`${name}/kvorum.json`)) as Record<string, string>;
const certificateOf = (file: string): X509Certificate => new X509Certificate(read(file));
const init = (...args: readonly string[]): Promise<Ended> => inProcess(['init', '--dir', at(), ...args]);

async function succeed(...args: readonly string[]): Promise<string> {
  const { code, stdout, stderr } = await init(...args);
  expect({ code, stderr }).toEqual({ code: 0, stderr: '' });
  return stdout;
}

/** Returns all files and folders below the directory of the test, with their contents. */
function contents(): Record<string, string> {
  const entries = readdirSync(parent, { recursive: true, withFileTypes: true }).map((entry) => {
    const file = path.join(entry.parentPath, entry.name);
    return [path.relative(at(), file).replaceAll(path.sep, '/'), entry.isFile() ? readFileSync(file, 'utf8') : ''];
  });
  return Object.fromEntries(entries) as Record<string, string>;
}

async function refuse(args: readonly string[], message: string): Promise<void> {
  const before = contents();
  const { code, stdout, stderr } = await init(...args);
  expect({ code, stdout, stderr }).toEqual({ code: 2, stdout: '', stderr: expect.stringContaining(message) });
  expect(contents()).toEqual(before);
}

test('each member gets a certificate for its address, and the addresses of all members', async () => {
  const output = await succeed(' n1 = 10.0.0.1, n2=DB.Example.com.:7301:7243,', 'n3=FD00:0::3');
  expect(configOf('n2')).toMatchObject({
    name: 'n2',
    initialCluster: 'n1=10.0.0.1:7201,n2=db.example.com:7301,n3=[fd00::3]:7201',
    join: '10.0.0.1:7201,db.example.com:7301,[fd00::3]:7201',
    https: '0.0.0.0:7243',
    http: 'off',
  });
  expect(read('client.json')).toContain('https://10.0.0.1:7143,https://db.example.com:7243,https://[fd00::3]:7143');
  const [n1, n2, n3] = ['n1', 'n2', 'n3'].map((name) => certificateOf(`${name}/kvorum.crt`));
  expect([n1!.checkIP('10.0.0.1'), n2!.checkHost('db.example.com'), n3!.checkIP('fd00::3')]).not.toContain(undefined);
  expect([n1!.ca, n1!.checkIP('10.0.0.2'), n1!.verify(certificateOf('ca.crt').publicKey)]).toEqual([
    false,
    undefined,
    true,
  ]);
  expect(n1!.checkPrivateKey(createPrivateKey(read('n1/kvorum.key')))).toBe(true);
  for (const file of ['kvorum.secret', 'root.token']) expect(output).not.toContain(read(file).trim());
  expect(Object.values(contents()).filter((text) => text === read('ca.key'))).toHaveLength(1);
});

test('all files and folders are for their owner only, whatever the umask', needs('posix'), async () => {
  const umask = process.umask(0);
  await succeed(THREE).finally(() => process.umask(umask));
  expect(Object.keys(contents()).filter((file) => (statSync(at(file)).mode & 0o077) !== 0)).toEqual([]);
});

test.each([
  [[], 'name the members'],
  [['n1=10.0.0.1,n1=10.0.0.2'], 'the name n1 is given twice'],
  [['n1=10.0.0.1', 'N1=10.0.0.2'], 'differ only in their case'],
  [['n1=10.0.0.1,n2=10.0.0.1'], 'n1 and n2 both have the address 10.0.0.1:7201'],
  [['n1=10.0.0.1,n2=10.0.0.1:7202'], 'both have the address 10.0.0.1:7143'],
  [['n1=10.0.0.1:7143'], 'as its peer port and its HTTPS port'],
  [['10.0.0.1,10.0.0.2'], 'write NAME=HOST'],
  [['n1=10.0.0.256'], 'the host "10.0.0.256" is no IP address and no host name'],
  [['n1=10.0.1'], 'is no IP address'],
  [['n1='], 'is no IP address'],
  [["n1=a';reboot"], 'is no IP address'],
  [['n1=https://10.0.0.1'], 'the address is not HOST'],
  [['n1=0.0.0.0'], 'is not the address of one machine'],
  [['n1=10.0.0.1:70000'], 'the peer port "70000" is not a port'],
  [['n1=127.0.0.1,n2=10.0.0.2'], 'n2 at 10.0.0.2 cannot reach n1 at 127.0.0.1'],
  [['../n1=10.0.0.1'], 'is not a node name'],
  [['ca.key=10.0.0.1'], 'give the member another name'],
  [[THREE, '--set', 'quota=much'], 'the value is not a size'],
  [[THREE, '--set', 'voters=4'], '3, 5, 7'],
  [[THREE, '--set', 'qouta=1GiB'], 'no such option'],
  [[THREE, '--set', 'name=n1'], 'cannot be set for all members'],
  [[THREE, '--set', 'backupEvery=30m'], 'would not start: --backup-every and --backup-keep need --backup-to'],
  [[THREE, '--set', 'backupTo=gs://backups'], 'must be a path or s3://'],
  [[THREE, '--set', 'backupTo=/var/lib/kvorum/backups'], 'is in the data directory'],
  [[THREE, '--set', 'heartbeat=1s'], 'at least twice --heartbeat'],
  [[THREE, '--new', 'secret'], 'has no cluster to change'],
])('bad input changes nothing: %j', async (args, message) => {
  await refuse(args, message);
});

test('a folder in use is refused, and so is a second cluster in the folder of the first', async () => {
  mkdirSync(at());
  writeFileSync(at('thesis.txt'), 'mine');
  await refuse([THREE], 'has thesis.txt, and is no folder of kvorum init');
  rmSync(at('thesis.txt'));
  await succeed(THREE);
  await refuse(['n1=10.1.0.1,n2=10.1.0.2,n3=10.1.0.3'], 'is the member at 10.0.0.1:7201:7143');
  await refuse(['n4=10.0.0.3'], 'n3 and n4 both have the address');
  mkdirSync(at('n4'));
  writeFileSync(at('n4/notes'), 'mine');
  await refuse(['n4=10.0.0.4'], 'is in use');
});

test.each([
  ['access.json', '{ "principals": { "a": { "roles": ["boss"] } } }', 'boss is none of'],
  ['kvorum.secret', '', 'at least 16 bytes'],
  ['ca.key', 'lost', 'has no private key'],
  ['ca.crt', '', 'has no certificate'],
  ['n3/kvorum.json', '{ "name": "n3"', 'a closing } is missing'],
  ['n3/kvorum.json', '{ "name": "n1" }', '"name" must be n3'],
  ['client.json', '[]', 'is not a JSON object'],
])('a damaged %s is named, and not replaced', async (file, text, message) => {
  await succeed(THREE);
  writeFileSync(at(file), text);
  await refuse([], `${at(file)}: `);
  await refuse(['n4=10.0.0.4'], message);
});

test('a file that cannot be written leaves all others as they were', async () => {
  await succeed(THREE);
  mkdirSync(at('n3/.kvorum.key.new/in-the-way'), { recursive: true });
  await refuse(['n0=10.0.0.9'], at('n3/kvorum.key'));
});

test('run again, it renews certificates and the token, and changes nothing else', async () => {
  await succeed(THREE);
  writeFileSync(at('orders.token'), 'mine');
  writeFileSync(
    at('n2/kvorum.json'),
    read('n2/kvorum.json').replace('{', '{\n  // The slow machine.\n  "keepLead": true,'),
  );
  const before = contents();
  for (const args of [[], [THREE], ['n2=10.0.0.2']]) {
    await succeed(...args);
    const after = contents();
    expect(Object.keys(after).toSorted()).toEqual(Object.keys(before).toSorted());
    const renewed = ['n1', 'n2', 'n3'].flatMap((name) => [`${name}/kvorum.crt`, `${name}/kvorum.key`]);
    expect(
      Object.keys(after)
        .filter((file) => after[file] !== before[file])
        .toSorted(),
    ).toEqual([...renewed, 'root.token']);
  }
});

test('a further machine gets the option voters, and so becomes a spare', async () => {
  await succeed(THREE, '--set', 'voters=3');
  expect(await succeed('n4=10.0.0.4')).not.toContain('warning');
  for (const name of ['n1', 'n4']) expect(configOf(name)).toMatchObject({ voters: '3' });
});

test('a new member gets the options and variables of the others, and all learn its address', async () => {
  await succeed(THREE, '--set', 'quota=8GiB', '--set', 'keep-history=1h');
  // As Notepad saves it.
  const edited = read('n1/kvorum.json').replace('{', '\uFEFF{\n  // Mine.\n  "keepLead": true,');
  writeFileSync(at('n1/kvorum.json'), edited.replaceAll('\n', '\r\n'));
  writeFileSync(at('kvorum.env'), 'AWS_REGION=eu-1\n');
  expect(await succeed('n4=10.0.0.4', '--set', 'keepHistory=')).toContain('n1, n2, n3, n4 (new: n4)');
  expect(configOf('n4')).toEqual({ ...configOf('n2'), name: 'n4', https: '10.0.0.4:7143' });
  expect(configOf('n1')).toMatchObject({
    keepLead: true,
    quota: '8GiB',
    join: expect.stringContaining('10.0.0.4:7201'),
  });
  expect([read('n1/kvorum.json').includes('// Mine.'), 'keepHistory' in configOf('n1')]).toEqual([true, false]);
  expect(['kvorum.env', 'kvorum.secret'].map((file) => read(`n4/${file}`))).toEqual([
    read('kvorum.env'),
    read('kvorum.secret'),
  ]);

  rmSync(at('n3'), { recursive: true });
  await succeed();
  expect(read('n1/kvorum.json') + read('client.json')).not.toContain('10.0.0.3');
});

test("the secret changes in two steps, each of which may be repeated, and the admin's token is valid in both", async () => {
  await succeed(THREE);
  const lists = (): unknown => ['kvorum.secret', 'n3/kvorum.secret'].map((file) => secretsIn(read(file)));
  const signs = (secret: string): boolean => verifyAccessToken(read('root.token').trim(), [secret]) !== null;
  const old = read('kvorum.secret').trim();
  await succeed('--new', 'secret');
  const [next = ''] = secretsIn(read('kvorum.secret'));
  await succeed('--new', 'secret');
  // The members do not have the new secret yet.
  expect([lists(), signs(old)]).toEqual([
    [
      [next, old],
      [next, old],
    ],
    true,
  ]);
  for (const _ of [1, 2]) await succeed('--drop-old', 'secret');
  expect([lists(), signs(next)]).toEqual([[[next], [next]], true]);
  expect(secretsIn(read('kvorum.secret.old'))).toEqual([next, old]);
});

test('a new CA signs only from the next run on, and the old one stays while a member needs it', async () => {
  await succeed(THREE);
  const [old, certificate, key] = ['ca.crt', 'n1/kvorum.crt', 'ca.key'].map(read);
  await succeed('--new', 'ca');
  expect(await succeed('--new', 'ca')).toContain('has a new CA already');
  expect([read('ca.crt').endsWith(old!), read('n1/kvorum.crt'), read('ca.key.old')]).toEqual([true, certificate, key]);
  await refuse(['--drop-old', 'ca'], 'n1 has a certificate of the old CA');
  expect(await succeed()).toContain('install them only when all callers have ca.crt');
  await succeed('--drop-old', 'ca');
  expect(read('ca.crt')).not.toContain(old);
  expect(certificateOf('n1/kvorum.crt').verify(certificateOf('ca.crt').publicKey)).toBe(true);
});

test('certificates of another CA, and those without the key of the CA, stay as they are', async () => {
  await inProcess(['init', '--dir', path.join(parent, 'other'), 'n1=10.0.0.1']);
  await succeed(THREE);
  writeFileSync(at('n1/kvorum.crt'), read('../other/n1/kvorum.crt'));
  expect(await succeed()).toContain('n1/kvorum.crt is not renewed: no CA of ca.crt has signed it');
  expect(read('n1/kvorum.crt')).toBe(read('../other/n1/kvorum.crt'));
  rmSync(at('ca.key'));
  const ca = read('ca.crt');
  expect(await succeed('n4=10.0.0.4')).toContain('n4/kvorum.crt is missing: there is no ca.key');
  expect(read('ca.crt')).toBe(ca);
});

test('edits and variables are checked as at a start, without the files of the machine', async () => {
  await succeed(THREE, '--set', 'httpTokenFile=/etc/only-there.token');
  writeFileSync(at('kvorum.env'), 'KVORUM_QUOTA=much');
  await refuse([], 'KVORUM_QUOTA: "much" is not a size');
  writeFileSync(at('kvorum.env'), 'export KVORUM_BACKUP_TO=/mnt/a$b c\nnonsense');
  expect(await succeed('--set', 'backupEvery=30m')).toContain('warning: kvorum.env: line 2 is left out');
  expect(read('n2/kvorum.env')).toBe('KVORUM_BACKUP_TO="/mnt/a\\$b c"\n');
  writeFileSync(at('n2/kvorum.json'), read('n2/kvorum.json').replace('{', '{ "timeout": "9s", "qouta": 1,'));
  await refuse([], `${at('n2')}: the member would not start: config file kvorum.json: unknown key "qouta"`);
});

test('options of --set outlast new addresses of all members, even if one member had its own value', async () => {
  await succeed(THREE, '--set', 'quota=8GiB', '--set', 'keepHistory=1h');
  writeFileSync(at('n1/kvorum.json'), read('n1/kvorum.json').replace('8GiB', '9GiB'));
  await succeed('--set', 'keepHistory=');
  for (const name of ['n1', 'n2', 'n3']) rmSync(at(name), { recursive: true });
  await succeed(THREE.replaceAll('10.0', '10.1'));
  expect([configOf('n1')['quota'], configOf('n1')['keepHistory']]).toEqual(['8GiB', undefined]);
});

test('no certificate outlasts its CA', async () => {
  await succeed(THREE);
  vi.spyOn(Date, 'now').mockReturnValue(Date.now() + 3600 * DAY_MS);
  expect(await succeed()).toContain('the new certificates of n1, n2, n3 end with their CA');
  expect(certificateOf('n1/kvorum.crt').validTo).toBe(certificateOf('ca.crt').validTo);
});

test("the ends of the admin's token and of the certificates name kvorum init", async () => {
  await succeed(THREE);
  expect([60, 80, 100].map((day) => tokenWarning(at('root.token'), Date.now() + day * DAY_MS))).toEqual([
    null,
    expect.stringMatching(/^root.token expires on .*`kvorum init`/u),
    expect.stringMatching(/^root.token has expired on .*`kvorum init`/u),
  ]);
  const cause = Object.assign(new Error('certificate has expired'), { code: 'CERT_HAS_EXPIRED' });
  expect(noNode([new Error('https://n1 cannot be reached', { cause })]).message).toContain('`kvorum init`');
});
