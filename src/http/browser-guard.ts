/**
 * Refuses requests of foreign web pages. A browser lets every page send requests to ports of its
 * own machine. So the node answers only pages of its own origin, of other members, and of the
 * origin that CORS allows. All others are refused before anything is read or changed.
 */
import type { IncomingMessage } from 'node:http';
import { isIP } from 'node:net';
import { hostname } from 'node:os';

import { KvorumError } from '../errors.ts';
import { isLoopbackHost } from '../base/hosts.ts';
import type { ServeOptions } from './options.ts';

const ANY = '*';

export class BrowserGuard {
  /** Origin that CORS allows, `*` for any, null for none. */
  readonly allowedOrigin: string | null;
  /** Names of this machine in lower case; null if `Host` is not checked. */
  readonly #names: ReadonlySet<string> | null;
  readonly #memberUrls: () => readonly string[];

  /** `memberUrls`: URLs of the HTTP APIs of all members. */
  constructor({ corsOrigin, token, host, hostNames = [] }: ServeOptions, memberUrls: () => readonly string[]) {
    this.#memberUrls = memberUrls;
    this.allowedOrigin = corsOrigin === undefined ? null : normalOrigin(corsOrigin);
    // A page whose own name was pointed to this machine has no token.
    const checked = token === undefined;
    const own = [hostname(), hostname().replace(/\..*$/u, ''), host ?? 'localhost'];
    this.#names = checked ? new Set([...own, ...hostNames].map(nameOf)) : null;
  }

  /**
   * Whether pages of this origin may use the API: that of `--cors-origin`, or that of a member. The
   * web console continues at another member when its own one is gone.
   */
  allows(origin: string): boolean {
    if (this.allowedOrigin === ANY || this.allowedOrigin === origin) return true;
    return this.#memberUrls().some((url) => normalOrigin(url) === origin);
  }

  /**
   * Returns why a request is refused, null if it is not. `linkable`: links on pages of other
   * origins may lead here.
   */
  refusal(request: IncomingMessage, linkable: boolean): KvorumError | null {
    const { headers } = request;
    const site = headers['sec-fetch-site'];
    const { origin } = headers;
    // Every browser sends Accept-Language: a page can change its value, but not leave it out.
    if (site === undefined && origin === undefined && headers['accept-language'] === undefined) return null;
    if (origin !== undefined && this.allows(origin)) return null;
    if (!isOwnPage(site, origin, headers.host) && !(linkable && isLink(request))) {
      const page = origin === undefined ? 'a page of another origin' : `a page of ${origin}`;
      return forbidden(`requests of ${page} are refused; --cors-origin allows an origin`, 'origin');
    }
    // Node's fetch sends Sec-Fetch-Mode without Sec-Fetch-Site: no browser does, and no page can.
    const program = site === undefined && headers['sec-fetch-mode'] !== undefined;
    if (this.#names === null || program || headers.host === undefined) return null;
    const name = nameOf(headers.host);
    if (isOwnName(name, this.#names) || !isLoopbackHost(request.socket.remoteAddress ?? '')) return null;
    return forbidden(`"${name}" is not a known name of this machine; --http-host ${name} allows it`, 'host');
  }
}

/**
 * True if the request comes from a page of this node. Browsers report this in Sec-Fetch-Site. Older
 * browsers, and all browsers at plain http://name, send only Origin.
 */
function isOwnPage(site: string | string[] | undefined, origin: string | undefined, host: string | undefined): boolean {
  if (site === 'same-origin') return true;
  if (site !== undefined && site !== 'none') return false;
  return origin === undefined || origin.replace(/^https?:\/\//u, '').toLowerCase() === host?.toLowerCase();
}

/**
 * True if the user follows a link. The browser shows the answer, and the page with the link cannot
 * read it.
 */
function isLink({ method, headers }: IncomingMessage): boolean {
  const navigates = headers['sec-fetch-mode'] === 'navigate' && headers['sec-fetch-dest'] === 'document';
  return navigates && (method === 'GET' || method === 'HEAD');
}

/**
 * Host names that no other machine can take: addresses, and `localhost` with what is below it (RFC
 * 6761 §6.3).
 */
function isOwnName(name: string, names: ReadonlySet<string>): boolean {
  return isIP(name) !== 0 || name === 'localhost' || name.endsWith('.localhost') || names.has(name);
}

/** Returns the name in a Host header, without port, brackets and final dot. */
function nameOf(host: string): string {
  const name = host.startsWith('[') ? host.slice(1).replace(/\](?::\d*)?$/u, '') : host.replace(/:\d*$/u, '');
  return name.replace(/\.$/u, '').toLowerCase();
}

/** Normalizes an origin as browsers do: `https://app.test/` becomes `https://app.test`. */
function normalOrigin(text: string): string {
  const { origin } = URL.canParse(text) ? new URL(text) : { origin: 'null' };
  return origin === 'null' ? text : origin;
}

function forbidden(message: string, header: string): KvorumError {
  return new KvorumError('ERR_FORBIDDEN', message, { details: { header } });
}
