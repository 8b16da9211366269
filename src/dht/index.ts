/** Entry point of the DHT core. The other files of this folder are private to it. */
export { createDht } from './dht.ts';
export { compareDistance, ID_BITS, ID_BYTES, log2Distance } from './id.ts';
export { LIMITS } from './limits.ts';
export { parseContact, parseDhtMessage, parseRecord, STORE_REFUSALS } from './message.ts';
export { recordBytes } from './record.ts';
export { DEFAULT_TUNING } from './tuning.ts';
export type * from './types.ts';
