/** Causes of a degraded member, with their texts for logs and checks. The client loads none. */

/** Causes of a member that works, but much worse than the other voters. */
export const SICKNESSES = {
  disk: 'its disk is slow',
  processor: 'its process gets too little processor time',
  network: 'its links are slow, lose packets or are cut',
} as const;

/** Part of a host that makes a member much slower than the other voters. */
export type Sickness = keyof typeof SICKNESSES;
