/**
 * Shows the owner of a forwarded request the caller as the first instance saw it.
 *
 * A framework finds the caller from the socket's address, `X-Forwarded-For` and its own list of
 * trusted proxies. No value of that header suits all lists: one without the instances ignores the
 * header of a hop. So the owner restores these inputs, and those of the protocol. Any caller can
 * send any header, and may have the address of an instance, so the first instance signs them with a
 * secret of the instances.
 */
import type { IncomingMessage, ServerResponse } from 'node:http';
import type { Socket } from 'node:net';

import { textOf, utf8 } from '../../../base/utf8.ts';
import { base64url, bytesOfBase64 } from '../../bytes.ts';
import { builtin } from '../../transport/builtin.ts';
import { replaceHeader } from './proxy-headers.ts';

/** Has the lease of the owner, the encoded `Caller` and the signature, separated by dots. */
export const CALLER_HEADER = 'kvorum-caller';

const PEER = ['remoteAddress', 'remotePort', 'remoteFamily', 'encrypted'];
const HEADERS = ['x-forwarded-for', 'x-forwarded-proto'];

/** Values of `PEER` and `HEADERS`. */
type Caller = Readonly<Record<string, unknown>>;

/** Returns the value of the header for the owner with this lease. */
export function signCaller({ socket, headers }: IncomingMessage, secret: string, lease: string): string {
  const caller: Caller = Object.fromEntries([
    ...PEER.map((name): [string, unknown] => [name, Reflect.get(socket, name)]),
    ...HEADERS.map((name): [string, unknown] => [name, headers[name]?.toString()]),
  ]);
  const encoded = base64url(utf8(JSON.stringify(caller)));
  return `${lease}.${encoded}.${signatureOf(secret, lease, encoded)}`;
}

/** Returns false if the header is meant for this lease, but its signature is wrong. */
export function restoreCaller(
  request: IncomingMessage,
  response: ServerResponse,
  secret: string,
  lease: string,
): boolean {
  const [addressee, encoded = '', signature = ''] = request.headers[CALLER_HEADER]?.toString().split('.') ?? [];
  // The header may be meant for another shard space of this process.
  if (addressee !== lease) return true;
  const [given, expected] = [utf8(signature), utf8(signatureOf(secret, lease, encoded))];
  if (given.length !== expected.length || !builtin('node:crypto')!.timingSafeEqual(given, expected)) return false;
  const caller = JSON.parse(textOf(bytesOfBase64(encoded))!) as Caller;
  replaceHeader(request, CALLER_HEADER, undefined);
  for (const name of HEADERS) replaceHeader(request, name, caller[name] as string | undefined);
  showPeer(request, response, caller);
  return true;
}

/**
 * An owner without the secret shows the header to its handler, which may pass it on to the caller.
 * Because of the lease, no other owner accepts that header.
 */
function signatureOf(secret: string, lease: string, encoded: string): string {
  const signed = `${CALLER_HEADER}.${lease}.${encoded}`;
  return builtin('node:crypto')!.createHmac('sha256', secret).update(signed).digest('base64url');
}

/**
 * The socket keeps its identity during the response, because middleware counts requests by socket.
 * It then serves another caller, so a handler that still runs gets a stand-in for it.
 */
function showPeer(request: IncomingMessage, response: ServerResponse, caller: Caller): void {
  const { socket } = request;
  const own = PEER.map((name) => [name, Object.getOwnPropertyDescriptor(socket, name)] as const);
  const field = { configurable: true, writable: true };
  for (const name of PEER) Object.defineProperty(socket, name, { ...field, value: caller[name] });
  response.once('close', () => {
    for (const [name, descriptor] of own) {
      if (descriptor === undefined) Reflect.deleteProperty(socket, name);
      else Object.defineProperty(socket, name, descriptor);
    }
    Object.defineProperty(request, 'socket', { ...field, enumerable: true, value: withPeer(socket, caller) });
  });
}

function withPeer(socket: Socket, caller: Caller): Socket {
  return new Proxy(socket, {
    get(_, name) {
      if (typeof name === 'string' && PEER.includes(name)) return caller[name];
      const value: unknown = Reflect.get(socket, name);
      return typeof value === 'function' && name !== 'constructor' ? value.bind(socket) : value;
    },
    set: (_, name, value) => Reflect.set(socket, name, value),
  });
}
