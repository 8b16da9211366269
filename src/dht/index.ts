/** Entry point of the DHT core. The other files of this folder are private to it. */
export { createDht } from './dht.ts';
export { LIMITS } from './limits.ts';
export { parseContact, parseDhtMessage, STORE_REFUSALS } from './message.ts';
export { DEFAULT_TUNING } from './tuning.ts';
export type * from './types.ts';
