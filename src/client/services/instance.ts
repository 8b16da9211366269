/**
 * Records of the service registry. An instance is one key under a reserved prefix, with a JSON
 * value and a lease. So instances have all properties of keys: they can be watched, are written
 * once, and disappear with their lease.
 */
import { MAX_NAME_BYTES, MAX_WEIGHT } from '../../api/client-limits.ts';
import { textOf, utf8 } from '../../base/utf8.ts';
import { invalidOption } from '../../errors.ts';

/**
 * Reserved prefix of all instance keys. NAME/INSTANCE follows, in which `%` is escaped as %25 and
 * `/` as %2F.
 */
export const SERVICES_PREFIX = '_kvorum/services/';

export const MAX_ADDRESS_BYTES = 512;
export const MAX_VERSION_BYTES = 128;
export const MAX_NOTE_BYTES = 512;
/** Maximum size of the metadata as JSON. */
export const MAX_METADATA_BYTES = 4096;
/** Maximum number of instances in a service: each reader keeps all of them in memory. */
export const MAX_INSTANCES = 10_000;

/** Ordered from best to worst. */
export const STATUSES = ['passing', 'warning', 'critical'] as const;

/**
 * `passing`: gets requests. `warning`: starts or drains, and gets no requests. `critical`:
 * unhealthy.
 */
export type InstanceStatus = (typeof STATUSES)[number];

/** Data that an instance publishes about itself. */
export interface InstanceRecord {
  /** Address for callers: HOST:PORT, or a URL. Up to 512 bytes. */
  readonly address: string;
  /** Version of the program, up to 128 bytes; null for none. */
  readonly version: string | null;
  /** Share of the requests, relative to the other instances: an integer from 1 to 1000. */
  readonly weight: number;
  /** Any JSON object up to 4 KiB. */
  readonly metadata: Readonly<Record<string, unknown>>;
  readonly status: InstanceStatus;
  /** Reason for the status, up to 512 bytes; null for none. */
  readonly note: string | null;
  /**
   * Id of the node or agent in the same process, null for none. Its health by gossip shows a
   * failure of the instance before the lease ends.
   */
  readonly node: string | null;
  /**
   * Time of the registration, milliseconds since 1970, by the clock of the client or of the node
   * that answered it. Absent if an older version has written the record.
   */
  readonly since?: number | undefined;
}

/** A registered instance of a service. */
export interface ServiceInstance extends InstanceRecord {
  /** Name of the service. */
  readonly name: string;
  /** Id of the instance, unique in the service. */
  readonly instance: string;
  /** Id of its lease. Null if the key was written by hand, without a lease. */
  readonly lease: string | null;
  /**
   * Revision since which an instance with this id has existed. An instance that replaces another
   * without a gap has the same revision, and another lease.
   */
  readonly createRevision: number;
  /** Revision of the last change to the record. */
  readonly modRevision: number;
}

/** The instances of a service at one revision. */
export interface ServiceView {
  readonly name: string;
  readonly revision: number;
  /** Ordered by the bytes of their ids. */
  readonly instances: readonly ServiceInstance[];
}

/** A stored entry, with its key as text. */
export interface StoredInstance {
  readonly key: string;
  readonly value: Uint8Array;
  readonly lease: string | null;
  readonly createRevision: number;
  readonly modRevision: number;
}

/** Returns the prefix of the keys of all instances of a service. */
export function servicePrefix(name: string): string {
  return `${SERVICES_PREFIX}${escapeSegment(name)}/`;
}

export function instanceKey(name: string, instance: string): string {
  return servicePrefix(name) + escapeSegment(instance);
}

/** First key after those of all services. */
export const SERVICES_END = `${SERVICES_PREFIX.slice(0, -1)}0`;

/** Returns null for a key that belongs to no instance, for example one that was written by hand. */
export function namesOfKey(key: string): { readonly name: string; readonly instance: string } | null {
  if (!key.startsWith(SERVICES_PREFIX)) return null;
  const [name, instance, ...rest] = key.slice(SERVICES_PREFIX.length).split('/').map(unsegment);
  if (!name || !instance || rest.length > 0) return null;
  return instanceKey(name, instance) === key ? { name, instance } : null;
}

