/**
 * If-Match and If-None-Match. An entity tag is a quoted modRevision, and strong. A key has two
 * representations with different bytes, so each has its own tag: `"7"` is the value, `"7-entry"`
 * the entry as JSON.
 */
import type { IncomingHttpHeaders } from 'node:http';

import { invalid } from '../../errors.ts';
import type { Condition } from '../../kv/types.ts';

/** A proxy that compresses marks a tag as weak. The tag still names exactly one version. */
const ETAG = /^(?:W\/)?"(0|[1-9]\d{0,15})(?:-entry)?"$/u;

export type Representation = 'value' | 'entry';

export function etagOf(modRevision: number, representation: Representation = 'value'): string {
  return representation === 'value' ? `"${modRevision}"` : `"${modRevision}-entry"`;
}

/**
 * Returns the condition of a PUT or DELETE, undefined for none. A write is never made under another
 * condition than the client has sent. So lists and tags of other systems throw
 * ERR_INVALID_ARGUMENT.
 */
export function conditionOf(headers: IncomingHttpHeaders): Condition | undefined {
  const match = headers['if-match'];
  const noneMatch = headers['if-none-match'];
  if (match === undefined && noneMatch === undefined) return undefined;
  if (match !== undefined && noneMatch !== undefined) throw invalid('If-Match and If-None-Match cannot be combined');
  if (noneMatch !== undefined) {
    if (noneMatch === '*') return { type: 'absent' };
    throw invalid('If-None-Match on a write must be *');
  }
  if (match === '*') return { type: 'exists' };
  return { type: 'modRevision', revision: revisionOfTag(match ?? '') };
}

/**
 * Checks If-Match of a read against `modRevision` (null: no such key). Both tags of a key name the
 * same version, so either is accepted, here and for writes.
 */
export function satisfiesMatch(header: string, modRevision: number | null): boolean {
  const wanted = header === '*' ? null : revisionOfTag(header);
  return modRevision !== null && (wanted === null || wanted === modRevision);
}

/**
 * Checks If-None-Match of a read: true if the client has the representation with this tag. Lists
 * and weak tags are allowed (RFC 9110 §13.1.2).
 */
export function hasRepresentation(header: string, tag: string): boolean {
  if (header === tag || header === '*') return true;
  return header.split(',').some((item) => item.trim().replace(/^W\//u, '') === tag);
}

function revisionOfTag(header: string): number {
  const match = ETAG.exec(header);
  const revision = match === null ? Number.NaN : Number(match[1]);
  if (!Number.isSafeInteger(revision)) {
    throw invalid('If-Match must be * or a single ETag of a GET or PUT, such as "7" with its quotes');
  }
  return revision;
}
