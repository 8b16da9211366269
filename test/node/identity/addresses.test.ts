/** Listen address and advertised address of a node, over the starts of one data directory. */
import { expect, test } from 'vitest';
import { KvorumError } from '../../../src/errors.ts';
import { NodeAddresses } from '../../../src/node/identity/addresses.ts';
import { makeClusterMap, stageClusterMap } from '../../../src/node/records/cluster-map.ts';
import { resolveOptions } from '../../../src/node/options/options.ts';
import type { NodeOptions } from '../../../src/api/kvorum-node.ts';
import { openMemoryStore } from '../../../src/storage/memory/memory-store.ts';
import type { Store } from '../../../src/storage/types.ts';

const secret = 'a secret of at least sixteen bytes';
const three = { n1: '10.0.0.1:7201', n2: '10.0.0.2:7201', n3: 'n3.test:7201' };

const warnings: string[] = [];
const quiet = (): void => undefined;
const logger = { debug: quiet, info: quiet, error: quiet, warn: (_: object, text: string) => void warnings.push(text) };

/**
 * Starts on `store`. Returns the listen address and the address that peers get. `port` is a free
 * port, and the ports in `taken` are in use.
 */
async function start(
  options: NodeOptions,
  { store, port = 5001, taken = [] }: { store?: Store; port?: number; taken?: readonly string[] } = {},
) {
  warnings.length = 0;
  const addresses = new NodeAddresses(resolveOptions({ logger, ...options }), store ?? (await openMemoryStore()));
  const tried: string[] = [];
  await addresses.listen((listen) => {
    tried.push(listen);
    if (taken.includes(listen)) return Promise.reject(new KvorumError('ERR_ADDRESS_IN_USE', 'in use'));
    return Promise.resolve({ address: listen.replace(/:0$/u, `:${port}`) });
  });
  return { addresses, tried, told: addresses.advertised };
}

async function formed(): Promise<Store> {
  const store = await openMemoryStore();
  stageClusterMap(store, makeClusterMap([{ id: '1', name: 'n1', peerId: 'p1', address: '0.0.0.0:7201' }]));
  return store;
}

test.each<[string, NodeOptions, listen: string, told: string]>([
  ['nothing', {}, '127.0.0.1:0', '127.0.0.1:5001'],
  ['listen', { listen: '10.0.0.1:7201' }, '10.0.0.1:7201', '10.0.0.1:7201'],
  ['an initial cluster', { initialCluster: three, secret }, '10.0.0.1:7201', '10.0.0.1:7201'],
  [
    'an initial cluster and a wildcard',
    { initialCluster: three, secret, listen: '0.0.0.0:7201' },
    '0.0.0.0:7201',
    '10.0.0.1:7201',
  ],
  ['advertise', { listen: '[::]:7201', advertise: 'n1.test:1', secret }, '[::]:7201', 'n1.test:1'],
])(
  'given %s, a node listens where others can reach it, and advertises that address',
  async (_, options, listen, told) => {
    expect(await start(options)).toMatchObject({ tried: [listen], told });
  },
);

test('a node that restarts without addresses listens on the old ones, and advertises the same', async () => {
  const store = await openMemoryStore();
  await start({ listen: '0.0.0.0:7201', advertise: 'n1.test:7201', secret }, { store });
  expect(await start({ secret }, { store })).toMatchObject({ tried: ['0.0.0.0:7201'], told: 'n1.test:7201' });
  expect(await start({ listen: '0.0.0.0:1', secret }, { store })).toMatchObject({ told: 'n1.test:7201' });
  // The node has moved.
  expect(await start({ listen: '10.0.0.9:1' }, { store })).toMatchObject({ told: '10.0.0.9:1' });
  expect(await start({}, { store })).toMatchObject({ tried: ['10.0.0.9:1'], told: '10.0.0.9:1' });
});

test('a node on a free port keeps it over restarts, unless it is in use', async () => {
  const store = await openMemoryStore();
  await start({}, { store });
  expect(await start({}, { store, port: 5002 })).toMatchObject({ tried: ['127.0.0.1:5001'], told: '127.0.0.1:5001' });
  expect(await start({}, { store, port: 5002, taken: ['127.0.0.1:5001'] })).toMatchObject({
    tried: ['127.0.0.1:5001', '127.0.0.1:0'],
    told: '127.0.0.1:5002',
  });
  await start({ listen: '127.0.0.1:7201' }, { store });
  const taken = start({}, { store, taken: ['127.0.0.1:7201'] });
  await expect(taken).rejects.toMatchObject({ code: 'ERR_ADDRESS_IN_USE' });
});

test('if the machine has lost the address of the last start, the error says which option to set', async () => {
  const store = await openMemoryStore();
  await start({ listen: '10.0.0.1:7201' }, { store });
  const lost = (options: NodeOptions) =>
    new NodeAddresses(resolveOptions(options), store).listen((listen) =>
      Promise.reject(new KvorumError('ERR_CONFIG', `cannot listen for peers on ${listen}: EADDRNOTAVAIL`)),
    );
  await expect(lost({})).rejects.toMatchObject({
    code: 'ERR_CONFIG',
    message: expect.stringMatching(/10\.0\.0\.1:7201.* the address of the last start: set listen /u) as string,
  });
  await expect(lost({ listen: '10.0.0.2:1' })).rejects.toThrow(/10\.0\.0\.2:1: EADDRNOTAVAIL$/u);
});