/**
 * Reads an instance. Returns null if the entry is invalid: an entry that was written by hand must
 * not make the others unreadable.
 */
export function instanceOf({ key, value, lease, createRevision, modRevision }: StoredInstance): ServiceInstance | null {
  const names = namesOfKey(key);
  const text = names === null ? null : textOf(value);
  if (names === null || text === null) return null;
  let read: unknown;
  try {
    read = JSON.parse(text);
  } catch {
    // `JSON.parse` throws only a SyntaxError, for invalid text.
    return null;
  }
  if (typeof read !== 'object' || read === null) return null;
  const given = read as Partial<InstanceRecord>;
  const { address, version = null, weight = 1, metadata = {}, status, note = null, node = null } = given;
  const record = {
    address,
    version,
    weight,
    metadata,
    status,
    note,
    node,
    ...(Number.isSafeInteger(given.since) && { since: given.since }),
  } as InstanceRecord;
  return recordFault(record) === null ? { ...names, ...record, lease, createRevision, modRevision } : null;
}

/**
 * Validates a name or id. Throws ERR_INVALID_ARGUMENT (`details.option`) if it is empty, longer
 * than 512 bytes, or impossible in a path.
 */
export function checkName(option: 'name' | 'instance', text: string): void {
  const fault = textFault(text, MAX_NAME_BYTES, 1) ?? (text === '.' || text === '..' ? 'cannot stand in a path' : null);
  if (fault !== null) throw invalidOption(option, fault);
}

type Fault = readonly [option: string, reason: string];

const DECIMAL_ID = /^\d{1,20}$/u;

export function recordFault({ address, version, weight, metadata, status, note, node }: InstanceRecord): Fault | null {
  const wrong = textFault(address, MAX_ADDRESS_BYTES, 1);
  if (wrong !== null) return ['address', wrong];
  const unversioned = version === null ? null : textFault(version, MAX_VERSION_BYTES, 1);
  if (unversioned !== null) return ['version', unversioned];
  if (!Number.isInteger(weight) || weight < 1 || weight > MAX_WEIGHT) {
    return ['weight', `must be a whole number from 1 to ${MAX_WEIGHT}`];
  }
  if (typeof metadata !== 'object' || metadata === null || Array.isArray(metadata)) {
    return ['metadata', 'must be an object'];
  }
  if (node !== null && (typeof node !== 'string' || !DECIMAL_ID.test(node))) {
    return ['node', 'must be the id of a node: decimal digits, as text'];
  }
  const unreadable = metadataFault(metadata);
  return unreadable === null ? statusFault(status, note) : ['metadata', unreadable];
}

function metadataFault(metadata: object): string | null {
  try {
    return textFault(JSON.stringify(metadata), MAX_METADATA_BYTES, 0);
  } catch {
    // A circular reference, or a BigInt.
    return 'cannot be written as JSON';
  }
}

export function statusFault(status: InstanceStatus, note: string | null): Fault | null {
  if (!STATUSES.includes(status)) return ['status', `must be ${STATUSES.join(' or ')}`];
  const wrong = note === null ? null : textFault(note, MAX_NOTE_BYTES, 0);
  return wrong === null ? null : ['note', wrong];
}

function textFault(text: unknown, maxBytes: number, minLength: 0 | 1): string | null {
  if (typeof text !== 'string') return 'must be text';
  if (text.length < minLength) return 'is empty';
  if (!text.isWellFormed()) return 'has a lone surrogate, which UTF-8 cannot encode';
  return text.length > maxBytes || utf8(text).length > maxBytes ? `is longer than ${maxBytes} bytes` : null;
}

/** Escapes text, character by character, for one segment of a key. */
export function escapeSegment(text: string): string {
  return text.replaceAll('%', '%25').replaceAll('/', '%2F');
}

function unsegment(text: string): string {
  return text.replaceAll('%2F', '/').replaceAll('%25', '%');
}
