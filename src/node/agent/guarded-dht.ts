/** The DHT of an agent, whose calls need the same permissions as at a member. */
import type { CallOptions } from '../../api/calls.ts';
import type { OwnDht } from '../../api/dht.ts';
import type { Need } from '../../machine/access/policy.ts';
import { DHT_NEEDS } from '../api/access/call-rules.ts';

/** `check` rejects if agents lack a permission. */
export function guardDht(dht: OwnDht, check: (needs: readonly Need[], options: CallOptions) => Promise<void>): OwnDht {
  const admit = async (call: keyof typeof DHT_NEEDS, name: string, options: CallOptions = {}): Promise<void> => {
    // The call itself refuses other names.
    if (typeof name === 'string' && name.isWellFormed()) await check(DHT_NEEDS[call](name), options);
  };
  return {
    get: (key, options) => admit('get', key, options).then(() => dht.get(key, options)),
    put: (key, value, options) => admit('put', key, options).then(() => dht.put(key, value, options)),
    providers: (name, options) => admit('providers', name, options).then(() => dht.providers(name, options)),
    lookup: (target, options) => dht.lookup(target, options),
    // No request reaches this call. The client makes it after a member has allowed a registration.
    host: (service, instance, json) => dht.host(service, instance, json),
  };
}
