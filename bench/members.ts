/** Command lines of the members of a new cluster, of etcd or of Kvorum, with no further option. */
import { join } from 'node:path';

export interface Member {
  readonly name: string;
  readonly dataDir: string;
  /** HOST:PORT for clients. */
  readonly http: string;
  readonly peerAddress: string;
}

/** Returns n1, n2, … `addresses`: HOST:PORT of each member for clients, then of each for peers. */
export function membersAt(directory: string, addresses: readonly string[]): Member[] {
  const count = addresses.length / 2;
  return addresses.slice(0, count).map((http, at) => {
    const name = `n${at + 1}`;
    return { name, dataDir: join(directory, name), http, peerAddress: addresses[count + at]! };
  });
}

export function loopback(ports: readonly number[]): string[] {
  return ports.map((port) => `127.0.0.1:${port}`);
}

/** Returns the arguments of `kvorum start`, without the secret. */
export function kvorumArguments({ name, dataDir, http, peerAddress }: Member, all: readonly Member[]): string[] {
  return [
    ['--name', name, '--data-dir', dataDir, '--listen', peerAddress, '--http', http],
    ['--initial-cluster', all.map((each) => `${each.name}=${each.peerAddress}`).join(',')],
  ].flat();
}

export function etcdArguments({ name, dataDir, http, peerAddress }: Member, all: readonly Member[]): string[] {
  return [
    ['--name', name, '--data-dir', dataDir],
    ['--listen-client-urls', `http://${http}`, '--advertise-client-urls', `http://${http}`],
    ['--listen-peer-urls', `http://${peerAddress}`, '--initial-advertise-peer-urls', `http://${peerAddress}`],
    ['--initial-cluster', all.map((each) => `${each.name}=http://${each.peerAddress}`).join(',')],
  ].flat();
}
