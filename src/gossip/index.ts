/** Entry point of gossip. The other files of this folder are private to it. */
export { createGossip } from './gossip.ts';
export { DEFAULT_SETTINGS, LIMITS } from './settings.ts';
export { bootEpochOf } from './member-update.ts';
export { parseGossipMessage, toWire } from './wire.ts';
export type * from './types.ts';
