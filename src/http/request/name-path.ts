/** Reads names and ids in request targets: one segment of percent-encoded UTF-8, decoded once. */
import { Buffer } from 'node:buffer';

import { MAX_NAME_BYTES, MAX_SPACE_BYTES } from '../../api/limits.ts';
import { KvorumError } from '../../errors.ts';
import { invalidField, isId } from './body.ts';
import { decodePercent } from './percent.ts';

const TOO_LONG = `is longer than ${MAX_NAME_BYTES} bytes`;

/**
 * Decodes a name. Throws ERR_INVALID_ARGUMENT.
 *
 * @example
 * nameOfSegment('orders%2F42'); // 'orders/42'
 */
export function nameOfSegment(segment: string): string {
  if (segment === '') throw invalidName('is empty');
  if (segment.includes('#')) throw invalidName('has a bare "#": send it as %23');
  const name = decodePercent(segment);
  if (name === null) throw invalidName('is not percent-encoded UTF-8');
  // Proxies that normalize paths would turn it into another resource.
  if (name === '.' || name === '..') throw invalidName('must not be "." or ".."');
  if (Buffer.byteLength(name) > MAX_NAME_BYTES) throw invalidName(TOO_LONG);
  return name;
}

/** Option of requests whose names have `~1` for a slash and `~0` for a tilde, as in RFC 6901. */
const TILDE_OPTION = /(?<=[?&])nameEncoding=tilde(?:&|$)/u;

/**
 * Returns a request target with `nameEncoding=tilde` as it is without that option, and any other
 * target unchanged. The option gets a name past a proxy that decodes `%2F`. Such a name cannot be
 * recovered from the decoded path: `a/observe` looks like a call, and `a//b` has lost a slash.
 *
 * @example
 * withoutTildes('/v1/locks/orders~142?nameEncoding=tilde', 20); // '/v1/locks/orders%2F42?'
 */
export function withoutTildes(target: string, queryAt: number): string {
  const query = target.slice(queryAt);
  if (!TILDE_OPTION.test(query)) return target;
  // Some clients and proxies escape a tilde.
  const path = target.slice(0, queryAt).replaceAll(/(?:~|%7E)([01])/giu, (_, digit) => (digit === '1' ? '%2F' : '~'));
  return path + query.replace(TILDE_OPTION, '');
}

/** Decodes the name of a shard space. Throws ERR_INVALID_ARGUMENT. */
export function spaceOfSegment(segment: string): string {
  const space = nameOfSegment(segment);
  if (Buffer.byteLength(space) > MAX_SPACE_BYTES) throw invalidName(`is longer than ${MAX_SPACE_BYTES} bytes`);
  return space;
}

/** Checks a name in a body. Throws ERR_INVALID_ARGUMENT if it is empty or too long. */
export function checkName(name: string, field: string): void {
  if (name === '') throw invalidField(field, 'is empty');
  if (Buffer.byteLength(name) > MAX_NAME_BYTES) throw invalidField(field, TOO_LONG);
}

/** Checks a lease id. Throws ERR_INVALID_ARGUMENT. */
export function idOfSegment(segment: string): string {
  if (isId(segment)) return segment;
  throw new KvorumError('ERR_INVALID_ARGUMENT', 'the lease id in the path must be decimal digits');
}

function invalidName(reason: string): KvorumError {
  return new KvorumError('ERR_INVALID_ARGUMENT', `the name in the path ${reason}`);
}
