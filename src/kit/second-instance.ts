/**
 * Warns a developer whose process runs a service twice. After a hot reload, the instance of the old
 * code keeps half of the shards, so that an edit seems to work only for some runs.
 */
import type { ServiceOptions } from './service-options.ts';

/** A reload may evaluate this module again, so the instances are kept in a global. */
const INSTANCES = Symbol.for('kvorum.kit.instances');

/** Notes that an instance starts. Returns the function for its end. */
export function noteInstance(service: string, { cluster, environment }: ServiceOptions): () => void {
  // Simulated processes share one real process.
  if (environment !== undefined || process.env['NODE_ENV'] === 'production') return () => undefined;
  const instances = ((globalThis as { [INSTANCES]?: Set<{ readonly key: string }> })[INSTANCES] ??= new Set());
  const own = {
    key: JSON.stringify([service, typeof cluster === 'string' || Array.isArray(cluster) ? cluster : null]),
  };
  if ([...instances].filter(({ key }) => key === own.key).length === 1) {
    const message =
      `service ${service} already runs in this process, and both instances share its work. ` +
      'After a hot reload, close the earlier instance: it executes the old code';
    process.emitWarning(message, { type: 'KvorumWarning', code: 'KVORUM_SECOND_INSTANCE' });
  }
  instances.add(own);
  return () => void instances.delete(own);
}
