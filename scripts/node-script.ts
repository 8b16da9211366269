/**
 * Plugin of the bundler that puts `kvorum start` into one script, with all that a node needs for
 * its first answer and little else (ADR 0036).
 */
import { join, sep } from 'node:path';

import type { Plugin } from 'rolldown';

import { configKeys } from '../cmd/command.ts';
import { COMMANDS } from '../cmd/commands.ts';

export const ENTRY = '\0start';

/** Modules that the sources import later. In the script, a file of their own would cost more. */
const EAGER = [
  'cmd/commands/log.ts',
  'cmd/start/nested-directory.ts',
  'cmd/process/shutdown.ts',
  'src/http/server.ts',
  'src/index.ts',
];

/** Modules that fastify, libp2p, pino and prom-client load for features that no node uses. */
const UNUSED = [
  // Two parts of prom-client.
  './lib/pushgateway',
  './lib/summary',
  '@chainsafe/as-sha256',
  '@fastify/ajv-compiler',
  '@fastify/fast-json-stringify-compiler',
  '@libp2p/peer-record',
  '@noble/ciphers/chacha.js',
  // Nodes have Ed25519 keys. A peer with a key of this curve fails in the handshake of noise.
  '@noble/curves/secp256k1.js',
  '@opentelemetry/api',
  '@pinojs/redact',
  'light-my-request',
  'semver',
  'thread-stream',
];

/** Modules of Node.js that packages require at once, though few nodes use them. */
const RARELY_USED = ['node:http2', 'node:https', 'http', 'https'];

/** Only a program that embeds a node calls `node.client()`. */
const NO_CLIENT = "export function createClient() { throw new Error('the bundle of kvorum start lacks the client'); }";

const pathOf = (file: string): string => join(import.meta.dirname, '..', file);
const quoted = (file: string): string => JSON.stringify(pathOf(file));

export function nodeScript(): Plugin {
  const sources = new Map([
    [ENTRY, entry()],
    [pathOf('cmd/commands.ts'), commands()],
    [pathOf('src/client/client.ts'), NO_CLIENT],
    ...UNUSED.map((name) => proxy(name, `throw new Error('the bundle of kvorum start lacks ${name}')`)),
    ...RARELY_USED.map((name) => proxy(name, `return process.getBuiltinModule('${name}')[key]`)),
  ]);
  return {
    name: 'node-script',
    resolveId: (source, importer, { kind }) => {
      if (source === ENTRY) return ENTRY;
      const isReplaced = UNUSED.includes(source) || (RARELY_USED.includes(source) && kind === 'require-call');
      return isReplaced && importer?.includes(`${sep}node_modules${sep}`) === true ? `\0${source}` : null;
    },
    load: (id) => sources.get(id) ?? null,
  };
}

function entry(): string {
  const imports = EAGER.map((file) => `import ${quoted(file)};`);
  return [...imports, `export { main } from ${quoted('cmd/program.ts')};`].join('\n');
}

/** Keeps only the keys of the other commands, which may share the config file of a node. */
function commands(): string {
  const keys = COMMANDS.flatMap((section) => section.commands.flatMap(configKeys));
  const others = { name: 'others', options: Object.fromEntries(keys.map((key) => [key, {}])) };
  return `import { start } from ${quoted('cmd/commands/start.ts')};
    export const COMMANDS = [{ heading: 'Nodes:', commands: [start, ${JSON.stringify(others)}] }];`;
}

/** Returns id and source of a module that runs `body` when one of its exports is read. */
function proxy(name: string, body: string): [string, string] {
  return [`\0${name}`, `module.exports = new Proxy({}, { get: (_, key) => { ${body}; } });`];
}
