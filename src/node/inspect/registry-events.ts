/** Finds the changes of service instances in a revision, for the events of the node. */
import { REGISTRY_PREFIX } from '../../kv/keys.ts';
import type { KvStore } from '../../kv/store.ts';
import type { KvEntry } from '../../kv/types.ts';

/** A node keeps no more events of services. Many instances can end with one entry. */
const MAX_CHANGES = 300;
/** Longer texts are not those of a registration, and would stay in memory. */
const MAX_TEXT_LENGTH = 512;

export interface RegistryEvent {
  /** SERVICE/INSTANCE. */
  readonly subject: string;
  readonly detail: Readonly<Record<string, unknown>> & { readonly change: string };
}

interface Instance {
  readonly status: string | null;
  readonly note: string | null;
  readonly version: string | null;
}

/** Returns nothing for a revision that is no longer kept. */
export function registryEvents(kv: KvStore, revision: number): RegistryEvent[] {
  if (revision <= kv.compactedRevision) return [];
  const events: RegistryEvent[] = [];
  for (const change of kv.changes(revision, MAX_CHANGES)) {
    const { entry, type } = change;
    if (!entry.key.startsWith(REGISTRY_PREFIX)) continue;
    // A key with a further segment is no instance, for example the notice of a draining owner.
    if (entry.key.slice(REGISTRY_PREFIX.length).split('/', 3).length > 2) continue;
    const [service, instance] = namesOf(entry.key);
    const detail = detailOf(instanceOf(kv.prevOf(change)), type === 'delete' ? null : instanceOf(entry));
    if (detail !== null) events.push({ subject: `${service}/${instance}`, detail: { ...detail, service, instance } });
  }
  return events;
}

function detailOf(before: Instance | null, now: Instance | null): RegistryEvent['detail'] | null {
  if (now === null) return { change: 'deregistered' };
  const { note, status, version } = now;
  if (before === null) return { change: 'registered', status, version };
  if (before.version !== version) return { change: 'updated', status, version };
  if (before.status === status && before.note === note) return null;
  return { change: 'status', status, note, before: before.status };
}

/** Inverse of `instanceKey` in the client. */
function namesOf(key: string): readonly [service: string, instance: string] {
  const text = Buffer.from(key.slice(REGISTRY_PREFIX.length), 'latin1').toString('utf8');
  const [service = '', instance = ''] = text
    .split('/')
    .map((segment) => segment.replaceAll('%2F', '/').replaceAll('%25', '%'));
  return [service, instance];
}

/** Null without an entry. A value that was written by hand has no fields. */
function instanceOf(entry: KvEntry | null): Instance | null {
  if (entry === null) return null;
  let record: unknown = null;
  try {
    record = JSON.parse(new TextDecoder().decode(entry.value));
  } catch {
    // Not JSON: shown without status.
  }
  const { note, status, version } = (record ?? {}) as Readonly<Record<string, unknown>>;
  return { note: textOf(note), status: textOf(status), version: textOf(version) };
}

function textOf(value: unknown): string | null {
  return typeof value === 'string' && value.length <= MAX_TEXT_LENGTH ? value : null;
}
