/**
 * Parsers for options, environment variables and keys of the config file. A parser throws a plain
 * Error. Its message completes the sentence "<source>: <text> …", to which the caller adds the
 * source.
 */
import { existsSync } from 'node:fs';
import path from 'node:path';

import { parseDuration } from '../../src/base/duration.ts';
import { missingUnit, showDuration } from '../../src/base/duration-text.ts';
import { isWildcardHost } from '../../src/base/hosts.ts';
import { cleanText, completeEndpoint, splitList } from '../../src/base/user-input.ts';
import { parseFlag } from './flag-text.ts';
import { parseJsonText } from './json-reader.ts';

export interface ParseContext {
  /** Base of relative paths: the working directory, or the directory of the config file. */
  readonly base: string;
}

export interface Parse<T> {
  (text: string, context: ParseContext): T;
  /** Possible values, for shell completion. */
  readonly choices?: readonly string[];
  /** The value is the path of a file. */
  readonly files?: true;
  /** The flag may be repeated. The text has its values, separated by NUL, which no argument has. */
  readonly repeats?: true;
}

export const text: Parse<string> = (value) => {
  if (value === '') throw new Error('is empty');
  return value;
};

/** The values of a flag that may be repeated. */
export const texts: Parse<readonly string[]> = Object.assign(
  (values: string, context: ParseContext) => values.split('\0').map((value) => text(value, context)),
  { repeats: true } as const,
);

export const filePath: Parse<string> = Object.assign(
  (value: string, { base }: ParseContext) => {
    const { text: clean } = cleanText(value);
    if (clean === '') throw new Error('is empty; a path is expected');
    // A member must find its data, even if the name of its directory ends with a space or CR.
    const asGiven = path.resolve(base, value);
    return clean === value || existsSync(asGiven) ? asGiven : path.resolve(base, clean);
  },
  { files: true as const },
);

export function integer(min: number, max: number, what = 'a whole number'): Parse<number> {
  return (value) => {
    const number = /^(?:-(?=0*[1-9]))?\d{1,16}$/.test(value) ? Number(value) : Number.NaN;
    if (!(number >= min && number <= max)) throw new Error(`is not ${what} from ${min} to ${max}`);
    return number;
  };
}

export const port = integer(1, 65_535, 'a port,');

export function oneOf<const T extends string>(...choices: readonly T[]): Parse<T> {
  const parse = (value: string): T => {
    const found = choices.find((choice) => choice.toLowerCase() === value.toLowerCase());
    if (found === undefined) throw new Error(`is not one of ${choices.join(', ')}`);
    return found;
  };
  return Object.assign(parse, { choices });
}

