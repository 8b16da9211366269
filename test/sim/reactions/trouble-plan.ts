/** Draws a fleet of clients, and one trouble that hits a share of the parts. */
import { Random } from '../../../src/testing/random.ts';

/**
 * - `pause`: members stand still once.
 * - `starved`, `disk`, `link`: members are sick, as in `SickHosts`.
 * - `down`: members are killed, and start again.
 * - `check`: a part of the checks of instances fails or hangs.
 * - `small-pod`: clients have little CPU, and their instances start meanwhile.
 */
export const TROUBLE_KINDS = ['pause', 'starved', 'disk', 'link', 'down', 'check', 'small-pod'] as const;
export type TroubleKind = (typeof TROUBLE_KINDS)[number];

export interface TroublePlan {
  readonly seed: number;
  readonly members: number;
  readonly clients: number;
  /** Loops of each client that make a call, and rest for about `restMs`. */
  readonly callers: number;
  readonly restMs: number;
  /** Watches of each client. */
  readonly watches: number;
  /** The first clients also own shards. */
  readonly instances: number;
  readonly shards: number;
  readonly ttlMs: number;
  /** CPU time of a request at a member. */
  readonly requestMs: number;
  readonly kind: TroubleKind;
  /** Number of parts that the trouble hits, of `parts`: members, or instances. */
  readonly hit: number;
  readonly parts: number;
  /** From 0, which is hardly noticeable, to 1. */
  readonly strength: number;
  readonly durationMs: number;
}

/** From a few large clients to hundreds of small ones. Each fleet makes 60 calls a second. */
const FLEETS = [
  { clients: 2, callers: 200, watches: 50 },
  { clients: 8, callers: 10, watches: 20 },
  { clients: 40, callers: 1, watches: 2 },
  { clients: 200, callers: 1, watches: 1 },
] as const;
const CALLS_A_SECOND = 60;

export function drawTroublePlan(seed: number): TroublePlan {
  const random = new Random(seed);
  const kind = TROUBLE_KINDS[seed % TROUBLE_KINDS.length]!;
  const fleet = random.pick(FLEETS);
  const members = random.pick([3, 3, 5]);
  const instances = Math.min(fleet.clients, random.pick(kind === 'small-pod' ? [1, 1, 2, 8] : [3, 5, 8]));
  const parts = kind === 'check' || kind === 'small-pod' ? instances : members;
  const strength = random.between(1, 20) / 20;
  const seconds = kind === 'check' ? random.between(40, 180) : random.between(10, 40);
  return {
    seed,
    members,
    ...fleet,
    restMs: (1000 * fleet.clients * fleet.callers) / CALLS_A_SECOND,
    instances,
    shards: random.pick([64, 256, 256]),
    ttlMs: random.pick([5000, 5000, 10_000]),
    // From a member with a core of its own to one with a twentieth.
    requestMs: random.pick([0.2, 2, 4, 4]),
    kind,
    hit: random.chance(0.03) ? 0 : random.pick([parts, random.between(1, parts)]),
    parts,
    strength,
    durationMs: kind === 'pause' ? 500 + 2500 * strength : 1000 * seconds,
  };
}

export function describePlan(plan: TroublePlan): string {
  const { kind, hit, parts, strength, durationMs, clients, callers, watches, instances, shards, members } = plan;
  return (
    `${kind} of strength ${strength} hits ${hit} of ${parts} for ${Math.round(durationMs)} ms; ` +
    `${members} members, ${plan.requestMs} ms a request; ${clients} clients with ${callers} callers, ` +
    `${watches} watches and a lease of ${plan.ttlMs} ms each; ${instances} instances with ${shards} shards`
  );
}
