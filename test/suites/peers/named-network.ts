/**
 * A network as that of Kubernetes: each instance has an address of its own, and one name resolves
 * to all of them. It lives in namespaces of the drill, with their own /etc/hosts.
 */
import { execFileSync } from 'node:child_process';
import { writeFileSync } from 'node:fs';
import os from 'node:os';
import path from 'node:path';

import type { Network } from '../../../examples/peers/deployment.ts';

const NAME = 'orders.internal';
/** The file keeps its length, so that a lookup never finds it truncated. */
const HOSTS_BYTES = 4000;

export function namedNetwork(directory: string): Network {
  if (Object.keys(os.networkInterfaces()).length > 0) {
    throw new Error('the drill needs namespaces of its own: run it with `npm run test:peers`');
  }
  const hosts = path.join(directory, 'hosts');
  writeFileSync(hosts, '');
  execFileSync('mount', ['--bind', hosts, '/etc/hosts']);
  execFileSync('ip', ['link', 'set', 'lo', 'up']);
  // Without this, glibc may return only the first line of a name.
  process.env['RESOLV_MULTI'] = 'on';
  let count = 0;
  return {
    place() {
      const host = `10.77.0.${++count}`;
      execFileSync('ip', ['address', 'add', `${host}/32`, 'dev', 'lo']);
      return Promise.resolve({ host, ports: [8080, 7201, 7101] });
    },
    publish(places) {
      const lines = ['127.0.0.1 localhost', ...places.map(({ host }) => `${host} ${NAME}`)];
      writeFileSync(hosts, lines.join('\n').padEnd(HOSTS_BYTES, '\n'), { flag: 'r+' });
      return `${NAME}:7201`;
    },
  };
}