/** Any JSON. */
export const json: Parse<unknown> = (value) => {
  try {
    return parseJsonText(value);
  } catch (error) {
    const isWord = !/^\s*[[{"\d]/u.test(value);
    const problem = isWord
      ? `is not JSON (a string needs quotes: '"text"')`
      : `has invalid ${(error as Error).message}`;
    throw new Error(problem, { cause: error });
  }
};

/** An idempotency key. */
export const onceKey: Parse<string> = (value) => {
  if (!/^[\x20-\x7E]{1,255}$/.test(value)) throw new Error('is not 1 to 255 printable ASCII characters');
  return value;
};

/** Id of a lease. */
export const leaseId: Parse<string> = (value) => {
  if (!/^\d{1,20}$/.test(value)) throw new Error('is not the id of a lease, which is a whole number');
  return value;
};

/** Id of a node. */
export const nodeId: Parse<string> = (value) => {
  if (!/^\d{1,20}$/.test(value)) throw new Error('is not the id of a node, which is a whole number');
  return value;
};

export const flag: Parse<boolean> = (value) => {
  const isSet = parseFlag(value);
  if (isSet === null) throw new Error('is not true or false');
  return isSet;
};

function parseWithUnit(value: string, isEndless = false): number | null {
  const advice = missingUnit(value);
  if (advice !== null) throw new Error(advice);
  return parseDuration(value, isEndless);
}

/** Milliseconds from `250ms`, `1.5s`, `1m30s`, `1h` or `2d`. Only 0 needs no unit. */
export function duration(minMs: number, maxMs: number): Parse<number> {
  return (value) => {
    const milliseconds = parseWithUnit(value);
    if (milliseconds === null) throw new Error('is not a duration such as 250ms, 2s or 5m');
    if (milliseconds < minMs || milliseconds > maxMs) {
      throw new Error(`is not a duration from ${showDuration(minMs)} to ${showDuration(maxMs)}`);
    }
    return milliseconds;
  };
}

/**
 * Milliseconds since the epoch from `2026-12-20T11:39:05Z`. Seconds are optional, and a time
 * without a zone is local.
 */
export const moment: Parse<number> = (value) => {
  const written = value.trim().toUpperCase().replace(' ', 'T');
  const day = /^(\d{4}-\d\d-\d\d)T\d\d:\d\d(?::\d\d(?:\.\d+)?)?(?:Z|[+-]\d\d:?\d\d)?$/u.exec(written)?.[1];
  const milliseconds = Date.parse(written);
  // Date.parse takes 30 February for a day in March.
  if (day !== undefined && milliseconds >= 0 && new Date(day).toISOString().startsWith(day)) return milliseconds;
  throw new Error('is not a date and time such as 2026-12-20T11:39:00Z, or "2026-12-20 12:39" in the local zone');
};

/** Milliseconds since the epoch, or before now. */
export type TimeOrAge = number | { readonly agoMs: number };

/** A number without a unit is refused: it may be a revision, or seconds since 1970. */
export const timeOrAge: Parse<TimeOrAge> = (value, context) => {
  const age = /^-?([\d.]+) ?(\p{L}[\p{L}\d.]*)(?: ago)?$/u.exec(value.trim().toLowerCase());
  const agoMs = age === null ? null : parseDuration(age[1]! + age[2]!);
  try {
    return agoMs === null ? moment(value, context) : { agoMs };
  } catch (error) {
    throw new Error(`${(error as Error).message}, or an age such as 10m`, { cause: error });
  }
};

const MAX_WAIT_MS = 365 * 24 * 3_600_000;

/** Returns milliseconds, and Infinity for `forever`. */
export const wait: Parse<number> = (value) => {
  const milliseconds = parseWithUnit(value, true);
  if (milliseconds === Infinity || (milliseconds !== null && milliseconds <= MAX_WAIT_MS)) return milliseconds;
  throw new Error('is neither a duration such as 30s or 5m nor forever');
};

const BYTE_UNITS: Readonly<Record<string, number>> = { B: 1, KIB: 1024, MIB: 1024 ** 2, GIB: 1024 ** 3 };

/**
 * Bytes from `65536`, `64KiB`, `64MiB`, `1.5GiB`. A part of a byte is rounded up, so that a small
 * quota never becomes 0, which means no limit.
 */
export function bytes(min: number, max: number): Parse<number> {
  return (value) => {
    const [, count, unit = 'B'] = /^(\d{1,15}|\d{0,15}\.\d{1,20}) ?(B|KiB|MiB|GiB)?$/i.exec(value) ?? [];
    if (count === undefined) throw new Error('is not a size such as 65536, 64KiB or 1.5GiB');
    const factor = BYTE_UNITS[unit.toUpperCase()]!;
    if (factor === 1 && count.includes('.')) throw new Error('is not a size: a fraction needs KiB, MiB or GiB');
    const size = Math.ceil(Number(count) * factor);
    if (size < min || size > max) throw new Error(`is not a size from ${showBytes(min)} to ${showBytes(max)}`);
    return size;
  };
}

/** Returns a measured size with at most one decimal: `21.4 MiB`. */
export function showMeasuredBytes(size: number): string {
  const power = Math.min(3, Math.floor(Math.log2(Math.max(size, 1)) / 10));
  const value = size / 1024 ** power;
  return `${power === 0 ? value : value.toFixed(1)} ${['B', 'KiB', 'MiB', 'GiB'][power]}`;
}

/** Returns the exact size. */
export function showBytes(size: number): string {
  for (const [unit, factor] of [
    ['GiB', 1024 ** 3],
    ['MiB', 1024 ** 2],
    ['KiB', 1024],
  ] as const) {
    if (size >= factor && size % factor === 0) return `${size / factor} ${unit}`;
  }
  return `${size} B`;
}

export interface HostPort {
  readonly host: string;
  readonly port: number;
}

/** `HOST:PORT`, `[IPv6]:PORT`. */
export function hostPort(options: { minPort: number }): Parse<HostPort> {
  return (value) => {
    const match = /^(?:\[([0-9a-fA-F:.%]+)\]|([^:[\]\s/]+)):(\d{1,5})$/.exec(value);
    const host = match?.[1] ?? match?.[2];
    const number = Number(match?.[3]);
    if (host === undefined || !(number >= options.minPort && number <= 65_535)) {
      throw new Error('is not HOST:PORT, such as 127.0.0.1:7101 or [::1]:7101');
    }
    return { host, port: number };
  };
}

/** HOST:PORT to which other machines can connect. */
export const reachableAddress: Parse<string> = (value, context) => {
  const address = hostPort({ minPort: 1 })(value, context);
  if (isWildcardHost(address.host)) throw new Error('is a wildcard address, which other machines cannot connect to');
  return showHostPort(address);
};

/** Base URL to which other machines can connect. HOST:PORT means HTTP. */
export const reachableUrl: Parse<string> = (value, context) => {
  if (!/^https?:\/\//iu.test(value)) return `http://${reachableAddress(value, context)}`;
  const url = URL.parse(value);
  if (url === null || url.search !== '' || url.hash !== '' || url.username !== '' || url.password !== '') {
    throw new Error('is not a URL such as https://n1.example.com or http://10.0.0.1:7101');
  }
  if (isWildcardHost(url.hostname)) throw new Error('is a wildcard address, which other machines cannot connect to');
  return value;
};

const MAX_ADDRESSES = 64;

/** `HOST:PORT,HOST:PORT,…` */
export const addresses: Parse<readonly string[]> = (value, context) => {
  const found = new Set<string>();
  const parts = splitList(value);
  if (parts.length > MAX_ADDRESSES) throw new Error(`names more than ${MAX_ADDRESSES} addresses`);
  for (const part of parts) {
    try {
      found.add(reachableAddress(part, context));
    } catch (error) {
      throw new Error(`is wrong at "${part}", which ${(error as Error).message}`, { cause: error });
    }
  }
  return [...found];
};

/** `NAME,NAME,…` */
export const hostNames: Parse<readonly string[]> = (value) => {
  const names = splitList(value);
  const wrong = names.find((name) => !/^[A-Za-z0-9_](?:[A-Za-z0-9._-]*[A-Za-z0-9.])?$/.test(name));
  if (wrong === undefined) return names;
  throw new Error(`is not a list of host names such as kvorum.internal (at "${wrong}")`);
};

/** libp2p peer id in base58, which does not use the characters 0, O, I and l. */
export const peerId: Parse<string> = (value) => {
  if (!/^[1-9A-HJ-NP-Za-km-z]{40,128}$/.test(value)) {
    throw new Error('is not a libp2p peer id, such as 12D3KooWEyoppNCUx8Yx66oV9fJnriXwCcXwDDUA2kj6vnc6iDEp');
  }
  return value;
};

export function showHostPort({ host, port: number }: HostPort): string {
  return host.includes(':') ? `[${host}]:${number}` : `${host}:${number}`;
}

export const nodeName: Parse<string> = (value) => {
  if (!/^[A-Za-z0-9][A-Za-z0-9._-]{0,62}$/.test(value)) {
    throw new Error('is not a node name: 1 to 63 letters, digits, "-", "_" or ".", a letter or digit first');
  }
  return value;
};

/** `n1=HOST:PORT,n2=HOST:PORT,…` */
export const members: Parse<Readonly<Record<string, string>>> = (value, context) => {
  const found = new Map<string, string>();
  const parseAddress = hostPort({ minPort: 1 });
  for (const part of splitList(value)) {
    const at = part.indexOf('=');
    if (at < 0) throw new Error(`is not a list such as n1=10.0.0.1:7201,n2=10.0.0.2:7201 (at "${part}")`);
    const name = part.slice(0, at).trim();
    const address = part.slice(at + 1).trim();
    try {
      nodeName(name, context);
      const shown = showHostPort(parseAddress(address, context));
      if (found.has(name)) throw new Error('is listed twice');
      if ([...found.values()].includes(shown)) throw new Error('has the address of another member');
      found.set(name, shown);
    } catch (error) {
      throw new Error(`is wrong at "${part}": ${(error as Error).message}`, { cause: error });
    }
  }
  return Object.fromEntries(found);
};

/** Short strings by name. The node checks their total length. */
export const metadata: Parse<Readonly<Record<string, string>>> = (value) => {
  const found = new Map<string, string>();
  // A value may have several lines.
  for (const part of value.split(/,\s*|\n(?=[^\n=,]+=)/)) {
    const at = part.indexOf('=');
    const name = part.slice(0, Math.max(0, at)).trim();
    if (name === '') throw new Error(`is not a list such as zone=b,rack=7 (at "${part}")`);
    if (found.has(name)) throw new Error(`names ${name} twice`);
    found.set(name, part.slice(at + 1).trim());
  }
  return Object.fromEntries(found);
};

/** `kvorum://` endpoints name the peer port of a node. */
export function isPeerPort({ protocol }: URL): boolean {
  return protocol === 'kvorum:';
}

/**
 * Base URLs, such as `http://a:7101,b:7101`. The default port is 7101 without a scheme, and that of
 * the scheme otherwise.
 */
export const endpoints: Parse<readonly URL[]> = (value) => {
  if (/;.*:/u.test(value)) {
    throw new Error('has several cells: give the endpoints of one, as `kvorum cells of NAME` prints them');
  }
  const parts = splitList(value);
  if (parts.length > 64) throw new Error('names more than 64 endpoints');
  return parts.map((part) => {
    const url = URL.parse(completeEndpoint(part));
    if (url !== null && isPeerPort(url)) {
      if (/^kvorum:\/\/[^/?#@]+:\d+\/?$/iu.test(part)) return url;
      throw new Error(`has an endpoint without a peer port, such as kvorum://127.0.0.1:7201 (at "${part}")`);
    }
    if (part === '' || url === null || !/^https?:$/.test(url.protocol) || url.search !== '' || url.hash !== '') {
      throw new Error(`is not a list of URLs such as http://127.0.0.1:7101,http://127.0.0.1:7102 (at "${part}")`);
    }
    return url;
  });
};
