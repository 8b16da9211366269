/**
 * Shows the owner of a forwarded request the caller as the first instance saw it.
 *
 * A framework finds the caller from the socket's address, `X-Forwarded-For` and its own list of
 * trusted proxies. No value of that header suits all lists: one without the instances ignores the
 * header of a hop. So the owner restores both inputs. Any caller can send any header, and may have
 * the address of an instance, so the first instance signs them with a secret of the instances.
 */
import type { IncomingMessage } from 'node:http';
import type { Socket } from 'node:net';

import { builtin } from '../../transport/builtin.ts';
import { replaceHeader } from './proxy-headers.ts';

/** Has the lease of the owner, the encoded `Caller` and the signature, separated by dots. */
export const CALLER_HEADER = 'kvorum-caller';

const PEER = ['remoteAddress', 'remotePort', 'remoteFamily'] as const;

type Caller = Pick<Socket, (typeof PEER)[number]> & { readonly forwardedFor: string | undefined };

/** Returns the value of the header for the owner with this lease. */
export function signCaller(request: IncomingMessage, secret: string, lease: string): string {
  const { remoteAddress, remotePort, remoteFamily } = request.socket;
  const forwardedFor = request.headers['x-forwarded-for']?.toString();
  const caller: Caller = { remoteAddress, remotePort, remoteFamily, forwardedFor };
  const encoded = builtin('node:buffer')!.Buffer.from(JSON.stringify(caller)).toString('base64url');
  return `${lease}.${encoded}.${signatureOf(secret, lease, encoded)}`;
}

/** Returns false if the header is meant for this lease, but its signature is wrong. */
export function restoreCaller(request: IncomingMessage, secret: string, lease: string): boolean {
  const [addressee, encoded = '', signature = ''] = request.headers[CALLER_HEADER]?.toString().split('.') ?? [];
  // The header may be meant for another shard space of this process.
  if (addressee !== lease) return true;
  const { Buffer } = builtin('node:buffer')!;
  const [given, expected] = [Buffer.from(signature), Buffer.from(signatureOf(secret, lease, encoded))];
  if (given.length !== expected.length || !builtin('node:crypto')!.timingSafeEqual(given, expected)) return false;
  const caller = JSON.parse(Buffer.from(encoded, 'base64url').toString()) as Caller;
  replaceHeader(request, CALLER_HEADER, undefined);
  replaceHeader(request, 'x-forwarded-for', caller.forwardedFor);
  Object.defineProperty(request, 'socket', {
    value: withPeer(request.socket, caller),
    configurable: true,
    enumerable: true,
    writable: true,
  });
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

/** The socket itself stays as it is, because its next request has another caller. */
function withPeer(socket: Socket, caller: Caller): Socket {
  return new Proxy(socket, {
    get(_, name) {
      const field = PEER.find((each) => each === name);
      if (field !== undefined) return caller[field];
      const value: unknown = Reflect.get(socket, name);
      return typeof value === 'function' && name !== 'constructor' ? value.bind(socket) : value;
    },
    set: (_, name, value) => Reflect.set(socket, name, value),
  });
}