test('a wildcard address is refused as the advertised one, and the error names the option', async () => {
  const refused = { code: 'ERR_CONFIG', message: expect.stringMatching(/0\.0\.0\.0:7201.* advertise/u) as string };
  const listen = '0.0.0.0:7201';
  await expect(start({ listen, secret })).rejects.toMatchObject(refused);
  await expect(start({ listen, join: ['10.0.0.1:7201'], secret })).rejects.toMatchObject(refused);
  // Without a secret no other node can join.
  expect(await start({ listen })).toMatchObject({ tried: [listen] });
  expect(warnings).toEqual([]);
  // A node that is already a member starts as before, with a warning.
  expect(await start({ listen, secret }, { store: await formed() })).toMatchObject({ tried: [listen] });
  expect(warnings).toEqual([expect.stringMatching(/advertise/u)]);
});

test('a node on loopback warns if its options name nodes on other machines', async () => {
  await start({ join: ['10.0.0.1:7201'], secret });
  expect(warnings).toEqual([
    'only nodes on this machine reach 127.0.0.1:5001: if 10.0.0.1 is another machine, set listen or advertise',
  ]);
  await start({ join: ['127.0.0.1:7201'], secret });
  expect(warnings).toEqual([]);
});

test('looks for moved members at the addresses that the options name, its own aside', async () => {
  const { addresses } = await start({ initialCluster: three, secret });
  expect(addresses.contacts).toEqual(['10.0.0.2:7201', 'n3.test:7201']);
  const joined = await start({ join: ['10.0.0.1:7201', '10.0.0.4:7201'], listen: '10.0.0.4:7201', secret });
  expect(joined.addresses.contacts).toEqual(['10.0.0.1:7201']);
});

test.each<[string, NodeOptions, url: string, told: string]>([
  ['a loopback URL to nodes on this machine', {}, 'http://127.0.0.1:7101', 'http://127.0.0.1:7101'],
  ['no loopback URL to other machines', { listen: '10.0.0.1:7201' }, 'http://127.0.0.1:7101', ''],
  ['the address that it listens at', { listen: '10.0.0.1:7201' }, 'http://10.0.0.1:7101', 'http://10.0.0.1:7101'],
  [
    'its host, if it listens on all interfaces',
    { listen: 'n1.test:7201', http: { host: '0.0.0.0' } },
    'http://127.0.0.1:7101',
    'http://n1.test:7101',
  ],
  [
    'its IPv6 host, if it listens on all interfaces',
    { listen: '[2001:db8::1]:7201', http: { host: '::' } },
    'http://[::1]:7101',
    'http://[2001:db8::1]:7101',
  ],
  [
    'its host with a port that URLs leave out',
    { listen: 'n1.test:7201', http: { host: '0.0.0.0', port: 80 } },
    'http://127.0.0.1:80',
    'http://n1.test',
  ],
  [
    'its host with TLS, if it has no plain HTTP',
    {
      listen: '10.0.0.1:7201',
      http: { plain: false, tls: { host: '0.0.0.0', port: 7143, certFile: 'c', keyFile: 'k' } },
    },
    'https://127.0.0.1:7143',
    'https://10.0.0.1:7143',
  ],
  [
    'what its options say',
    { listen: '10.0.0.1:7201', http: { advertise: 'https://n1.test/' } },
    'http://127.0.0.1:7101',
    'https://n1.test',
  ],
])('clients get %s', async (_, options, url, told) => {
  const { addresses } = await start(options);
  expect(addresses.http(url)).toBe(told);
  expect(addresses.http(null)).toBe('');
});

const tlsAt = (host: string) => ({ host, port: 7143, certFile: 'c', keyFile: 'k' });

test.each<[string, NonNullable<NodeOptions['http']>, secureUrl: string | null, told: string]>([
  ['the address of HTTPS', { tls: tlsAt('10.0.0.2') }, 'https://10.0.0.2:7143', 'https://10.0.0.2:7143'],
  ['the host of peers for a wildcard', { tls: tlsAt('0.0.0.0') }, 'https://127.0.0.1:7143', 'https://10.0.0.1:7143'],
  [
    'no host of a plain proxy',
    { tls: tlsAt('0.0.0.0'), advertise: 'http://n1.test' },
    'https://127.0.0.1:7143',
    'https://10.0.0.1:7143',
  ],
  ['an advertised proxy with TLS', { advertise: 'https://n1.test' }, null, 'https://n1.test'],
  ['no loopback address', { tls: tlsAt('127.0.0.1') }, 'https://127.0.0.1:7143', ''],
  ['no plain port', { advertise: 'http://n1.test' }, null, ''],
])('clients with TLS get %s', async (_, http, secureUrl, told) => {
  const { addresses } = await start({ listen: '10.0.0.1:7201', http });
  expect(addresses.https(secureUrl)).toBe(told);
});

test('a damaged address record is reported', async () => {
  const store = await openMemoryStore();
  store.node.set('node/addresses', { listen: 1 });
  await expect(start({}, { store })).rejects.toMatchObject({ code: 'ERR_CORRUPT' });
});
