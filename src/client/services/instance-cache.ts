/** Instances of one service, kept up to date by a watch. */
import { KvorumError } from '../../errors.ts';
import { byteKeyOfText } from '../bytes.ts';
import { instanceOf, MAX_INSTANCES, type ServiceInstance, type ServiceView, type StoredInstance } from './instance.ts';

/** A put or deletion of the key of an instance. */
export type InstanceEvent =
  | ({ readonly type: 'put' } & StoredInstance)
  | { readonly type: 'delete'; readonly key: string };

export class InstanceCache {
  readonly name: string;
  readonly #instances = new Map<string, ServiceInstance>();
  /** Instances in order; null: to be sorted again. */
  #ordered: readonly ServiceInstance[] | null = null;
  #revision = 0;

  constructor(name: string) {
    this.name = name;
  }

  /** Revision of the last applied change, or of the initial list. */
  get revision(): number {
    return this.#revision;
  }

  /** Replaces all instances. Throws ERR_TOO_LARGE. */
  reset(revision: number, entries: readonly StoredInstance[]): void {
    this.#instances.clear();
    this.add(revision, entries);
  }

  /** Adds a page of instances. Throws ERR_TOO_LARGE as soon as the limit is exceeded. */
  add(revision: number, entries: readonly StoredInstance[]): void {
    for (const entry of entries) this.#put(entry);
    this.#advance(revision);
  }

  /** Applies the changes of one revision. Throws ERR_TOO_LARGE. */
  apply(revision: number, events: readonly InstanceEvent[]): void {
    for (const event of events) {
      if (event.type === 'put') this.#put(event);
      else this.#instances.delete(event.key);
    }
    this.#advance(revision);
  }

  /** All instances, ordered by the bytes of their keys. */
  get instances(): readonly ServiceInstance[] {
    return (this.#ordered ??= [...this.#instances]
      .map(([key, instance]) => [byteKeyOfText(key), instance] as const)
      .sort(([a], [b]) => (a < b ? -1 : 1))
      .map(([, instance]) => instance));
  }

  view(passing: boolean): ServiceView {
    const { name, revision, instances } = this;
    return { name, revision, instances: passing ? instances.filter(isPassing) : instances };
  }

  #put(entry: StoredInstance): void {
    const instance = instanceOf(entry);
    if (instance === null) {
      this.#instances.delete(entry.key);
      return;
    }
    this.#instances.set(entry.key, instance);
    if (this.#instances.size > MAX_INSTANCES) {
      throw new KvorumError(
        'ERR_TOO_LARGE',
        `service ${JSON.stringify(this.name)} has more than ${MAX_INSTANCES} instances`,
        {
          details: { limit: MAX_INSTANCES },
        },
      );
    }
  }

  #advance(revision: number): void {
    this.#revision = revision;
    this.#ordered = null;
  }
}

export function isPassing({ status }: ServiceInstance): boolean {
  return status === 'passing';
}
