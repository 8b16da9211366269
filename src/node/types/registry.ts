/** The prom-client registry that holds the metrics of a node. */
import { Registry } from 'prom-client';
import { KvorumError } from '../../errors.ts';

/**
 * Recognises a registry by its methods. The application may load another copy of prom-client than
 * Kvorum does, and then its registries are no instances of the class that is imported here.
 */
export function isRegistry(value: unknown): value is Registry {
  return (
    typeof value === 'object' &&
    value !== null &&
    ['registerMetric', 'removeSingleMetric', 'metrics'].every(
      (method) => typeof (value as Record<string, unknown>)[method] === 'function',
    )
  );
}

/** The given registry, or a new one. Throws ERR_CONFIG for any other value. */
export function resolveRegistry(given: unknown): Registry {
  if (given === undefined || given === null) return new Registry();
  if (!isRegistry(given)) throw new KvorumError('ERR_CONFIG', 'registry must be a Registry of prom-client');
  return given;
}

/** Runs `register`, and returns the names of the metrics that it has added. */
export function namesAddedBy(registry: Registry, register: () => void): readonly string[] {
  const before = new Set(registry.getMetricsAsArray());
  register();
  return registry.getMetricsAsArray().flatMap((metric) => (before.has(metric) ? [] : metric.name));
}
