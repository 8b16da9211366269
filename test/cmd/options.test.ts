/** Tests the sources of an option's value, and the messages for invalid ones. */
import { mkdirSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { describe, expect, test } from 'vitest';

import { environmentName, flagName, option, resolveOptions } from '../../cmd/parsing/options.ts';
import {
  addresses,
  bytes,
  duration,
  endpoints,
  filePath,
  flag,
  hostNames,
  hostPort,
  integer,
  members,
  metadata,
  nodeName,
  oneOf,
  peerId,
  reachableAddress,
  wait,
} from '../../cmd/parsing/parse.ts';
import { refuseHiddenDirectory } from '../../cmd/start/nested-directory.ts';
import { KvorumError } from '../../src/errors.ts';
import { DATABASE, MARKER } from '../../src/storage/directory/directory-marker.ts';
import { needs } from '../support/needs.ts';
import { suiteDirectory } from '../support/temporary-directory.ts';

const OPTIONS = {
  httpPort: option({ flags: '--http-port <port>', description: '', parse: integer(1, 65_535), fallback: 7101 }),
  dataDir: option({ flags: '--data-dir <dir>', description: '', parse: filePath, fallback: '.kvorum' }),
  prefix: option({
    flags: '--prefix <p>',
    description: '',
    parse: (text) => text,
    fallback: undefined,
    callOnly: true,
  }),
};

const directory = suiteDirectory();

function resolve(sources: {
  flags?: Record<string, string | true>;
  environment?: Record<string, string>;
  file?: unknown;
}): { httpPort: number; dataDir: string; prefix: string | undefined; given: string[] } {
  let configFile: string | undefined;
  if (sources.file !== undefined) {
    configFile = path.join(directory, 'kvorum.json');
    const { file } = sources;
    writeFileSync(configFile, typeof file === 'string' || Buffer.isBuffer(file) ? file : JSON.stringify(file));
  }
  const { values, given } = resolveOptions(OPTIONS, {
    flags: sources.flags ?? {},
    environment: sources.environment ?? {},
    configFile,
    knownKeys: new Set(['httpPort', 'dataDir', 'logLevel']),
    workingDirectory: '/work-dir',
  });
  return { ...values, given: [...given.keys()] };
}

function messageOf(run: () => unknown): string {
  try {
    run();
  } catch (error) {
    if (KvorumError.is(error, 'ERR_CONFIG')) return error.message;
    throw error;
  }
  throw new Error('nothing was thrown');
}

describe('precedence', () => {
  test('flag, then environment, then file, then default', () => {
    const file = { httpPort: 4 };
    const environment = { KVORUM_HTTP_PORT: '3' };
    expect(resolve({ flags: { httpPort: '2' }, environment, file }).httpPort).toBe(2);
    expect(resolve({ environment, file }).httpPort).toBe(3);
    expect(resolve({ file }).httpPort).toBe(4);
    expect(resolve({}).httpPort).toBe(7101);
    expect(resolve({}).given).toEqual([]);
    expect(resolve({ file }).given).toEqual(['httpPort']);
  });

  test('an empty variable counts as unset', () => {
    expect(resolve({ environment: { KVORUM_HTTP_PORT: '' } }).httpPort).toBe(7101);
  });

  test('quotes and spaces that editors, shells and .env files add to a value are ignored', () => {
    expect(resolve({ environment: { KVORUM_HTTP_PORT: '"5"\r\n' } }).httpPort).toBe(5);
    expect(resolve({ environment: { KVORUM_HTTP_PORT: ' \n' } }).httpPort).toBe(7101);
    expect(resolve({ flags: { dataDir: "'data'\n" } }).dataDir).toBe(path.resolve('/work-dir/data'));
    expect(resolve({ file: '\uFEFF{"httpPort": 6}\n' }).httpPort).toBe(6);
    expect(resolve({ file: Buffer.from('\uFEFF{"dataDir": "/Zürich"}', 'utf16le') }).dataDir).toBe(
      path.resolve(directory, '/Zürich'),
    );
    expect(resolve({ flags: { prefix: ' "a" ' } }).prefix).toBe(' "a" ');
  });

  // Names cannot end with a space on Windows.
  test('a directory whose name really ends with a space is found', needs('posix'), () => {
    const name = path.join(directory, 'data ');
    mkdirSync(name);
    expect(resolve({ flags: { dataDir: name } }).dataDir).toBe(name);
  });

  test('paths start where they are written: in the working directory, or beside the config file', () => {
    expect(resolve({ flags: { dataDir: 'data' } }).dataDir).toBe(path.resolve('/work-dir/data'));
    expect(resolve({ file: { dataDir: 'data' } }).dataDir).toBe(path.join(directory, 'data'));
  });

  test('options of a single call have no variable: KVORUM_PREFIX must not delete anything', () => {
    expect(resolve({ environment: { KVORUM_PREFIX: 'x' } }).prefix).toBeUndefined();
  });

  test('a variable with nothing between its quotes counts as unset', () => {
    expect(resolve({ environment: { KVORUM_HTTP_PORT: '""' }, file: { httpPort: 9 } }).httpPort).toBe(9);
  });

  test('a config file may have comments and trailing commas, but no key twice', () => {
    expect(resolve({ file: '{\n  // behind the proxy\n  "httpPort": 9,\n}' }).httpPort).toBe(9);
    const twice = messageOf(() => resolve({ file: '{ "httpPort": 9, "httpPort": 8 }' }));
    expect(twice).toMatch(/kvorum\.json: JSON at line 1, column 18: the key "httpPort" is twice/);
  });

  test('names', () => {
    expect([environmentName('httpTokenFile'), flagName('httpTokenFile')]).toEqual([
      'KVORUM_HTTP_TOKEN_FILE',
      '--http-token-file',
    ]);
  });
});

describe('sources that disagree', () => {
  function overriddenOf(file: object, environment: Record<string, string>, flags: Record<string, string> = {}) {
    const configFile = path.join(directory, 'kvorum.json');
    writeFileSync(configFile, JSON.stringify(file));
    const knownKeys = new Set(['httpPort', 'dataDir']);
    return resolveOptions(OPTIONS, { flags, environment, configFile, knownKeys, workingDirectory: '/' }).overridden;
  }

  test('each ignored value is reported, but not another spelling of the same one', () => {
    const ignored = overriddenOf({ httpPort: 'none' }, { KVORUM_HTTP_PORT: '2' }, { httpPort: '1' });
    expect(ignored.map(({ shown }) => shown)).toEqual([
      'KVORUM_HTTP_PORT: "2"',
      expect.stringMatching(/kvorum.json: "httpPort": "none"$/u),
    ]);
    expect(overriddenOf({ dataDir: 'data/' }, { KVORUM_DATA_DIR: path.join(directory, 'data') })).toEqual([]);
  });

  test('a node does not begin without data while a variable hides the directory that has its data', () => {
    const [ofFile, ofUnit] = ['of-file', 'of-unit'].map((name) => path.join(directory, name)) as [string, string];
    const fill = (dataDir: string): void => {
      mkdirSync(path.join(dataDir, DATABASE), { recursive: true });
      writeFileSync(path.join(dataDir, MARKER), '');
    };
    const start = (environment: Record<string, string>, flags?: Record<string, string>) => () =>
      refuseHiddenDirectory(ofUnit, 'the variable', overriddenOf({ dataDir: ofFile }, environment, flags));
    expect(start({ KVORUM_DATA_DIR: ofUnit })).not.toThrow();
    fill(ofFile);
    expect(messageOf(start({ KVORUM_DATA_DIR: ofUnit }))).toContain(`"${ofFile}", which has a node's data`);
    // A second node with the same file, and a member whose data is where its unit says.
    expect(start({}, { dataDir: ofUnit })).not.toThrow();
    fill(ofUnit);
    expect(start({ KVORUM_DATA_DIR: ofUnit })).not.toThrow();
  });
});

describe('a value that does not parse is reported with where it stood', () => {
  test('flag, environment, file', () => {
    expect(messageOf(() => resolve({ flags: { httpPort: 'abc' } }))).toMatch(/^--http-port: "abc" is not /);
    expect(messageOf(() => resolve({ environment: { KVORUM_HTTP_PORT: '0' } }))).toMatch(
      /^KVORUM_HTTP_PORT: "0" is not/,
    );
    expect(messageOf(() => resolve({ file: { httpPort: 70_000 } }))).toMatch(
      /kvorum\.json: "httpPort": "70000" is not/,
    );
  });

  test('a config file with an unknown key, with nonsense in it, or that is not there', () => {
    expect(messageOf(() => resolve({ file: { htpPort: 1 } }))).toMatch(/unknown key "htpPort"; .*httpPort/);
    expect(messageOf(() => resolve({ file: { prefix: 'x' } }))).toMatch(/unknown key "prefix"/);
    expect(messageOf(() => resolve({ file: { httpPort: null } }))).toMatch(/"httpPort" is null/);
    expect(messageOf(() => resolve({ file: '[]' }))).toMatch(/is not a JSON object/);
    expect(messageOf(() => resolve({ file: '{' }))).toMatch(/config file .*JSON/);
    expect(() =>
      resolveOptions(OPTIONS, {
        flags: {},
        environment: {},
        configFile: path.join(directory, 'missing.json'),
        knownKeys: new Set(),
        workingDirectory: '/',
      }),
    ).toThrow(/ENOENT/);
  });

  test('a key of another command is let through: one file may serve all', () => {
    expect(resolve({ file: { logLevel: 'nonsense', httpPort: 9 } }).httpPort).toBe(9);
  });
});

describe('values', () => {
  const context = { base: '/base' };

  test.each([
    ['250ms', 250],
    ['2s', 2000],
    ['1.5s', 1500],
    ['5m', 300_000],
    ['1h', 3_600_000],
    ['40ms', 40],
  ])('duration %s', (text, expected) => {
    expect(duration(0, 3_600_000)(text, context)).toBe(expected);
  });

  test.each(['', 's', '-1s', '1 s', '1d', '2h', '1e3', 'NaN'])('no duration: %j', (text) => {
    expect(() => duration(0, 3_600_000)(text, context)).toThrow(/is not a duration/);
  });

  test.each([
    ['65536', 65_536],
    ['64KiB', 65_536],
    ['1 MiB', 1_048_576],
    ['2gib', 2_147_483_648],
    ['1.5GiB', 1_610_612_736],
    ['1.5 mib', 1_572_864],
    ['2.0KiB', 2048],
    ['0.25KiB', 256],
    ['.5KiB', 512],
    ['0.1GiB', 107_374_183],
    ['0.0001KiB', 1],
    ['0.0GiB', 0],
  ])('size %s', (text, expected) => {
    expect(bytes(0, 1024 ** 4)(text, context)).toBe(expected);
  });

  test.each(['', '1KB', '-1', 'MiB', '-1.5MiB', '1,5MiB', '1.5.1MiB', '.MiB', '1.5GB', '1024.5GiB'])(
    'no size: %j',
    (text) => {
      expect(() => bytes(0, 1024 ** 4)(text, context)).toThrow(/is not a size/);
    },
  );

  test.each(['1.5', '2.0', '1.5B'])('the fraction %j needs a larger unit', (text) => {
    expect(() => bytes(0, 1024 ** 4)(text, context)).toThrow('a fraction needs KiB, MiB or GiB');
  });

  test.each([
    ['127.0.0.1:7101', { host: '127.0.0.1', port: 7101 }],
    ['[::1]:1', { host: '::1', port: 1 }],
    ['node-1.example:65535', { host: 'node-1.example', port: 65_535 }],
  ])('address %s', (text, expected) => {
    expect(hostPort({ minPort: 1 })(text, context)).toEqual(expected);
  });

  test.each(['', ':7101', '7101', 'a', 'a:', 'a:0', 'a:65536', '::1:7101', 'http://a:1', 'a:1/'])(
    'no address: %j',
    (text) => {
      expect(() => hostPort({ minPort: 1 })(text, context)).toThrow(/is not HOST:PORT/);
    },
  );

  test('members', () => {
    expect(members('n1=a:1,n2=[::1]:2', context)).toEqual({ n1: 'a:1', n2: '[::1]:2' });
    expect(members('n1=a:1,\n  n2=b:2\nn3=c:3', context)).toEqual({ n1: 'a:1', n2: 'b:2', n3: 'c:3' });
    expect(() => members('n1', context)).toThrow(/is not a list/);
    expect(() => members('n1=a:1,n1=b:1', context)).toThrow(/is listed twice/);
    expect(() => members('n1=a:1,n2=a:1', context)).toThrow(/address of another member/);
    expect(() => members('n 1=a:1', context)).toThrow(/not a node name/);
    expect(() => members('n1=a:1,', context)).toThrow(/is not a list/);
    expect(members('constructor=a:1', context)).toEqual({ constructor: 'a:1' });
    expect(metadata('zone=b, rack=7,empty=,eq=a=b', context)).toEqual({ zone: 'b', rack: '7', empty: '', eq: 'a=b' });
    expect(metadata('zone=b\nnote=two\nlines', context)).toEqual({ zone: 'b', note: 'two\nlines' });
    expect(() => metadata('zone', context)).toThrow(/is not a list such as zone=b/);
    expect(() => metadata('=b', context)).toThrow(/is not a list/);
    expect(() => metadata('a=1,a=2', context)).toThrow(/names a twice/);
  });

  test('endpoints', () => {
    const shown = endpoints('http://a:1, b:2,https://c/base', context).map(String);
    expect(shown).toEqual(['http://a:1/', 'http://b:2/', 'https://c/base']);
    expect(endpoints('HTTP://a:1\nb, "c:80", [::1]', context).map(String)).toEqual([
      'http://a:1/',
      'http://b:7101/',
      'http://c/',
      'http://[::1]:7101/',
    ]);
    expect(endpoints('KVORUM://a:7201', context).map(({ href }) => href)).toEqual(['kvorum://a:7201']);
    for (const odd of ['kvorum://a', 'kvorum://a:7201/v1', 'kvorum://b@a:7201']) {
      expect(() => endpoints(odd, context)).toThrow(/without a peer port, such as kvorum:\/\/127/u);
    }
    expect(() => endpoints('ftp://a', context)).toThrow(/is not a list of URLs/);
    expect(() => endpoints('', context)).toThrow(/is not a list of URLs/);
    expect(() => endpoints('a:1,,', context)).toThrow(/is not a list of URLs/);
    expect(() => endpoints('http://a:1?x=1', context)).toThrow(/is not a list of URLs/);
  });

  test('host names', () => {
    expect(hostNames('kvorum.internal, n1', context)).toEqual(['kvorum.internal', 'n1']);
    for (const text of ['', 'a,', 'http://a', 'a:7101', 'a b', '-a']) {
      expect(() => hostNames(text, context)).toThrow(/is not a list of host names/);
    }
  });

  test('addresses of others', () => {
    expect(reachableAddress('[fd00::7]:7201', context)).toBe('[fd00::7]:7201');
    for (const wildcard of ['0.0.0.0:1', '[::]:1', '[0:0:0:0:0:0:0:0]:1']) {
      expect(() => reachableAddress(wildcard, context)).toThrow(/is a wildcard address/);
    }
    expect(reachableAddress('[::1]:1', context)).toBe('[::1]:1');
    expect(addresses('a:1, b:2,a:1', context)).toEqual(['a:1', 'b:2']);
    expect(() => addresses('a:1,b', context)).toThrow(/is wrong at "b", which is not HOST:PORT/);
    expect(() => addresses(Array.from({ length: 65 }, (_, i) => `a:${i + 1}`).join(), context)).toThrow(/more than 64/);
  });

  test('peer ids', () => {
    const id = '12D3KooWEyoppNCUx8Yx66oV9fJnriXwCcXwDDUA2kj6vnc6iDEp';
    expect(peerId(id, context)).toBe(id);
    for (const wrong of ['', 'n1', id.slice(0, 39), `${id.slice(0, -1)}0`, `${id} `]) {
      expect(() => peerId(wrong, context)).toThrow(/is not a libp2p peer id/);
    }
  });

  test('the rest', () => {
    expect(flag('true', context)).toBe(true);
    expect(() => flag('yes', context)).toThrow(/is not true or false/);
    expect(() => oneOf('a', 'b')('c', context)).toThrow(/is not one of a, b/);
    expect(() => nodeName('a/b', context)).toThrow(/is not a node name/);
    expect(() => integer(1, 9)('1e0', context)).toThrow(/is not a whole number from 1 to 9/);
  });
});

describe('texts as people type them', () => {
  const TYPED = {
    keep: option({ flags: '', description: '', parse: duration(0, 1e9), fallback: 0 }),
    timeout: option({ flags: '', description: '', parse: duration(1, 60_000), fallback: 1 }),
    wait: option({ flags: '', description: '', parse: wait, fallback: 0 }),
    isOn: option({ flags: '', description: '', parse: flag, fallback: false }),
    level: option({ flags: '', description: '', parse: oneOf('info', 'debug'), fallback: 'info' }),
  };
  const resolveIn = (environment: Record<string, string>) =>
    resolveOptions(TYPED, {
      flags: {},
      environment,
      configFile: undefined,
      knownKeys: new Set(),
      workingDirectory: '/',
    });

  test.for([{ KVORUM_KEEP: '24' }, { KVORUM_KEEP: '60000' }, { KVORUM_TIMEOUT: ' "5" ' }, { KVORUM_WAIT: '1.5' }])(
    '%o is refused, because it has no unit',
    (environment) => {
      expect(() => resolveIn(environment as Record<string, string>)).toThrow(
        /^KVORUM_.* needs a unit: write [\d.]+ms/u,
      );
    },
  );

  test('0 needs no unit', () => {
    const { values } = resolveIn({ KVORUM_KEEP: '0', KVORUM_WAIT: '0', KVORUM_TIMEOUT: '24ms' });
    expect(values).toMatchObject({ keep: 0, wait: 0, timeout: 24 });
  });

  test('flags and choices may have any case, quotes and spaces', () => {
    const { values } = resolveIn({ KVORUM_IS_ON: '"True"\r', KVORUM_LEVEL: ' DEBUG' });
    expect(values).toMatchObject({ isOn: true, level: 'debug' });
  });
});
