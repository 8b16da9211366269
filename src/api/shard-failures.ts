/**
 * Failure records: an instance of a shard space that cannot work says so in the service registry.
 * Its peers, the command line, the console and the metrics read these records.
 */

/** End of the name of the service that has the failure records of a space. */
export const FAILING_SUFFIX = '.failing';

/**
 * Application version of an instance on trial. While versions are mixed, balancing waits and freed
 * shards go to the version that joined last. So the instance gets only what its peers hand over.
 */
export const TRIAL_VERSION = 'on trial';

/** `check`: the health check fails. `work`: its functions throw. `exit`: its program has ended. */
const CAUSES = ['check', 'work', 'exit'] as const;

export interface Failure {
  readonly cause: (typeof CAUSES)[number];
  /** Message of the error. */
  readonly reason: string;
}

export interface FailingInstance extends Failure {
  readonly name: string;
  /** Lease that the instance had in the space when it failed. */
  readonly lease: string;
  /** `failing`: the instance keeps its shards, because too few are known to be healthy. */
  readonly state: 'failing' | 'withdrawn';
}

/** The fields of a registered instance that a failure record uses. */
export interface FailureEntry {
  readonly instance: string;
  readonly status?: unknown;
  readonly note?: unknown;
  readonly metadata?: Readonly<Record<string, unknown>> | null;
}

/** Reads the failure records among the instances of a service. Skips other entries. */
export function failingInstances(entries: readonly FailureEntry[]): FailingInstance[] {
  return entries.flatMap(({ instance: lease, status, note, metadata }) => {
    const name = metadata?.['name'];
    const cause = CAUSES.find((each) => each === metadata?.['cause']);
    if (typeof name !== 'string' || cause === undefined) return [];
    const state = status === 'critical' ? 'withdrawn' : 'failing';
    return [{ name, lease, state, cause, reason: typeof note === 'string' ? note : '' }];
  });
}
