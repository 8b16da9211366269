/**
 * Finds the backends of a service, such as its database and its payment provider: the loopback
 * addresses in its `env` at which a server listens already. Any other address stays as it is,
 * because the service may want to listen there itself.
 */
import { once } from 'node:events';
import net from 'node:net';

type Env = Readonly<Record<string, string>>;

const HOST = String.raw`localhost|127(?:\.\d{1,3}){3}`;
const LOOPBACK = new RegExp(`^(?:${HOST}|::1)$`, 'iu');
/** The port of `localhost:5432`, or of `host=localhost port=5432`. */
const PORT = new RegExp(
  String.raw`(?<=(?<![\w.-])(${HOST}):|\[(::1)\]:|\bhost=(${HOST})[ ;](?:.*[ ;])?port=)\d{1,5}\b`,
  'giu',
);
/** Such a variable names an identity, which a service compares as text or hands to others. */
const IDENTITY = /(?:^|_)(?:ISSUER|ORIGIN|AUDIENCE|AUTHORITY|CORS|PUBLIC|REDIRECT|CALLBACK|ALLOWED)S?(?:_|$)/iu;
const PROBE_TIMEOUT_MS = 2000;

export interface Backend {
  /** Name of the variable, which is also the name of the backend in reports. */
  readonly variable: string;
  /** Place of the port in the value of the variable. */
  readonly index: number;
  readonly host: string;
  readonly port: number;
}

/** Returns the backends, each with the IP address at which it listens. */
export async function findBackends(env: Env, exceptPorts: readonly number[]): Promise<Backend[]> {
  const found: Backend[] = [];
  for (const address of addressesIn(env).filter(({ port }) => !exceptPorts.includes(port))) {
    const hosts = address.host.toLowerCase() === 'localhost' ? ['127.0.0.1', '::1'] : [address.host];
    for (const host of hosts.filter((each) => net.isIP(each) !== 0)) {
      if (!(await isListening(host, address.port))) continue;
      found.push({ ...address, host });
      break;
    }
  }
  return found;
}

/** Gives each backend another port. The host stays, since a certificate may name it. */
export function withPorts(env: Env, backends: readonly Backend[], ports: readonly number[]): Env {
  const changed = { ...env };
  for (const [at, { variable, index }] of [...backends.entries()].reverse()) {
    const value = `${changed[variable]}`;
    changed[variable] = value.slice(0, index) + value.slice(index).replace(/^\d+/u, String(ports[at]));
  }
  return changed;
}

export async function isListening(host: string, port: number): Promise<boolean> {
  try {
    const socket = net.connect({ host, port });
    await once(socket, 'connect', { signal: AbortSignal.timeout(PROBE_TIMEOUT_MS) }).finally(() => socket.destroy());
    return true;
  } catch {
    return false;
  }
}

function addressesIn(env: Env): Backend[] {
  // The lab sets these two itself.
  const variables = Object.keys(env).filter((name) => name !== 'PORT' && name !== 'KVORUM_ENDPOINTS');
  return variables.flatMap((variable) => {
    if (IDENTITY.test(variable)) return [];
    // A test in JavaScript may pass a number, or undefined.
    const value = `${env[variable]}`;
    // Pairs such as PGHOST and PGPORT.
    const host = env[variable.replace(/PORT$/u, 'HOST')] ?? '';
    if (/^\d+$/u.test(value) && LOOPBACK.test(host)) return [{ variable, index: 0, host, port: Number(value) }];
    return Array.from(value.matchAll(PORT), (match) => {
      return { variable, index: match.index, host: (match[1] ?? match[2] ?? match[3])!, port: Number(match[0]) };
    });
  });
}
