/** The mistakes that the variable MISTAKE plants, by service. */
export const MISTAKES = {
  locks: ['no-fence', 'fence-in-own-transaction', 'retry-without-key', 'retry-of-commit'],
  shards: ['unfenced-owner', 'cache-outlives-shard', 'retry-of-forward'],
  election: ['unfenced-leader', 'new-key-each-attempt', 'commit-before-charge', 'campaigns-once'],
  flows: ['key-outside-step', 'write-in-plain-step', 'start-after-commit'],
} as const;

export type ServiceName = keyof typeof MISTAKES;
export type Mistake = (typeof MISTAKES)[ServiceName][number];
