/** Options of `kvorum start` for the HTTP API. */
import { cellList } from '../cells/cells-option.ts';
import { option, type Options } from '../parsing/options.ts';
import {
  duration,
  filePath,
  hostNames,
  hostPort,
  oneOf,
  reachableUrl,
  text,
  type HostPort,
  type Parse,
} from '../parsing/parse.ts';

const GROUP = 'HTTP API:';

const httpAddress: Parse<HostPort | 'off'> = (value, context) => {
  if (value === 'off') return 'off';
  try {
    return hostPort({ minPort: 0 })(value, context);
  } catch (error) {
    throw new Error(`${(error as Error).message}, or off`, { cause: error });
  }
};

export const HTTP_OPTIONS = {
  http: option({
    flags: '--http <host:port>',
    description: 'address of the HTTP API, or off',
    parse: httpAddress,
    fallback: { host: '127.0.0.1', port: 7101 } as const,
    shown: '127.0.0.1:7101',
    group: GROUP,
  }),
  https: option({
    flags: '--https <host:port>',
    description: 'address at which the HTTP API is also served with TLS; with --http off, only there',
    parse: hostPort({ minPort: 0 }),
    fallback: undefined,
    shown: 'none',
    group: GROUP,
  }),
  tlsCert: option({
    flags: '--tls-cert <file>',
    description: 'certificate for --https (PEM), with those of its issuers; read again every 10 s',
    parse: filePath,
    fallback: undefined,
    group: GROUP,
  }),
  tlsKey: option({
    flags: '--tls-key <file>',
    description: 'private key of the certificate (PEM)',
    parse: filePath,
    fallback: undefined,
    group: GROUP,
  }),
  tlsClientCa: option({
    flags: '--tls-client-ca <file>',
    description: 'CAs (PEM) whose certificate each client of --https needs; its common name is the principal',
    parse: filePath,
    fallback: undefined,
    shown: 'no certificate is required',
    group: GROUP,
  }),
  httpAdvertise: option({
    flags: '--http-advertise <url>',
    description: 'URL under which clients reach the HTTP API, if it differs from --http',
    parse: reachableUrl,
    fallback: undefined,
    shown: '--http, unless that is a loopback address',
    group: GROUP,
  }),
  httpTokenFile: option({
    flags: '--http-token-file <file>',
    description:
      'file with the bearer token (16 characters or more) that HTTP requests must carry, or with several; the token may be in KVORUM_HTTP_TOKEN',
    parse: filePath,
    fallback: undefined,
    shown: 'none; beyond loopback, callers then need an access policy, or KVORUM_HTTP_OPEN=true',
    group: GROUP,
  }),
  corsOrigin: option({
    flags: '--cors-origin <origin>',
    description: 'origin whose web pages may call the HTTP API; *: any, which needs an HTTP token',
    parse: text,
    fallback: undefined,
    shown: 'none',
    group: GROUP,
  }),
  httpHost: option({
    flags: '--http-host <name,...>',
    description: 'without a token: further host names under which browsers on this machine may use the HTTP API',
    parse: hostNames,
    fallback: undefined,
    shown: 'its host name and localhost',
    group: GROUP,
  }),
  console: option({
    flags: '--console <on|off>',
    description: 'whether the HTTP API also serves the web console',
    parse: oneOf('on', 'off'),
    fallback: undefined,
    shown: 'on',
    group: GROUP,
  }),
  cells: option({
    flags: '--cells <endpoints>',
    description: 'HTTP endpoints of all cells, whose state the web console then shows; ";" separates cells',
    parse: cellList,
    fallback: undefined,
    shown: 'none',
    group: GROUP,
  }),
  watchProgress: option({
    flags: '--watch-progress <duration>',
    description: "interval at which a quiet watch of etcd's API gets the current revision, if it asks for progress",
    parse: duration(100, 86_400_000),
    fallback: undefined,
    shown: '5s',
    group: GROUP,
  }),
} satisfies Options;
