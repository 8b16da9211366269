/**
 * Settings with their defaults, limits for received messages, and formulas that depend on the
 * number of members.
 */
import { KvorumError } from '../errors.ts';
import type { GossipSettings, Limits } from './types.ts';

/**
 * The profile of HashiCorp memberlist for a local network, with a partial view for large clusters.
 */
export const DEFAULT_SETTINGS: GossipSettings = {
  probeIntervalMs: 1000,
  probeTimeoutMs: 500,
  indirectProbes: 3,
  suspicionMultiplier: 4,
  suspicionMaxMultiplier: 6,
  retransmitMultiplier: 4,
  gossipIntervalMs: 200,
  gossipPeers: 3,
  neighbours: 20,
  gossipToTheDeadMs: 30_000,
  pushPullIntervalMs: 30_000,
  deadRetryIntervalMs: 30_000,
  forgetAfterMs: 600_000,
  awarenessMax: 8,
  lhaProbe: true,
  lhaSuspicion: true,
  buddy: true,
  stallMs: 1000,
  stagger: true,
  updateBytes: 1360,
  maxMembers: 16_384,
  maxRelays: 256,
};

export const LIMITS: Limits = {
  clusterIdCharacters: 128,
  idCharacters: 20,
  peerIdCharacters: 128,
  nameCharacters: 128,
  addresses: 8,
  addressCharacters: 256,
  httpCharacters: 256,
  metadataBytes: 512,
  signatureBytes: 64,
  updates: 64,
  syncStatements: 128,
};

/**
 * Number of members above which whole tables are exchanged less often (memberlist's
 * pushPullScaleThreshold).
 */
const PUSH_PULL_THRESHOLD = 32;

/** Returns the settings with defaults. Throws ERR_INVALID_ARGUMENT if they are invalid. */
export function settingsOf(given: Partial<GossipSettings>): GossipSettings {
  const settings = { ...DEFAULT_SETTINGS };
  for (const name of Object.keys(settings) as (keyof GossipSettings)[]) {
    if (given[name] !== undefined) Object.assign(settings, { [name]: given[name] });
  }
  const { probeIntervalMs, probeTimeoutMs, gossipIntervalMs, pushPullIntervalMs, deadRetryIntervalMs } = settings;
  check(
    probeTimeoutMs > 0 && probeTimeoutMs < probeIntervalMs,
    'probeTimeoutMs must be above 0 and below probeIntervalMs',
  );
  check(gossipIntervalMs > 0 && pushPullIntervalMs > 0 && deadRetryIntervalMs > 0, 'intervals must be above 0');
  check(
    settings.suspicionMultiplier > 0 && settings.suspicionMaxMultiplier >= 1,
    'suspicionMultiplier must be above 0 and suspicionMaxMultiplier at least 1',
  );
  check(settings.neighbours >= 1, 'neighbours must be at least 1');
  check(settings.awarenessMax >= 1 && settings.maxMembers >= 1, 'awarenessMax and maxMembers must be at least 1');
  return settings;
}

/**
 * Returns how often each update is sent: enough to reach all members with high probability (SWIM
 * §4.1, λ log n).
 */
export function retransmitLimit(multiplier: number, members: number): number {
  return multiplier * Math.ceil(Math.log10(members + 1));
}

/** Returns the minimum suspicion timeout. `members` includes this node. */
export function suspicionMinMs(multiplier: number, members: number, probeIntervalMs: number): number {
  return multiplier * Math.max(1, Math.log10(Math.max(1, members))) * probeIntervalMs;
}

/**
 * Returns the push/pull interval. Each doubling of the members above the threshold adds one
 * `intervalMs`, which limits the traffic of whole tables.
 */
export function pushPullIntervalMs(intervalMs: number, members: number): number {
  if (members <= PUSH_PULL_THRESHOLD) return intervalMs;
  return intervalMs * (Math.ceil(Math.log2(members) - Math.log2(PUSH_PULL_THRESHOLD)) + 1);
}

function check(holds: boolean, rule: string): void {
  if (!holds) throw new KvorumError('ERR_INVALID_ARGUMENT', `invalid gossip settings: ${rule}`);
}
