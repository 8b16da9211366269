/** Parses the members that `kvorum init` gets, and checks that they can form a cluster. */
import { isIP, SocketAddress } from 'node:net';

import { isLoopbackHost, isWildcardHost } from '../../src/base/hosts.ts';
import { splitList } from '../../src/base/user-input.ts';
import { messageOf } from '../../src/errors.ts';
import { UsageError } from '../exit.ts';
import { printable } from '../output/output.ts';
import { nodeName, port, showHostPort } from '../parsing/parse.ts';

export const PEER_PORT = 7201;
export const HTTPS_PORT = 7143;
/** As many as `--join` and `--endpoints` take. */
const MAX_MEMBERS = 64;

export interface MemberAddress {
  readonly name: string;
  /** IP address without brackets, or host name in lower case. */
  readonly host: string;
  readonly peerPort: number;
  readonly httpsPort: number;
}

/** Ports that are not given stay as they are, or get their defaults. */
export type GivenAddress = Pick<MemberAddress, 'name' | 'host'> & Partial<MemberAddress>;

/** Parses `n1=10.0.0.1,n2=…`, in one argument or several. Throws UsageError. */
export function parseMembers(args: readonly string[]): readonly GivenAddress[] {
  const parts = args.flatMap(splitList).filter((part) => part !== '');
  const members = parts.map((part) => {
    try {
      return parseMember(part);
    } catch (error) {
      throw new UsageError(`"${printable(part)}": ${messageOf(error)}`);
    }
  });
  checkNames(members);
  return members;
}

function parseMember(text: string): GivenAddress {
  const [, name = '', address] = /^([^=]*?)\s*=\s*(.*)$/su.exec(text) ?? [];
  if (address === undefined) throw new Error('write NAME=HOST, such as n1=10.0.0.1');
  const context = { base: '.' };
  const part = <T>(what: string, value: string, parse: (value: string) => T): T => {
    try {
      return parse(value);
    } catch (error) {
      throw new Error(`the ${what} "${printable(value)}" ${messageOf(error)}`, { cause: error });
    }
  };
  const [host = '', peerPort, httpsPort, ...rest] = splitAddress(address);
  if (rest.length > 0 || address.includes('/')) throw new Error('the address is not HOST or HOST:PEER_PORT:HTTPS_PORT');
  return {
    name: part('name', name, (value) => nodeName(value, context)),
    host: part('host', host, parseHost),
    ...(peerPort !== undefined && { peerPort: part('peer port', peerPort, (value) => port(value, context)) }),
    ...(httpsPort !== undefined && { httpsPort: part('HTTPS port', httpsPort, (value) => port(value, context)) }),
  };
}

/** Returns the host and the ports. An IPv6 address needs brackets only before a port. */
function splitAddress(address: string): readonly string[] {
  if (isIP(address) === 6) return [address];
  const [, host, ports = ''] = /^\[(.*)\]((?::.*)?)$/su.exec(address) ?? [];
  return host === undefined ? address.split(':') : [host, ...ports.split(':').slice(1)];
}

function parseHost(text: string): string {
  const family = text.includes('%') ? 0 : isIP(text);
  if (family === 0) {
    const name = text.toLowerCase().replace(/\.$/u, '');
    const labels = name.split('.');
    const isName = name.length <= 253 && labels.every((label) => /^(?!-)[a-z\d-]{1,63}(?<!-)$/u.test(label));
    // 10.0.0.256 and 10.0.1 are mistyped addresses: no top-level domain is a number.
    if (!isName || /^(?:\d+|0x[\da-f]*)$/u.test(labels.at(-1)!)) throw new Error('is no IP address and no host name');
    return name;
  }
  const { address } = new SocketAddress({ address: text, family: family === 4 ? 'ipv4' : 'ipv6' });
  const isGroup = family === 4 ? Number.parseInt(address, 10) >= 224 : /^ff[\da-f]{2}:/u.test(address);
  if (isWildcardHost(address) || isGroup) throw new Error('is not the address of one machine');
  return address;
}

/** Each name is also that of a folder, and some file systems ignore the case. */
function checkNames(members: readonly { readonly name: string }[]): void {
  const names = new Map<string, string>();
  for (const { name } of members) {
    const other = names.get(name.toLowerCase());
    if (other === name) throw new UsageError(`the name ${name} is given twice`);
    if (other !== undefined) throw new UsageError(`the names ${other} and ${name} differ only in their case`);
    names.set(name.toLowerCase(), name);
  }
}

/** Checks all members of a cluster, the present and the new ones. Throws UsageError. */
export function checkMembers(members: readonly MemberAddress[]): void {
  if (members.length > MAX_MEMBERS) throw new UsageError(`at most ${MAX_MEMBERS} members are allowed`);
  checkNames(members);
  const users = new Map<string, string>();
  for (const { name, host, peerPort, httpsPort } of members) {
    if (peerPort === httpsPort) throw new UsageError(`${name} has ${peerPort} as its peer port and its HTTPS port`);
    for (const address of [peerPort, httpsPort].map((each) => showHostPort({ host, port: each }))) {
      const other = users.get(address);
      const advice = 'members on one machine need ports of their own, as NAME=HOST:PEER_PORT:HTTPS_PORT';
      if (other !== undefined) throw new UsageError(`${other} and ${name} both have the address ${address}: ${advice}`);
      users.set(address, name);
    }
  }
  const [local, remote] = [true, false].map((is) => members.find(({ host }) => isLoopbackHost(host) === is));
  if (local !== undefined && remote !== undefined) {
    throw new UsageError(`${remote.name} at ${remote.host} cannot reach ${local.name} at ${local.host}`);
  }
}

export function peerAddressOf({ host, peerPort }: MemberAddress): string {
  return showHostPort({ host, port: peerPort });
}
