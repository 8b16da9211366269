/** Defects falsify answers between the client and the history, to show that the checks can fail. */
export const DEFECTS = ['missed-event', 'repeated-event', 'stale-read', 'lost-append'] as const;

export type Defect = (typeof DEFECTS)[number];

export function isDefect(name: string): name is Defect {
  return (DEFECTS as readonly string[]).includes(name);
}
