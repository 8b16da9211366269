/**
 * Writes the config of each member. The configs in the folder are the only list of the members.
 *
 * Every config names all members, in `initialCluster` and in `join`. So the members form a cluster
 * only if none of them has data. A member with an empty disk joins in every other case: when it is
 * added, when it replaces itself, and after a restore on another member.
 */
import { isIP } from 'node:net';
import { isDeepStrictEqual } from 'node:util';

import { applyEdits, modify } from 'jsonc-parser';

import { isLoopbackHost } from '../../src/base/hosts.ts';
import { messageOf } from '../../src/errors.ts';
import { start } from '../commands/start.ts';
import { UsageError } from '../exit.ts';
import { parseJsonText } from '../parsing/json-reader.ts';
import { endpointOfNode } from '../requests/node-config.ts';
import { configText, type Options } from '../parsing/options.ts';
import { printable } from '../output/output.ts';
import { hostPort, members as parseCluster, showHostPort } from '../parsing/parse.ts';
import { FILES, MEMBER_CONFIG, type ClusterFolder } from './cluster-folder.ts';
import { checkMembers, HTTPS_PORT, PEER_PORT, peerAddressOf } from './member-addresses.ts';
import type { GivenAddress, MemberAddress } from './member-addresses.ts';

/** A value of undefined removes the key. */
type Keys = Readonly<Record<string, unknown>>;

/** Paths that ops/systemd/install.sh and the unit use, too. */
const PATHS = {
  dataDir: '/var/lib/kvorum',
  secretFile: '/etc/kvorum.secret',
  initialPolicy: '/etc/kvorum.access.json',
  tlsCert: '/etc/kvorum.crt',
  tlsKey: '/etc/kvorum.key',
};
const DEFAULTS = { http: 'off', auditLog: '/var/log/kvorum/audit.log' };
/** Options that differ from member to member. */
const OWN_KEYS = ['name', 'https', 'listen', 'advertise', 'httpAdvertise', 'metadata', 'role', 'replace'];
const FIXED_KEYS = [...Object.keys(PATHS), ...OWN_KEYS, 'initialCluster', 'join', 'config'];

const SHARED_HEAD = '// kvorum init notes the options for new members here. Change them with --set.\n';

const CONTEXT = { base: '.' };

export interface MemberConfig {
  readonly address: MemberAddress;
  readonly isNew: boolean;
  readonly keys: Keys;
  /** URL of the HTTPS API. */
  readonly endpoint: string;
  /** Hosts that its certificate must name. */
  readonly hosts: readonly string[];
}

interface Stored {
  readonly address: MemberAddress;
  readonly text: string;
  readonly keys: Keys;
}

/** Stages the configs of the present and the given members. `settings`: the texts of `--set`. */
export function stageConfigs(
  folder: ClusterFolder,
  given: readonly GivenAddress[],
  settings: readonly string[],
): readonly MemberConfig[] {
  const set = Object.fromEntries(settings.map(parseSetting));
  const stored = new Map(folder.memberNames().map((name) => [name, readConfig(folder, name)]));
  const noted = folder.parse(FILES.sharedOptions, parseKeys);
  const addresses = new Map(Array.from(stored, ([name, { address }]) => [name, address]));
  for (const member of given) {
    const present = addresses.get(member.name);
    const address = { peerPort: PEER_PORT, httpsPort: HTTPS_PORT, ...present, ...member };
    // The operator may mean a second cluster with the same names.
    if (present !== undefined && !isDeepStrictEqual(address, present)) {
      const note = noted === null ? 'run `kvorum init` alone, which notes its options, and then ' : '';
      const advice = `for another cluster, choose a folder with --dir; to move this member, ${note}delete its folder`;
      throw folder.error(member.name, `is the member at ${peerAddressOf(present)}:${present.httpsPort}: ${advice}`);
    }
    addresses.set(member.name, address);
  }
  const all = [...addresses.values()].toSorted((a, b) => a.name.localeCompare(b.name, 'en', { numeric: true }));
  if (all.length === 0) throw new UsageError('name the members, such as n1=10.0.0.1,n2=10.0.0.2,n3=10.0.0.3');
  checkMembers(all);
  const cluster = {
    initialCluster: all.map((member) => `${member.name}=${peerAddressOf(member)}`).join(','),
    join: all.map(peerAddressOf).join(','),
  };
  const shared = stored.size === 0 ? (noted ?? DEFAULTS) : sharedKeys([...stored.values()], noted ?? {});
  // The options must outlast the folders of all members, which are deleted for new addresses.
  folder.stage(FILES.sharedOptions, `${SHARED_HEAD}${JSON.stringify({ ...shared, ...set }, null, 2)}\n`);
  return all.map((address) => {
    const { name, host, httpsPort } = address;
    const before = stored.get(name);
    if (before === undefined) folder.checkFree(name);
    const https = showHostPort({ host: listenHostOf(host), port: httpsPort });
    const keys =
      before === undefined
        ? { name, ...cluster, https, ...PATHS, ...shared }
        : { ...cluster, initialPolicy: before.keys['initialPolicy'] ?? PATHS.initialPolicy };
    const text = withKeys(before?.text ?? '{}\n', { ...keys, ...set });
    folder.stage(`${name}/${MEMBER_CONFIG}`, text);
    const written = parseJsonText(text) as Keys;
    const endpoint = endpointOfNode((key) => (key === 'http' ? 'off' : (configText(written[key]) ?? undefined)))!;
    const endpointHost = URL.parse(endpoint)?.hostname.replaceAll(/^\[|\]$/gu, '') || host;
    return { address, isNew: before === undefined, keys: written, endpoint, hosts: [endpointHost, host] };
  });
}

/** Returns the text of a JSON object with other values. Its comments and other keys stay. */
export function withKeys(text: string, keys: Keys): string {
  const options = { formattingOptions: { insertSpaces: true, tabSize: 2 } };
  return Object.entries(keys).reduce(
    (json, [key, value]) => applyEdits(json, modify(json, [key], value, options)),
    text,
  );
}

/** Throws if the text is no JSON object. */
export function parseKeys(text: string): Keys {
  const keys = parseJsonText(text);
  if (typeof keys !== 'object' || keys === null || Array.isArray(keys)) throw new Error('is not a JSON object');
  return keys as Keys;
}

/** On Debian, a machine's own name stands for 127.0.1.1, where no other machine reaches it. */
function listenHostOf(host: string): string {
  return isIP(host) !== 0 || isLoopbackHost(host) ? host : '0.0.0.0';
}

function readConfig(folder: ClusterFolder, name: string): Stored {
  return folder.parse(`${name}/${MEMBER_CONFIG}`, (text) => {
    const keys = parseKeys(text);
    if (keys['name'] !== name) throw new Error(`"name" must be ${name}, as its folder: move copies out of this folder`);
    const read = <T>(key: string, parse: (value: string) => T): T => {
      try {
        return parse(configText(keys[key]) ?? '');
      } catch (error) {
        throw new Error(`"${key}" ${messageOf(error)}`, { cause: error });
      }
    };
    const parseAddress = (value: string) => hostPort({ minPort: 1 })(value, CONTEXT);
    const peer = read('initialCluster', (value) => {
      const cluster = parseCluster(value, CONTEXT);
      if (!Object.hasOwn(cluster, name)) throw new Error(`does not name ${name}`);
      return parseAddress(cluster[name]!);
    });
    const address = { name, host: peer.host, peerPort: peer.port, httpsPort: read('https', parseAddress).port };
    return { address, text, keys };
  })!;
}

/** Returns the options that all present members have, and the `noted` ones that some still have. */
function sharedKeys(members: readonly Stored[], noted: Keys): Keys {
  const countOf = ([key, value]: [string, unknown]): number =>
    FIXED_KEYS.includes(key) ? 0 : members.filter(({ keys }) => isDeepStrictEqual(keys[key], value)).length;
  const ofSome = Object.entries(noted).filter((entry) => countOf(entry) > 0);
  const ofAll = Object.entries(members[0]!.keys).filter((entry) => countOf(entry) === members.length);
  return { http: DEFAULTS.http, ...Object.fromEntries([...ofSome, ...ofAll]) };
}

/** Parses `quota=8GiB`. The key may also be written as its flag, `keep-history`. */
function parseSetting(text: string): readonly [string, string | undefined] {
  const refuse = (problem: string): UsageError => new UsageError(`--set "${printable(text)}": ${problem}`);
  const [, written = '', value] = /^\s*(?:--)?([^=]*?)\s*=\s*(.*?)\s*$/su.exec(text) ?? [];
  if (value === undefined) throw refuse('write KEY=VALUE, such as quota=8GiB');
  const key = written.replaceAll(/-([a-z])/gu, (_, letter: string) => letter.toUpperCase());
  const options: Options = start.options;
  const declared = Object.hasOwn(options, key) ? options[key] : undefined;
  if (declared === undefined || declared.callOnly) throw refuse('no such option: see `kvorum help start`');
  if (FIXED_KEYS.includes(key)) throw refuse(`${key} cannot be set for all members`);
  if (value === '') return [key, undefined];
  try {
    declared.parse(value, CONTEXT);
  } catch (error) {
    throw refuse(`the value ${messageOf(error)}`);
  }
  return [key, value];
}
